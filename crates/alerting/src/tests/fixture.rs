//! A store with the default project, scripted metrics, and a leader that can be replaced.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::executor::block_on;
use novacron_control::storage::catalogue::Published;
use novacron_control::{Admitted, DeleteOptions, Request, Resource};
use novacron_model::monitoring::alert_route::AlertRouteStatus;
use novacron_model::monitoring::query::{
    MetricsQuery, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::{AlertRoute, DataKey, Kind, Object, Project, Result, Secret, Time};
use novacron_store::{MemStore, Store, object};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::guard::{Guard, Hosts};
use crate::{AlertSource, Alerting, Finding, Sources, now};

/// Returns the same result for every query.
#[derive(Default)]
pub struct Metrics {
    result: Mutex<QueryResult>,
    asked: Mutex<Vec<Projects>>,
}

impl Metrics {
    pub fn set(&self, vms: &[&str], partial: bool) {
        let series = |vm: &&str| Series {
            labels: BTreeMap::from([("vm".to_owned(), (*vm).to_owned())]),
            points: vec![Point { time: now(), value: 1.0 }],
        };
        let missing_nodes = if partial { vec!["n2".to_owned()] } else { Vec::new() };
        let series = vms.iter().map(series).collect();
        *self.result.lock().unwrap() =
            QueryResult { series, missing_nodes, ..QueryResult::default() };
    }

    /// The projects of each query so far.
    pub fn asked(&self) -> Vec<Projects> {
        self.asked.lock().unwrap().clone()
    }
}

#[async_trait]
impl MetricsQuery for Metrics {
    async fn query(&self, query: Query) -> Result<QueryResult> {
        // Built-in rules have queries of their own.
        if query.expression != "x" {
            return Ok(QueryResult::default());
        }
        self.asked.lock().unwrap().push(query.projects);
        Ok(self.result.lock().unwrap().clone())
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

/// A source that always has the same findings.
pub struct FixedSource {
    pub findings: Vec<Finding>,
    pub needs_warm_up: bool,
}

#[async_trait]
impl AlertSource for FixedSource {
    async fn findings(&self) -> Result<Vec<Finding>> {
        Ok(self.findings.clone())
    }

    fn needs_warm_up(&self) -> bool {
        self.needs_warm_up
    }
}

struct NoHosts;

#[async_trait]
impl Hosts for NoHosts {
    async fn addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }
}

pub struct Fixture {
    store: Arc<dyn Store>,
    key: DataKey,
    pub metrics: Arc<Metrics>,
}

impl Fixture {
    pub fn new() -> Self {
        let store: Arc<dyn Store> = Arc::new(MemStore::new());
        let txn = novacron_control::bootstrap(&store.snapshot(), now(), &mut Uuid::now_v7).unwrap();
        block_on(store.commit(txn)).unwrap();
        Self { store, key: DataKey::new([7; 32]), metrics: Arc::default() }
    }

    /// Runs the service until the result is dropped.
    pub fn lead(&self) -> JoinSet<()> {
        self.lead_with(Sources::new(), Duration::from_millis(20))
    }

    pub fn lead_with(&self, sources: Sources, interval: Duration) -> JoinSet<()> {
        let alerting = Alerting {
            store: self.store.clone(),
            metrics: self.metrics.clone(),
            sources,
            keys: self.key.clone().into(),
            guard: Guard { hosts: Arc::new(NoHosts), denied: Vec::new() },
            interval,
            timeout: Duration::from_secs(4),
            console_url: None,
        };
        let mut task = JoinSet::new();
        task.spawn(async move { alerting.run().await });
        task
    }

    fn submit(&self, admit: impl FnOnce(&mut Request<'_>) -> Result<Admitted>) {
        let state = self.store.snapshot();
        let project = object::expect::<Project>(&state, None, "default").unwrap();
        let mut request = Request {
            state: &state,
            now: now(),
            actor: "ana",
            owner: "ana",
            fresh_uid: &mut Uuid::now_v7,
            seal: &|secret: &Secret| self.key.seal(secret, [1; 24]),
            project: Some(&project),
            published: Published::default(),
        };
        let txn = admit(&mut request).unwrap().txn;
        block_on(self.store.commit(txn)).unwrap();
    }

    pub fn create<K: Resource>(&self, name: &str, spec: &Value) {
        let draft = serde_json::from_value(json!({"meta": {"name": name}, "spec": spec})).unwrap();
        self.submit(|request| K::create(request, draft));
    }

    pub fn delete<K: Resource>(&self, name: &str) {
        self.submit(|request| K::delete(request, &self.get(name), DeleteOptions::default()));
    }

    pub fn list<K: Kind>(&self) -> Vec<Object<K>> {
        object::list(&self.store.snapshot(), None)
    }

    fn get<K: Kind>(&self, name: &str) -> Object<K> {
        self.list::<K>().into_iter().find(|object| object.name() == name).unwrap()
    }

    pub fn route(&self, name: &str) -> AlertRouteStatus {
        self.get::<AlertRoute>(name).status
    }
}

/// Waits until a condition holds, and panics if it never does.
pub async fn until(condition: impl Fn() -> bool) {
    for _ in 0..6000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the condition did not hold within a minute");
}
