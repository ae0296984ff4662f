//! Placement explanations, dry runs, drain and balancing, over REST and GraphQL.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{Server, VMS};

#[tokio::test(flavor = "multi_thread")]
async fn placement_is_explained_and_node_loss_has_a_dry_run() {
    let server = Server::start().await;
    server.register("n1").await;
    let groups = "/v1/projects/default/groups";
    let apart = json!({ "meta": { "name": "db" }, "spec": { "policy": "anti_affinity" } });
    server.post(groups, apart).await.expect(StatusCode::CREATED);
    let vm = json!({ "meta": { "name": "web" }, "spec": { "groups": ["db"] } });
    server.post(VMS, vm).await.expect(StatusCode::CREATED);
    let group = server.get(&format!("{groups}/db")).await.expect(StatusCode::OK);
    assert_eq!(group["status"]["vms"], 1);

    let path = format!("{VMS}/web/explain");
    let explained = server.get(&path).await.expect(StatusCode::OK);
    let reasons = explained["nodes"][0]["reasons"].as_array().unwrap();
    assert!(reasons.contains(&json!("it has not reported yet")), "{explained}");
    let dry_run = server.get("/v1/nodes/n1/what-if-down").await.expect(StatusCode::OK);
    assert_eq!(dry_run, json!({ "summary": "no VM is on node \"n1\"", "vms": [] }));
    let query = "{ explainVm(name: \"web\") { summary nodes { node reasons } }
        whatIfNodeDown(name: \"n1\") { summary vms { node reason } }
        whatIfNodeDrained(name: \"n1\") { summary vms { node reason } } }";
    let reply = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    assert_eq!(reply["data"]["explainVm"]["summary"], explained["summary"]);
    let [rest, graphql] =
        [&explained, &reply["data"]["explainVm"]].map(|it| &it["nodes"][0]["reasons"]);
    assert_eq!(graphql, rest);
    assert_eq!(reply["data"]["whatIfNodeDown"], dry_run);
    assert_eq!(reply["data"]["whatIfNodeDrained"], dry_run);
    let drained = server.get("/v1/nodes/n1/what-if-drained").await.expect(StatusCode::OK);
    assert_eq!(drained, dry_run);

    server.get(&format!("{VMS}/nobody/explain")).await.problem(404, "");
    server.get("/v1/nodes/nobody/what-if-down").await.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_drained_and_restored_by_tasks_of_the_default_project() {
    let server = Server::start().await;
    server.register("n1").await;
    let how = json!({ "at_once": 3, "stop": true });
    let task = server.post("/v1/nodes/n1/drain", how).await.expect(StatusCode::ACCEPTED);
    assert_eq!(
        (&task["spec"]["action"], &task["meta"]["project"]),
        (&json!("drain"), &json!("default"))
    );
    let node = server.get("/v1/nodes/n1").await.expect(StatusCode::OK);
    assert_eq!(node["status"]["maintenance"]["task"], task["meta"]["name"]);
    assert_eq!(node["status"]["maintenance"]["at_once"], 3);
    server.post("/v1/nodes/n1/drain", json!({ "at_once": 0 })).await.problem(422, "at_once");
    let query = "mutation { restoreNode(name: \"n1\") { spec { action target { kind name } } } }";
    let reply = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let target = json!({ "kind": "node", "name": "n1" });
    assert_eq!(reply["data"]["restoreNode"]["spec"]["target"], target, "{reply}");
    let node = server.get("/v1/nodes/n1").await.expect(StatusCode::OK);
    assert_eq!(node["status"]["maintenance"]["returning"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn responding_node_cannot_be_fenced() {
    let server = Server::start().await;
    server.register("n1").await;
    server.post("/v1/nodes/n1/fence", json!({})).await.problem(409, "");
    let query = "mutation { fenceNode(name: \"n1\") { status { state fence { since } } } }";
    let reply = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let message = reply["errors"][0]["message"].as_str().unwrap();
    assert!(message.contains("node \"n1\" is responding"), "{reply}");
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_is_rejected_if_no_move_helps() {
    let server = Server::start().await;
    server.register("n1").await;
    let proposed = server.get("/v1/cluster/balance?gain=10").await.expect(StatusCode::OK);
    assert_eq!(proposed["moves"], json!([]), "{proposed}");
    let query = "{ balance(gain: 10) { summary before predicted moves { to } } }";
    let reply = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    assert_eq!(reply["data"]["balance"], proposed);
    server.post("/v1/cluster/balance", json!({ "gain": 10 })).await.problem(409, "");
    server.post("/v1/cluster/balance", json!({ "gain": 0 })).await.problem(422, "gain");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_choose_a_node() {
    let server = Server::start().await;
    let ana = server.user("ana", &[("member", json!({"project": "default"}))]).await;
    let send = async |method: Method, path: &str, body: Value| {
        server.send_as(&ana, method, &format!("/v1/projects/default/{path}"), &body).await
    };
    let chosen = json!({"meta": {"name": "web"}, "spec": {"initial_node": "any"}});
    for path in ["vms", "vms?dry_run=true"] {
        send(Method::POST, path, chosen.clone()).await.expect(StatusCode::FORBIDDEN);
    }
    let launch = json!({"name": "web", "node": "any"});
    send(Method::POST, "templates/app/launch", launch).await.expect(StatusCode::FORBIDDEN);
    let plain = json!({"meta": {"name": "web"}, "spec": {}});
    send(Method::POST, "vms", plain).await.expect(StatusCode::CREATED);
    let patched = send(Method::PATCH, "vms/web", json!({"spec": {"initial_node": "any"}})).await;
    assert!(patched.status.is_client_error());
}
