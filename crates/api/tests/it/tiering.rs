//! Who may read the heat of volumes and the tiering plan.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::monitoring::query::{MetricsQuery, Projects, Query, QueryResult, ResultType};
use novacron_model::{Result, Time};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::Server;

struct NoSeries;

#[async_trait]
impl MetricsQuery for NoSeries {
    async fn query(&self, _: Query) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reads_only_the_heat_of_its_own_volumes() {
    let server = Server::start_with(|config| config.metrics = Arc::new(NoSeries)).await;
    let create = async |path: &str, name: &str, spec: Value| {
        let draft = json!({ "meta": { "name": name }, "spec": spec });
        server.post(path, draft).await.expect(StatusCode::CREATED);
    };
    create("/v1/projects", "shop", json!({})).await;
    create("/v1/projects/shop/volumes", "data", json!({ "size": 1 << 30 })).await;
    create("/v1/projects/default/volumes", "data", json!({ "size": 1 << 30 })).await;
    create("/v1/tiering-policies", "auto", json!({ "projects": ["shop"] })).await;
    let tenant = server.user("ana", &[("admin", json!({ "project": "shop" }))]).await;
    for (path, status) in [
        ("/v1/projects/shop/volumes/data/heat", 200),
        ("/v1/projects/shop/volumes/data/heat?step=0s", 422),
        ("/v1/projects/shop/volumes/other/heat", 404),
        ("/v1/projects/default/volumes/data/heat", 404),
        ("/v1/cluster/tiering-plan", 403),
        ("/v1/tiering-policies", 403),
    ] {
        let response = server.send_as(&tenant, Method::GET, path, &json!({})).await;
        response.expect(StatusCode::from_u16(status).unwrap());
    }
    let query = r#"{ tieringPlan { plans { policy volumes } }
        volumeHeat(project: "shop", name: "data") { predicted } }"#;
    let response = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let plan = json!({ "plans": [{ "policy": "auto", "volumes": 1 }] });
    assert_eq!(response["data"], json!({ "tieringPlan": plan, "volumeHeat": { "predicted": 0 } }));
}
