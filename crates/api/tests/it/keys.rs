//! The rotation of the data key.

use novacron_model::{DataKey, Secret};
use novacron_store::{Put, Store, Txn};
use reqwest::StatusCode;
use serde_json::json;

use crate::harness::{Server, VMS};

#[tokio::test]
async fn stale_secrets_are_reported_and_reencrypted_by_the_next_rotation() {
    let server = Server::start().await;
    let vm = json!({ "meta": { "name": "web", "labels": { "sealed": "no" } }, "spec": { "cloud_init": { "password": "hunter2" } } });
    let before = server.post(VMS, vm).await.expect(StatusCode::CREATED);
    server.post("/v1/cluster/key/rotate", json!({})).await.expect(StatusCode::OK);
    // Simulate an interrupted rotation, with more stale secrets than fit in one transaction.
    let old = DataKey::new([7; 32]).seal(&Secret::Plain("x".repeat(1000)), [0; 24]).unwrap();
    let puts = (0..500).map(|number| Put::json(format!("left/{number}").into(), &[&old]).unwrap());
    server.store.commit(Txn { puts: puts.collect(), ..Txn::new() }).await.unwrap();
    assert_eq!(server.get("/v1/cluster/key").await.body["stale"], 500);
    let again = server
        .post("/graphql", json!({ "query": "mutation { rotateDataKey { secrets stale } }" }))
        .await;
    assert_eq!(again.body["data"]["rotateDataKey"], json!({ "secrets": 501, "stale": 0 }));
    let after = server.get(&format!("{VMS}?label=sealed%3Dno")).await.body;
    assert_eq!(after["items"][0]["meta"]["generation"], before["meta"]["generation"]);
}
