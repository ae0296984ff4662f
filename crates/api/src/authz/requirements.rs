//! The permission required by each REST route and GraphQL field.
//!
//! Requirements for resource kinds are derived from the route table; the rest are listed here. An
//! unlisted operation is denied to all restricted callers.

use std::collections::HashMap;
use std::sync::OnceLock;

use axum::http::Method;
use novacron_access::Permission;
use novacron_model::Scope;
use novacron_model::kind::Visibility;
use novacron_model::monitoring::history::Stream;

use crate::graphql::camel;
use crate::openapi::schemas::object_name;
use crate::route_table::{self, Row};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Authentication only. Visibility and changes are then checked per object.
    Authenticated,
    /// A permission in the named project, or system-wide if no project is named.
    InProject(Permission),
    System(Permission),
}

/// An operation outside the route table: route, GraphQL field, scope and permission. A dash means
/// that it has no route or no field.
type ExtraCheck = (&'static str, &'static str, RequirementScope, &'static str);

#[derive(Clone, Copy)]
enum RequirementScope {
    Authenticated,
    InProject,
    System,
}

use RequirementScope::{Authenticated, InProject, System};

#[rustfmt::skip]
const EXTRA_CHECKS: &[ExtraCheck] = &[
    ("POST /v1/projects/{project}/vms/{name}/exec", "execVm", InProject, "vm:exec"),
    ("GET /v1/projects/{project}/vms/{name}/exec", "-", InProject, "vm:exec"),
    ("GET /v1/projects/{project}/vms/{name}/directory", "-", InProject, "vm:files"),
    ("PUT /v1/projects/{project}/vms/{name}/directory", "-", InProject, "vm:files"),
    ("GET /v1/projects/{project}/vms/{name}/files", "-", InProject, "vm:files"),
    ("PUT /v1/projects/{project}/vms/{name}/files", "-", InProject, "vm:files"),
    ("GET /v1/projects/{project}/vms/{name}/logs", "-", InProject, "vm:read"),
    ("GET /v1/projects/{project}/vms/{name}/metrics", "vmMetrics", InProject, "vm:read"),
    ("GET /v1/projects/{project}/vms/{name}/figures", "vmFigures", InProject, "vm:read"),
    ("GET /v1/projects/{project}/vm-metrics", "vmsMetrics", InProject, "vm:read"),
    ("GET /v1/projects/{project}/figures", "vmsFigures", InProject, "vm:read"),
    ("POST /v1/projects/{project}/vms/{name}/tickets", "createTicket", InProject, "vm:console"),
    ("GET /v1/projects/{project}/vms/{name}/serial", "-", InProject, "vm:console"),
    ("GET /v1/projects/{project}/vms/{name}/screen", "-", InProject, "vm:console"),
    ("GET /v1/projects/{project}/vms/{name}/export", "-", InProject, "vm:export"),
    ("GET /v1/projects/{project}/volumes/{name}/export", "-", InProject, "volume:export"),
    ("GET /v1/projects/{project}/images/{name}/content", "-", InProject, "image:read"),
    ("PUT /v1/projects/{project}/images/{name}/content", "-", InProject, "image:create"),
    ("GET /v1/projects/{project}/load-balancers/{name}/traffic", "loadBalancerTraffic", InProject,
        "load-balancer:read"),
    ("GET /v1/projects/{project}/events", "events", InProject, "event:read"),
    ("GET /v1/events", "-", System, "event:read"),
    ("GET /v1/projects/{project}/usage", "usage", InProject, "history:read"),
    ("GET /v1/usage", "-", System, "history:read"),
    ("-", "progress", InProject, "task:read"),
    ("POST /v1/projects/{project}/vm-import-plans", "planVmImport", InProject, "vm:create"),
    ("GET /v1/projects/{project}/tasks/{name}/trace", "taskTrace", InProject, "task:read"),
    ("GET /v1/traces/{name}", "trace", System, "task:read"),
    ("POST /v1/projects/{project}/scaling-simulations", "simulateScaling", InProject,
        "scaling-group:read"),
    ("GET /v1/projects/{project}/network-check", "networkCheck", InProject, "security-group:read"),
    // The response reveals nodes and their free capacity.
    ("GET /v1/projects/{project}/vms/{name}/explain", "explainVm", System, "node:read"),
    ("GET /v1/node-metrics", "nodesMetrics", System, "node:read"),
    ("GET /v1/figures", "nodesFigures", System, "node:read"),
    ("GET /v1/nodes/{name}/metrics", "nodeMetrics", System, "node:read"),
    ("GET /v1/nodes/{name}/figures", "nodeFigures", System, "node:read"),
    ("GET /v1/nodes/{name}/logs", "-", System, "node:read"),
    ("GET /v1/nodes/{name}/what-if-down", "whatIfNodeDown", System, "node:read"),
    ("GET /v1/nodes/{name}/what-if-drained", "whatIfNodeDrained", System, "node:read"),
    ("GET /v1/discovered-vms/{name}/export", "-", System, "discovered-vm:export"),
    ("GET /v1/cluster", "cluster", System, "cluster:read"),
    ("POST /v1/cluster/activate", "activateCluster", System, "cluster:activate"),
    ("GET /v1/cluster/balance", "balance", System, "cluster:read"),
    ("POST /v1/cluster/balance", "applyBalance", System, "cluster:balance"),
    ("GET /v1/cluster/rebalancer", "rebalancer", System, "cluster:read"),
    ("PUT /v1/cluster/rebalancer", "setRebalancer", System, "cluster:balance"),
    ("GET /v1/cluster/capacity-plan", "capacityPlan", System, "node:read"),
    ("GET /v1/projects/{project}/recommendations", "recommendations", InProject, "vm:read"),
    ("GET /v1/projects/{project}/volumes/{name}/heat", "volumeHeat", InProject, "volume:read"),
    ("GET /v1/cluster/tiering-plan", "tieringPlan", System, "tiering-policy:read"),
    ("GET /v1/cluster/key", "dataKey", System, "cluster:read"),
    ("POST /v1/cluster/key/rotate", "rotateDataKey", System, "system:rotate-key"),
    ("GET /v1/system/backup", "-", System, "system:backup"),
    ("GET /metrics", "-", System, "system:metrics"),
    // The result holds only the series that the caller may read.
    ("GET /v1/anomalies", "anomalies", Authenticated, ""),
    ("POST /v1/anomalies/detect", "detectAnomalies", Authenticated, ""),
    ("POST /v1/forecasts", "forecast", Authenticated, ""),
    ("GET /v1/metrics/query", "metricsQuery", Authenticated, ""),
    ("GET /api/v1/query", "-", Authenticated, ""),
    ("POST /api/v1/query", "-", Authenticated, ""),
    ("GET /api/v1/query_range", "-", Authenticated, ""),
    ("POST /api/v1/query_range", "-", Authenticated, ""),
    ("GET /api/v1/series", "-", Authenticated, ""),
    ("POST /api/v1/series", "-", Authenticated, ""),
    ("GET /api/v1/labels", "-", Authenticated, ""),
    ("POST /api/v1/labels", "-", Authenticated, ""),
    ("GET /api/v1/query_exemplars", "-", Authenticated, ""),
    ("POST /api/v1/query_exemplars", "-", Authenticated, ""),
    ("GET /api/v1/label/{name}/values", "-", Authenticated, ""),
    ("GET /api/v1/metadata", "-", Authenticated, ""),
    ("GET /api/v1/rules", "-", Authenticated, ""),
    ("GET /api/v1/alerts", "-", Authenticated, ""),
    ("GET /api/v1/status/buildinfo", "-", Authenticated, ""),
    ("GET /v1/watch", "-", Authenticated, ""),
    ("GET /v1/system", "system", Authenticated, ""),
    ("GET /v1/catalogue", "catalogue", Authenticated, ""),
    ("GET /v1/session", "session", Authenticated, ""),
    ("POST /v1/session", "-", Authenticated, ""),
    ("DELETE /v1/session", "-", Authenticated, ""),
    ("POST /v1/session/refresh", "-", Authenticated, ""),
    ("GET /v1/session/providers", "-", Authenticated, ""),
    ("POST /v1/session/attempts", "-", Authenticated, ""),
    ("POST /v1/session/password", "changePassword", Authenticated, ""),
    ("GET /v1/session/second-factor", "secondFactorOffer", Authenticated, ""),
    ("PUT /v1/session/second-factor", "chooseSecondFactor", Authenticated, ""),
    ("POST /v1/sign-in-links", "createSignInLink", Authenticated, ""),
    ("GET /v1/openapi.json", "-", Authenticated, ""),
    ("GET /healthz", "-", Authenticated, ""),
    ("GET /readyz", "-", Authenticated, ""),
    ("GET /ca.pem", "-", Authenticated, ""),
    ("GET /graphql", "-", Authenticated, ""),
    ("POST /graphql", "-", Authenticated, ""),
];

/// Catch-all routes, which return 404 to every caller.
const CATCH_ALL_ROUTES: [&str; 2] = ["/v1", "/v1/{*rest}"];

struct Requirements {
    /// By method and path.
    routes: HashMap<String, Requirement>,
    fields: HashMap<String, Requirement>,
}

pub fn of_route(method: &Method, route: &str) -> Option<Requirement> {
    // HEAD needs the same permission as GET.
    let method = if method == Method::HEAD { &Method::GET } else { method };
    let known = all().routes.get(&format!("{method} {route}")).copied();
    known.or_else(|| CATCH_ALL_ROUTES.contains(&route).then_some(Requirement::Authenticated))
}

/// The requirement of a root field of a query, mutation or subscription.
pub fn of_field(field: &str) -> Option<Requirement> {
    all().fields.get(field).copied()
}

fn all() -> &'static Requirements {
    static REQUIREMENTS: OnceLock<Requirements> = OnceLock::new();
    REQUIREMENTS.get_or_init(|| {
        let mut requirements = Requirements { routes: HashMap::new(), fields: HashMap::new() };
        for row in route_table::rows() {
            requirements.add_kind(&row);
        }
        for stream in Stream::ALL {
            requirements.add_history(stream.name());
        }
        for (route, field, scope, permission) in EXTRA_CHECKS {
            let requirement = match scope {
                Authenticated => Some(Requirement::Authenticated),
                InProject => find(permission).map(Requirement::InProject),
                System => find(permission).map(Requirement::System),
            };
            requirements.add(route, field, requirement);
        }
        requirements
    })
}

fn find(text: &str) -> Option<Permission> {
    let (kind, verb) = text.split_once(':')?;
    Permission::find(kind, verb)
}

impl Requirements {
    fn add(&mut self, route: &str, field: &str, requirement: Option<Requirement>) {
        // An operation with an unknown permission stays limited to unrestricted callers.
        let Some(requirement) = requirement else { return };
        self.routes.insert(route.to_owned(), requirement);
        self.fields.insert(field.to_owned(), requirement);
    }

    fn add_history(&mut self, stream: &str) {
        let (reads, all) = (find("history:read"), format!("GET /v1/history/{stream}"));
        let (in_project, system) =
            (reads.map(Requirement::InProject), reads.map(Requirement::System));
        self.add(
            &format!("GET /v1/projects/{{project}}/history/{stream}"),
            &format!("{stream}History"),
            in_project,
        );
        self.add(&all, "-", system);
        self.add(&format!("{all}/verification"), &format!("{stream}Verification"), system);
        self.add(&format!("{all}/export"), "-", system);
    }

    fn add_kind(&mut self, row: &Row) {
        let all = match row.scope {
            Scope::Cluster => format!("/v1/{}", row.plural),
            Scope::Project => format!("/v1/projects/{{project}}/{}", row.plural),
        };
        let (one, object) = (format!("{all}/{{name}}"), object_name(row.kind));
        let reads = of_kind(row, "read");
        self.add(&format!("GET {all}"), &camel(row.plural), reads);
        self.add(&format!("GET {one}"), &camel(row.kind), reads);
        self.add(&format!("POST {all}"), &format!("create{object}"), of_kind(row, "create"));
        self.add(&format!("PATCH {one}"), &format!("patch{object}"), of_kind(row, "update"));
        let deletes = of_kind(row, "delete");
        self.add(&format!("DELETE {one}"), &format!("delete{object}"), deletes);
        self.add("-", &format!("previewDelete{object}"), deletes);
        for verb in row.verbs {
            let field = camel(&format!("{}{object}", verb.name));
            self.add(&format!("POST {one}/{}", verb.name), &field, of_kind(row, verb.name));
        }
    }
}

/// The requirement of a verb on a kind from the route table.
pub(super) fn of_kind(row: &Row, verb: &str) -> Option<Requirement> {
    let permission = Permission::find(row.kind, verb)?;
    Some(match (row.scope, row.id.descriptor().visibility) {
        (Scope::Project, _) => Requirement::InProject(permission),
        (Scope::Cluster, Visibility::PerObject(_)) => Requirement::Authenticated,
        (Scope::Cluster, Visibility::Everyone) if verb == "read" => Requirement::Authenticated,
        (
            Scope::Cluster,
            Visibility::Everyone
            | Visibility::ByPermission
            | Visibility::ByTarget
            | Visibility::ByAlertScope,
        ) => Requirement::System(permission),
    })
}
