//! Support bundles: one archive with the state of the cluster and a report from each member.
//!
//! It is built from a list of what may go in, not by removing secrets from everything. No object
//! of a project is on that list.

mod scrub;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Response};
use novacron_api::Cluster;
use novacron_api::agents::ByteStream;
use novacron_base::task::spawn_blocking;
use novacron_base::tool::{self, Kill, Limit};
use novacron_cluster::route::{self, Callers, Route};
use novacron_cluster::{Member, PeerCaller, ReplicaClusterApi, clock};
use novacron_model::cluster::MemberView;
use novacron_model::{Error, Kind, KindId, Node, Pool, Result, Uplink};
use novacron_raft::transport::{Body, full};
use novacron_store::{Snapshot, object};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::log_ring::LogRing;

const ROUTE: &str = "support";
const DIRECTORY: &str = "novacron-support";
const LOG_BYTES: u64 = 1 << 20;
const REPORT_BYTES_MAX: usize = 4 << 20;
const DOCTOR_TIMEOUT: Duration = Duration::from_mins(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const CONCURRENT_REQUESTS: usize = 32;
/// The files of a member's report. A member cannot add others, because workers are not trusted.
const FILES: [&str; 4] = ["version.txt", "settings.toml", "doctor.txt", "daemon.log"];

/// Text files by name.
type Files = BTreeMap<String, String>;

/// Writes this member's report.
pub struct LocalReport {
    pub node: String,
    /// The settings in effect, without their secrets.
    pub settings: String,
    /// The secrets in the settings, which are also removed from the other files.
    pub secrets: Vec<String>,
    /// The arguments with which this binary runs `doctor` for this daemon.
    pub doctor_arguments: Vec<OsString>,
    pub log: LogRing,
}

impl LocalReport {
    async fn files(&self) -> Files {
        let kernel = novacron_host::system::kernel_release();
        let version = format!("NovaCron {}\nLinux {kernel}\n", env!("CARGO_PKG_VERSION"));

        let log: Vec<_> =
            self.log.read(&self.node, LOG_BYTES, false).try_collect().await.unwrap_or_default();
        let log = scrub::without_debug_lines(&String::from_utf8_lossy(&log.concat()));
        let log = scrub::without_commit_texts(&log);

        let contents = [version, self.settings.clone(), self.doctor().await, log];
        let scrubbed = contents.map(|text| scrub::without_secrets(&text, &self.secrets));
        FILES.into_iter().map(String::from).zip(scrubbed).collect()
    }

    async fn doctor(&self) -> String {
        // It boots a guest.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
        let _turn = ONE_AT_A_TIME.lock().await;

        let mut command = Command::new("/proc/self/exe");
        command.arg0("novacron").args(&self.doctor_arguments).env_remove("NOTIFY_SOCKET");
        match tool::run(command, Kill::OnDrop, Limit::After(DOCTOR_TIMEOUT)).await {
            // Its standard error can quote a line of the settings file.
            Ok(output) if output.stdout.is_empty() => format!("doctor failed: {}\n", output.status),
            Ok(output) => output.stdout_text(),
            Err(error) => format!("doctor failed: {error}\n"),
        }
    }
}

#[async_trait]
impl Route for LocalReport {
    fn name(&self) -> &'static str {
        ROUTE
    }

    fn method(&self) -> Method {
        Method::GET
    }

    fn callers(&self) -> Callers {
        Callers::Replicas
    }

    async fn handle(&self, _: PeerCaller, _: &str, _: Incoming) -> Response<Body> {
        Response::new(full(serde_json::to_vec(&self.files().await).unwrap_or_default()))
    }
}

/// The archive. A member that does not respond has a file that says so.
pub fn bundle(member: Arc<Member>, local: Arc<LocalReport>) -> ByteStream {
    futures::stream::once(async move { Ok(build(&member, &local).await?.into()) }).boxed()
}

/// An archive with only this node's report, for a worker that reaches no voter.
pub fn local_bundle(local: Arc<LocalReport>) -> ByteStream {
    let build = async move {
        let files = in_node_directory(&local.node, local.files().await);
        Ok(pack_in_background(files).await?.into())
    };
    futures::stream::once(build).boxed()
}

async fn build(member: &Arc<Member>, local: &LocalReport) -> Result<Vec<u8>> {
    let view = ReplicaClusterApi { member: member.clone() }.view().await;
    let mut files = state_files(&member.peers.snapshot()?, &json!(view));

    let report = |other: MemberView| async move {
        let report = if other.number == member.number {
            Ok(local.files().await)
        } else {
            let fetched = tokio::time::timeout(REQUEST_TIMEOUT, fetch(member, &other.name)).await;
            fetched.unwrap_or_else(|_| Err(Error::unavailable("it did not respond in time")))
        };
        let report =
            report.unwrap_or_else(|error| [("error.txt".into(), format!("{error}\n"))].into());
        in_node_directory(&other.name, report)
    };

    let reports = futures::stream::iter(view.members).map(report);
    let reports: Vec<Files> = reports.buffer_unordered(CONCURRENT_REQUESTS).collect().await;
    files.extend(reports.into_iter().flatten());

    pack_in_background(files).await
}

fn in_node_directory(node: &str, report: Files) -> Files {
    report.into_iter().map(|(name, text)| (format!("nodes/{node}/{name}"), text)).collect()
}

async fn pack_in_background(files: Files) -> Result<Vec<u8>> {
    let packed = spawn_blocking(move || pack(&files)).await;
    let failed = |error: &dyn std::fmt::Display| Error::internal(format!("cannot pack: {error}"));
    packed.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}

async fn fetch(member: &Member, node: &str) -> Result<Files> {
    let response = member.peers.request(node, Method::GET, &route::path(ROUTE), full("")).await?;
    if !response.status().is_success() {
        let status = response.status();
        return Err(Error::unavailable(format!(
            "it answered {status}; it may run an older release"
        )));
    }

    let invalid = |error: &dyn std::fmt::Display| Error::unavailable(error.to_string());
    let body = Limited::new(response.into_body(), REPORT_BYTES_MAX).collect().await;
    let body = body.map_err(|error| invalid(&error))?.to_bytes();
    let mut files: Files = serde_json::from_slice(&body).map_err(|error| invalid(&error))?;

    // The names become paths in the archive, and workers are not trusted.
    files.retain(|name, _| FILES.contains(&name.as_str()));
    Ok(files)
}

fn state_files(state: &Snapshot, view: &Value) -> Files {
    let count = |kind: KindId| {
        let prefix = format!("{}/", kind.name());
        let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
        (kind.name(), specs.count())
    };
    let counts: BTreeMap<&str, usize> = KindId::all().map(count).collect();

    let documents = [
        ("cluster.json", view.clone()),
        ("counts.json", json!(counts)),
        ("nodes.json", describe::<Node>(state, |spec| json!(spec))),
        ("uplinks.json", describe::<Uplink>(state, |spec| json!(spec))),
        (
            "pools.json",
            describe::<Pool>(state, |spec| json!({"kind": spec.kind, "shared": spec.shared})),
        ),
    ];

    let file = |(name, document): (&str, Value)| {
        (name.to_owned(), scrub::without_secrets(&format!("{document:#}\n"), &[]))
    };
    documents.into_iter().map(file).collect()
}

/// The objects of a kind, without their labels and annotations.
fn describe<K: Kind>(state: &Snapshot, spec: fn(&K::Spec) -> Value) -> Value {
    let mut documents = Vec::new();
    for object in object::list::<K>(state, None) {
        let spec = spec(&object.spec);
        documents.push(json!({"name": object.name(), "spec": spec, "status": object.status}));
    }
    Value::Array(documents)
}

fn pack(files: &Files) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(u64::try_from(clock::now().0 / 1000).unwrap_or(0));
        archive.append_data(&mut header, format!("{DIRECTORY}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
