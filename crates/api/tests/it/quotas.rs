//! Quotas under concurrent requests.

use futures::future::join_all;
use reqwest::StatusCode;
use serde_json::json;

use crate::harness::Server;

const GROUPS: &str = "/v1/projects/default/groups";

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creations_never_exceed_the_quota() {
    let server = Server::start().await;
    let quota =
        json!({ "meta": { "name": "project.default" }, "spec": { "hard": { "groups": 10 } } });
    server.post("/v1/quotas", quota).await.expect(StatusCode::CREATED);
    let draft = |number: usize| json!({ "meta": { "name": format!("g{number}") }, "spec": { "policy": "affinity" } });
    let replies = join_all((0..500).map(|number| server.post(GROUPS, draft(number)))).await;
    let created = replies.iter().filter(|reply| reply.status == StatusCode::CREATED).count();
    assert_eq!(created, 10);
    let refused = replies.iter().find(|reply| reply.status != StatusCode::CREATED).unwrap();
    assert_eq!(
        (refused.status, &refused.body["code"]),
        (StatusCode::CONFLICT, &"exhausted".into())
    );
    let project = server.get("/v1/projects/default").await.expect(StatusCode::OK);
    assert_eq!(
        (&project["status"]["used"]["groups"], &project["status"]["quota"]["groups"]),
        (&10.into(), &10.into())
    );
}
