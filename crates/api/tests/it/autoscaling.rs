//! The checks of a scaling group's queries.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::monitoring::query::{MetricsQuery, Projects, Query, QueryResult, ResultType};
use novacron_model::{Result, Time};
use serde_json::json;

use crate::harness::Server;

const GROUPS: &str = "/v1/projects/default/scaling-groups";

/// Reports that every query returns a range vector.
struct RangeVectors;

#[async_trait]
impl MetricsQuery for RangeVectors {
    async fn query(&self, _: Query) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Matrix)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_refuses_an_invalid_query() {
    let server = Server::start_with(|config| config.metrics = Arc::new(RangeVectors)).await;
    let body =
        json!({"meta": {"name": "web"}, "spec": {"policy": {"targets": [{"query": "up[5m]"}]}}});
    let field = "spec.policy.targets[0].query";

    server.post(&format!("{GROUPS}?dry_run=true"), body.clone()).await.problem(422, field);
    server.patch(&format!("{GROUPS}/web?dry_run=true"), body).await.problem(422, field);
}
