//! The scopes of alert routes and silences, and access to traces.

use novacron_store::{Key, Put, Store, Txn, version};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, Server, Sse, VMS};

const ROUTES: &str = "/v1/projects/default/alert-routes";

fn route(name: &str) -> Value {
    json!({"meta": {"name": name}, "spec": {"url": "https://example.org/secret"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn only_system_wide_roles_see_and_change_cluster_objects() {
    let server = Server::start().await;
    let created = server.post(ROUTES, route("ops")).await.expect(StatusCode::CREATED);
    assert_eq!(created["spec"]["scope"], "cluster");
    assert!(!created.to_string().contains("/secret"), "{created}");
    let tenant = ("admin", json!({"project": "default"}));
    let ana = server.user("ana", std::slice::from_ref(&tenant)).await;
    let reader = server.user("reader", &[tenant, ("viewer", json!({}))]).await;

    let own = server.send_as(&ana, Method::POST, ROUTES, &route("own")).await;
    assert_eq!(own.expect(StatusCode::CREATED)["spec"]["scope"], "project");
    let listed = server.send_as(&ana, Method::GET, ROUTES, &json!({})).await.body;
    assert_eq!(listed["items"].as_array().unwrap().len(), 1, "{listed}");
    let mut wide = route("wide");
    wide["spec"]["scope"] = "cluster".into();
    server.send_as(&ana, Method::POST, ROUTES, &wide).await.expect(StatusCode::FORBIDDEN);
    let widen = json!({"spec": {"scope": "cluster"}});
    let widened = server.send_as(&ana, Method::PATCH, &format!("{ROUTES}/own"), &widen).await;
    widened.problem(422, "spec.scope");

    for (token, status) in [(&ana, StatusCode::NOT_FOUND), (&reader, StatusCode::FORBIDDEN)] {
        for (method, end) in [(Method::PATCH, ""), (Method::DELETE, ""), (Method::POST, "/test")] {
            let path = format!("{ROUTES}/ops{end}");
            server.send_as(token, method, &path, &json!({})).await.expect(status);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_shows_only_its_own_part_of_a_shared_trace() {
    let server = Server::start().await;
    let id = "4bf92f3577b34da6a3ce929d0e0e4736";
    let puts = vec![Put::json(Key::new(version::ACTIVE), &version::TRACING).unwrap()];
    server.store.commit(Txn { puts, ..Txn::new() }).await.unwrap();
    let mut tasks = Vec::new();
    for name in ["a", "b"] {
        let draft = json!({"meta": {"name": name}, "spec": {"cpus": 1, "memory": "64MiB"}});
        let request = server.request(Method::POST, VMS).json(&draft);
        let request = request.header("traceparent", format!("00-{id}-00f067aa0ba902b7-01"));
        let response = ApiResponse::of(request.send().await.unwrap()).await;
        tasks.push(response.header("novacron-task").to_owned());
    }
    let ana = server.user("ana", &[("viewer", json!({"project": "default"}))]).await;
    let path = format!("/v1/projects/default/tasks/{}/trace", tasks[0]);
    let trace = server.send_as(&ana, Method::GET, &path, &json!({})).await.expect(StatusCode::OK);
    assert_eq!((&trace["id"], trace["spans"].as_array().unwrap().len()), (&json!(id), 1));
    assert_eq!(trace["spans"][0]["name"], "POST /v1/projects/{project}/vms");
    assert_eq!(trace["spans"][0]["parent"], "00f067aa0ba902b7");
    let whole = format!("/v1/traces/{id}");
    server.send_as(&ana, Method::GET, &whole, &json!({})).await.expect(StatusCode::FORBIDDEN);
    assert_eq!(server.get(&whole).await.body["spans"].as_array().unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_watch_does_not_name_deleted_cluster_objects() {
    let server = Server::start().await;
    let ana = server.user("ana", &[("admin", json!({"project": "default"}))]).await;

    for resumes in [false, true] {
        server.post(ROUTES, route("ops")).await.expect(StatusCode::CREATED);
        server.send_as(&ana, Method::POST, ROUTES, &route("own")).await.expect(StatusCode::CREATED);

        let mut request = server.anonymous(Method::GET, &format!("{ROUTES}?watch=true"));
        if resumes {
            request = request.header("last-event-id", server.store.snapshot().revision());
        }
        let mut watch = Sse::of(request.bearer_auth(&ana).send().await.unwrap());

        for name in ["ops", "own"] {
            server.delete(&format!("{ROUTES}/{name}")).await.expect(StatusCode::NO_CONTENT);
        }
        assert_eq!(watch.until("gone").await.data["name"], "own");
    }
}
