//! REST: the routes, generated from the route table, and their handlers.

pub mod consoles;
pub mod context;
pub mod discovered;
pub mod events;
mod exec_stream;
pub mod exports;
pub mod guests;
pub mod history;
pub mod logs;
pub mod metrics;
pub mod network_check;
pub mod objects;
pub mod params;
pub mod payload;
pub mod placement;
pub mod predictions;
pub mod sessions;
pub mod streams;
pub mod system;
pub mod tiering;
pub mod traces;
pub(crate) mod traffic;
pub mod uploads;
pub mod usage;
pub mod version;
pub mod watch;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post, put};
use novacron_model::monitoring::history::Stream;
use novacron_model::{Code, Error, Scope};

use crate::problem::ApiError;
use crate::route_table::{self, Row};
use crate::state::Api;

/// All routes but the console's.
pub fn routes() -> Router<Arc<Api>> {
    let kinds = route_table::rows().into_iter().fold(Router::new(), resource);
    kinds
        .merge(guests())
        .merge(histories())
        .merge(resource_metrics())
        .route("/v1/events", get(events::list))
        .route("/v1/projects/{project}/events", get(events::list))
        .route("/v1/usage", get(usage::show))
        .route("/v1/projects/{project}/usage", get(usage::show))
        .route("/v1/nodes/{name}/logs", get(logs::of_node))
        .route("/v1/nodes/{name}/what-if-down", get(placement::node_down))
        .route("/v1/nodes/{name}/what-if-drained", get(placement::drained))
        .route("/v1/watch", get(watch::watch))
        .route("/v1/projects/{project}/vm-import-plans", post(crate::import::post_plan))
        .route("/v1/projects/{project}/tasks/{name}/trace", get(traces::of_task))
        .route("/v1/traces/{name}", get(traces::by_id))
        .route(
            "/v1/projects/{project}/scaling-simulations",
            post(crate::autoscaling::post_simulation),
        )
        .route("/v1/cluster", get(system::cluster))
        .route("/v1/cluster/activate", post(version::activate))
        .route("/v1/cluster/balance", get(placement::balance).post(placement::apply_balance))
        .route("/v1/cluster/rebalancer", get(placement::rebalancer).put(placement::put_rebalancer))
        .route("/v1/cluster/key", get(system::data_key))
        .route("/v1/cluster/key/rotate", post(system::rotate_data_key))
        .route("/v1/system", get(system::system))
        .route("/v1/catalogue", get(system::catalogue))
        .route("/v1/system/backup", get(system::backup))
        .merge(sessions())
        .route("/v1/openapi.json", get(system::openapi))
        .route("/healthz", get(system::healthz))
        .route("/readyz", get(system::readyz))
        .route("/metrics", get(crate::metrics::show))
        .route("/ca.pem", get(system::ca))
        .route("/v1/{*rest}", axum::routing::any(not_found))
        .route("/v1", axum::routing::any(not_found))
        .method_not_allowed_fallback(method_not_allowed)
}

fn resource(routes: Router<Arc<Api>>, row: Row) -> Router<Arc<Api>> {
    let all = match row.scope {
        Scope::Cluster => format!("/v1/{}", row.plural),
        Scope::Project => format!("/v1/projects/{{project}}/{}", row.plural),
    };
    let one = format!("{all}/{{name}}");
    let mut collection = get(move |call| objects::list(row, call));
    if row.allows.create {
        collection = collection.post(move |call, body| objects::create(row, call, body));
    }
    let mut object = get(async move |call: context::RequestContext| objects::get(row, &call));
    if row.allows.update {
        object = object.patch(move |call, body| objects::patch(row, call, body));
    }
    if row.allows.delete {
        object = object.delete(move |call| objects::delete(row, call));
    }
    let routes = routes.route(&all, collection).route(&one, object);
    row.verbs.iter().fold(routes, |routes, verb| {
        let handler = post(move |call, body| objects::verb(row, verb, call, body));
        routes.route(&format!("{one}/{}", verb.name), handler)
    })
}

fn sessions() -> Router<Arc<Api>> {
    let factor = get(sessions::offer_second_factor).put(sessions::choose_second_factor);
    Router::new()
        .route("/v1/session", get(sessions::show).post(sessions::open).delete(sessions::sign_out))
        .route("/v1/session/refresh", post(sessions::renew))
        .route("/v1/session/providers", get(sessions::offer_providers))
        .route("/v1/session/attempts", post(sessions::start_sign_in))
        .route("/v1/session/password", post(sessions::change_password))
        .route("/v1/session/second-factor", factor)
        .route("/v1/sign-in-links", post(sessions::link))
}

fn resource_metrics() -> Router<Arc<Api>> {
    Router::new()
        .merge(crate::prometheus::routes())
        .route("/v1/metrics/query", get(metrics::query))
        .route("/v1/anomalies", get(predictions::get_anomalies))
        .route("/v1/anomalies/detect", post(predictions::post_detection))
        .route("/v1/forecasts", post(predictions::post_forecast))
        .route("/v1/cluster/capacity-plan", get(predictions::get_capacity))
        .route("/v1/cluster/tiering-plan", get(tiering::get_plan))
        .route("/v1/projects/{project}/volumes/{name}/heat", get(tiering::get_heat))
        .route("/v1/projects/{project}/recommendations", get(predictions::get_recommendations))
        .route("/v1/node-metrics", get(metrics::nodes))
        .route("/v1/projects/{project}/load-balancers/{name}/traffic", get(traffic::show))
        .route("/v1/nodes/{name}/metrics", get(metrics::node))
        .route("/v1/projects/{project}/vm-metrics", get(metrics::vms))
        .route("/v1/projects/{project}/vms/{name}/metrics", get(metrics::vm))
        // Deprecated aliases.
        .route("/v1/figures", get(metrics::nodes))
        .route("/v1/nodes/{name}/figures", get(metrics::node))
        .route("/v1/projects/{project}/figures", get(metrics::vms))
        .route("/v1/projects/{project}/vms/{name}/figures", get(metrics::vm))
}

fn histories() -> Router<Arc<Api>> {
    Stream::ALL.into_iter().fold(Router::new(), |routes, stream| {
        let all = format!("/v1/history/{}", stream.name());
        let of_project = format!("/v1/projects/{{project}}/history/{}", stream.name());
        routes
            .route(&all, get(move |call| history::list(stream, call)))
            .route(&of_project, get(move |call| history::list(stream, call)))
            .route(&format!("{all}/verification"), get(move |call| history::verify(stream, call)))
            .route(
                &format!("{all}/export"),
                get(async move |call: context::RequestContext| history::export(stream, &call)),
            )
    })
}

fn guests() -> Router<Arc<Api>> {
    let vm = "/v1/projects/{project}/vms/{name}";
    Router::new()
        .route(&format!("{vm}/exec"), post(guests::exec).get(exec_stream::open))
        .route(&format!("{vm}/directory"), get(guests::list_directory).put(guests::make_directory))
        .route(&format!("{vm}/files"), get(guests::pull).put(guests::push))
        .route("/v1/projects/{project}/network-check", get(network_check::get))
        .route(&format!("{vm}/explain"), get(placement::explain))
        .route(&format!("{vm}/export"), get(exports::of_vm))
        .route("/v1/discovered-vms/{name}/export", get(discovered::export))
        .route(&format!("{vm}/logs"), get(logs::of_vm))
        .route(&format!("{vm}/tickets"), post(consoles::ticket))
        .route(&format!("{vm}/serial"), get(consoles::serial))
        .route(&format!("{vm}/screen"), get(consoles::screen))
        .route("/v1/projects/{project}/volumes/{name}/export", get(exports::of_volume))
        .route(
            "/v1/projects/{project}/images/{name}/content",
            put(uploads::upload).get(uploads::uploaded),
        )
}

async fn not_found() -> ApiError {
    Error::new(Code::NotFound, "there is nothing at this path")
        .hint("/v1/openapi.json lists the available paths")
        .into()
}

async fn method_not_allowed() -> ApiError {
    let error = Error::new(Code::Invalid, "this path does not take that method");
    ApiError::new(axum::http::StatusCode::METHOD_NOT_ALLOWED, error.hint("see the Allow header"))
}
