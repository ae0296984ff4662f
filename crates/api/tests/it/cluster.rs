//! Membership: cluster status, member roles and join tokens.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use novacron_api::{Cluster, Invite};
use novacron_control::cluster::member;
use novacron_model::cluster::{ClusterView, MemberView};
use novacron_model::{Error, JoinString, Name, Result, Time};
use novacron_store::Store;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::harness::{ApiResponse, Server};

const TOKENS: &str = "/v1/join-tokens";

/// A two-voter cluster that only has a loopback join address.
#[derive(Default)]
struct FakeCluster {
    invites: Mutex<Vec<bool>>,
    /// The cluster has no leader.
    no_leader: AtomicBool,
}

#[async_trait]
impl Cluster for FakeCluster {
    async fn view(&self) -> ClusterView {
        let member = |(name, number): (&str, u64)| MemberView {
            name: name.into(),
            number,
            voter: true,
            leader: number == 1,
            reachable: Some(number == 1),
            lag: (number > 1).then_some(7),
            ..MemberView::default()
        };
        ClusterView::of(Some(Uuid::nil()), 3, [("b", 2), ("a", 1)].map(member).into())
    }

    async fn invite(&self, loopback: bool) -> Result<Invite> {
        self.invites.lock().unwrap().push(loopback);
        if !loopback {
            let error = Error::conflict("127.0.0.1 is a loopback address");
            return Err(error.at("spec.loopback").hint("pass --loopback"));
        }
        Ok(Invite { address: "127.0.0.1:7601".into(), fingerprint: "AB".repeat(32) })
    }

    async fn catch_up(&self) -> bool {
        !self.no_leader.load(Ordering::Relaxed)
    }
}

async fn server_with_cluster() -> (Server, Arc<FakeCluster>) {
    let cluster = Arc::new(FakeCluster::default());
    let given = cluster.clone();
    (Server::start_with(|config| config.cluster = given).await, cluster)
}

/// Registers the members `a` and `b` with their nodes.
async fn two_members(server: &Server) {
    for (name, number) in [("a", 1), ("b", 2)] {
        server.register(name).await;
        let (state, uid, name) =
            (server.store.snapshot(), Uuid::now_v7(), Name::new(name).unwrap());
        let address = format!("10.0.0.{number}:7601");
        let txn = if number == 1 {
            member::register(&state, Time(0), uid, &name, number, &address).unwrap()
        } else {
            second_member(&state, &name)
        };
        server.store.commit(txn).await.unwrap();
    }
}

/// Adds a second member, as if it had joined.
fn second_member(state: &novacron_store::Snapshot, name: &Name) -> novacron_store::Txn {
    let record = state.get("member/-/a").unwrap().value.get();
    let mut record: Value = serde_json::from_str(record).unwrap();
    record["meta"]["name"] = name.as_str().into();
    record["meta"]["uid"] = Uuid::now_v7().to_string().into();
    record["spec"]["number"] = 2.into();
    let value = serde_json::value::to_raw_value(&record).unwrap();
    let mut txn = novacron_store::Txn::new();
    txn.puts.push(novacron_store::Put { key: "member/-/b".into(), value, index: vec![] });
    txn
}

fn draft(name: &str) -> Value {
    json!({ "meta": { "name": name }, "spec": { "role": "witness", "loopback": true } })
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_server_reports_one_member_and_issues_no_join_tokens() {
    let server = Server::start().await;
    let view = server.get("/v1/cluster").await.expect(StatusCode::OK);
    let summary = "one node; add two more (or one and a witness) to survive the loss of one";
    let own = json!({ "name": "n1", "number": 1, "address": "", "role": "auto", "voter": true,
        "leader": true, "reachable": true });
    let expected = json!({ "leader": "n1", "term": 0, "members": [own], "voters": 1,
        "tolerates": 0, "summary": summary });
    assert_eq!(view, expected);
    server.post(TOKENS, draft("a")).await.problem(501, "");
    let tokens = server.get(TOKENS).await.expect(StatusCode::OK);
    assert_eq!(tokens["items"], json!([]), "no unusable token is created");
}

#[tokio::test(flavor = "multi_thread")]
async fn join_token_contains_address_and_fingerprint() {
    let (server, cluster) = server_with_cluster().await;
    let refused = server.post(TOKENS, json!({ "meta": { "name": "a" }, "spec": {} })).await;
    refused.problem(409, "spec.loopback");
    let created = server.post(TOKENS, draft("a")).await;
    assert_eq!(created.header("location"), format!("{TOKENS}/a"));
    let created = created.expect(StatusCode::CREATED);
    assert_eq!(*cluster.invites.lock().unwrap(), [false, true]);
    let join_string: JoinString = created["secret"].as_str().unwrap().parse().unwrap();
    assert_eq!(join_string.address, "127.0.0.1:7601");
    assert_eq!(join_string.fingerprint, "ab".repeat(32));
    assert!(created["spec"]["expires"].is_string(), "an hour from now");
    let shown = server.get(&format!("{TOKENS}/a")).await.expect(StatusCode::OK);
    assert_eq!(shown["spec"]["role"], "witness");
    assert!(!shown.to_string().contains(&join_string.secret), "it was shown once");
    server.post(TOKENS, draft("a")).await.problem(409, "meta.name");
    let long = json!({ "meta": { "name": "b" },
        "spec": { "loopback": true, "expires": "2999-01-01T00:00:00Z" } });
    server.post(TOKENS, long).await.problem(422, "spec.expires");
    assert_eq!(server.delete(&format!("{TOKENS}/a")).await.status, StatusCode::NO_CONTENT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_token_is_not_shown_again_for_its_key() {
    let (server, _) = server_with_cluster().await;
    let send = async || {
        let request = server.request(Method::POST, TOKENS).header("idempotency-key", "k");
        ApiResponse::of(request.json(&draft("a")).send().await.unwrap()).await
    };
    send().await.expect(StatusCode::CREATED);
    let again = send().await;
    again.problem(409, "");
    assert!(again.body["detail"].as_str().unwrap().contains("shown once"), "{}", again.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_promoted_demoted_and_removed() {
    let server = Server::start().await;
    two_members(&server).await;
    let role = async |name: &str| {
        let member = server.get(&format!("/v1/members/{name}")).await.expect(StatusCode::OK);
        member["spec"]["role"].as_str().unwrap().to_owned()
    };
    let demoted = server.post("/v1/members/b/demote", json!({})).await.expect(StatusCode::OK);
    assert_eq!(demoted["spec"]["role"], "worker");
    server.post("/v1/members/a/demote", json!({})).await.problem(409, "spec.role");
    server.delete("/v1/members/a").await.problem(409, "name");
    server.post("/v1/members/b/promote", json!({})).await.expect(StatusCode::OK);
    assert_eq!(role("b").await, "voter");
    let patch = json!({ "spec": { "role": "auto" } });
    server.patch("/v1/members/b", patch).await.expect(StatusCode::OK);
    assert_eq!(role("b").await, "auto");
    for field in ["number", "address"] {
        let value = if field == "number" { json!(9) } else { json!("n9:7601") };
        let patch = json!({ "spec": { field: value } });
        server.patch("/v1/members/b", patch).await.problem(422, &format!("spec.{field}"));
    }
    assert_eq!(server.post("/v1/members", json!({})).await.status.as_u16(), 405);
    assert_eq!(server.delete("/v1/nodes/b").await.status.as_u16(), 405);
    let preview = server.delete("/v1/members/b?dry_run=true").await.expect(StatusCode::OK);
    assert_eq!(preview["goes"][0]["kind"], "node");
    assert!(preview["refusal"].is_null(), "{preview}");
    assert_eq!(server.delete("/v1/members/b").await.status, StatusCode::NO_CONTENT);
    server.get("/v1/members/b").await.problem(404, "");
    server.get("/v1/nodes/b").await.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn graphql_manages_members_like_rest() {
    let (server, _) = server_with_cluster().await;
    two_members(&server).await;
    let data = async |query: &str| {
        let reply = server.post("/graphql", json!({ "query": query })).await;
        let reply = reply.expect(StatusCode::OK);
        assert_eq!(reply.get("errors"), None, "{reply}");
        reply["data"].clone()
    };
    let result = data(
        "{ cluster { id term leader voters tolerates summary
           members { name role voter reachable lag } } }",
    )
    .await;
    let rest = server.get("/v1/cluster").await.expect(StatusCode::OK);
    let cluster = &result["cluster"];
    for field in ["id", "term", "leader", "voters", "tolerates", "summary"] {
        assert_eq!(cluster[field], rest[field], "{field}");
    }
    assert_eq!(cluster["members"][0]["lag"], Value::Null);
    assert_eq!(cluster["members"][1]["lag"], 7);
    let created = data(
        "mutation { createJoinToken(input: { meta: { name: \"t\" }, spec: { role: worker, loopback: true } })
            { object { secret spec { role expires } } } }",
    )
    .await;
    let secret = created["createJoinToken"]["object"]["secret"].as_str().unwrap();
    assert!(secret.parse::<JoinString>().is_ok());
    let result = data(
        "{ joinTokens { items { meta { name } status { used { member } } } } members { items { meta { name } spec { number role } } } }",
    )
    .await;
    assert_eq!(result["joinTokens"]["items"][0]["meta"]["name"], "t");
    assert_eq!(result["members"]["items"][1]["spec"], json!({ "number": 2, "role": "auto" }));
    let done = data("mutation { demoteMember(name: \"b\") { spec { role } } deleteMember(name: \"b\") { meta { name } } deleteJoinToken(name: \"t\") { meta { name } } }").await;
    assert_eq!(done["demoteMember"]["spec"]["role"], "worker");
    assert_eq!(done["deleteMember"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_zone_is_set_and_cleared() {
    let server = Server::start().await;
    server.register("a").await;
    let patch = |zone: Value| json!({ "spec": { "zone": zone } });
    let set = server.patch("/v1/nodes/a", patch("z1".into())).await.expect(StatusCode::OK);
    assert_eq!(set["spec"]["zone"], "z1");
    server.patch("/v1/nodes/a", patch("Zone 1".into())).await.problem(422, "spec.zone");
    let unset = server.patch("/v1/nodes/a", patch(Value::Null)).await.expect(StatusCode::OK);
    assert_eq!(unset["spec"].get("zone"), None);
}

#[tokio::test]
async fn consistent_read_fails_without_a_leader() {
    let (server, cluster) = server_with_cluster().await;
    for no_leader in [false, true] {
        cluster.no_leader.store(no_leader, Ordering::Relaxed);
        for path in ["/v1/projects", "/v1/projects/default", "/v1/events"] {
            let read = async |query: &str| server.get(&format!("{path}{query}")).await.status;
            assert_eq!(read("").await, StatusCode::OK, "{path}");
            assert_eq!(read("?consistent=false").await, StatusCode::OK, "{path}");
            let wanted = if no_leader { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
            assert_eq!(read("?consistent=true").await, wanted, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_activated_once_all_members_support_it() {
    let (server, _cluster) = server_with_cluster().await;
    two_members(&server).await;
    let upgrade = async |name: &str| {
        let txn = member::version::report_version(
            &server.store.snapshot(),
            &Name::new(name).unwrap(),
            99,
        );
        server.store.commit(txn.unwrap()).await.unwrap();
    };
    upgrade("a").await;
    server.post("/v1/cluster/activate", json!({})).await.problem(409, "");
    upgrade("b").await;
    let query = json!({ "query": "mutation { activateCluster { active newest behind summary } }" });
    let first = server.post("/graphql", query).await.expect(StatusCode::OK);
    let again = server.post("/v1/cluster/activate", json!({})).await.expect(StatusCode::OK);
    assert_eq!(first["data"]["activateCluster"], again);
    assert_eq!(again["summary"], "version 99 is active");
}
