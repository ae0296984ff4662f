//! Sends this node's samples to an external server by Prometheus remote write.
//!
//! The store is the queue: the service remembers up to which time it has sent, so it catches up
//! after an outage of the server or a restart of the daemon.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::Backoff;
use novacron_base::file::AtomicFile;
use novacron_cluster::clock;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::monitoring::query::PROJECT_LABEL;
use novacron_model::{Error, Project, Result, Time};
use novacron_store::{Store, object};
use novacron_tsdb::{Selection, Series, remote_write};
use reqwest::{Client, StatusCode};
use tokio::time::sleep;
use tracing::{info, warn};

use super::external::client;
use super::local::LocalStore;
use crate::{NodeMetrics, Settings};

/// Distinguishes projects that have had the same name.
pub const PROJECT_UID_LABEL: &str = "project_uid";
/// Names the sender. Without it, two nodes would write to one series around a migration, and the
/// server would reject their samples as out of order.
const INSTANCE_LABEL: &str = "instance";

/// The longest period that is read at once, in milliseconds.
const PERIOD_MAX: i64 = 300_000;
const SERIES_PER_REQUEST: usize = 500;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The uid and creation time of each project, by name.
type ProjectIds = BTreeMap<String, (String, i64)>;

struct Writer {
    url: String,
    settings: Settings,
    node: String,
    local: Arc<LocalStore>,
    store: Arc<dyn Store>,
    /// The time up to which all samples were sent.
    sent_until: AtomicI64,
    sent: AtomicU64,
    rejected: AtomicU64,
    retries: AtomicU64,
}

/// The `remote-write` service, if a server is configured. `node` is the name of this node.
pub fn service(
    metrics: &NodeMetrics,
    node: String,
    store: Arc<dyn Store>,
) -> Option<Arc<dyn NodeService>> {
    let settings = metrics.settings.clone();
    let writer = Arc::new(Writer {
        url: settings.remote_write_url.clone()?,
        settings,
        node,
        local: metrics.local.clone(),
        store,
        sent_until: AtomicI64::new(clock::now().0),
        sent: AtomicU64::default(),
        rejected: AtomicU64::default(),
        retries: AtomicU64::default(),
    });

    metrics.register(writer.clone());
    Some(from_fn("remote-write", OnFailure::Restart, writer, |writer, stop| async move {
        stop.run_until_cancelled(writer.run()).await.unwrap_or(Ok(()))
    }))
}

impl Writer {
    /// Sends the stored samples period by period, from the saved position on.
    async fn run(&self) -> Result<()> {
        let client = client(&self.settings).map_err(|error| Error::internal(error.to_string()))?;
        // A worker forgets a project with its last VM there, before that VM's series have ended.
        let mut projects = ProjectIds::new();
        let now = self.sent_until.load(Ordering::Relaxed);
        let (mut after, mut until) = self.load_position().unwrap_or((now, now));

        loop {
            self.sent_until.store(after, Ordering::Relaxed);
            // Saved before sending, so that a restart repeats exactly this period.
            self.save_position(after, until);

            if after < until {
                for project in object::list::<Project>(&self.store.snapshot(), None) {
                    let id = (project.meta.uid.to_string(), project.meta.created.0);
                    projects.insert(project.meta.name, id);
                }

                for (body, samples) in self.encode(after + 1, until, projects.clone()).await? {
                    self.deliver(&client, body, samples).await;
                }

                self.sent_until.store(until, Ordering::Relaxed);
                self.save_position(until, until);
            }

            (after, until) = self.next_period(until).await?;
        }
    }

    /// Waits for samples after `sent`. The period excludes its first time and includes its second.
    async fn next_period(&self, sent: i64) -> Result<(i64, i64)> {
        loop {
            let read = move |store: &novacron_tsdb::Store| {
                Ok((store.next_raw_time(sent), store.stats().last_time))
            };
            match self.local.with(read).await? {
                (Some(next), Some(last)) if next <= last => {
                    return Ok((next - 1, last.min(next + PERIOD_MAX)));
                }
                // The clock was set back.
                (_, Some(last)) if last < sent && clock::now().0 < sent - PERIOD_MAX => {
                    return Ok((last - 1, last));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The request bodies for a period, each with its number of samples.
    async fn encode(
        &self,
        start: i64,
        end: i64,
        projects: ProjectIds,
    ) -> Result<Vec<(Bytes, u64)>> {
        let node = self.node.clone();
        let encode = move |store: &novacron_tsdb::Store| {
            let selected = store.select(&Selection::all(start, end), usize::MAX)?;
            // Waiting for damaged samples would hold up all later ones, so they are skipped.
            let mut problem = selected.warnings.first().cloned();
            let readable = selected.decompress(start, end).filter_map(|series| match series {
                Ok(series) => Some(series),
                Err(error) => {
                    problem = Some(error.to_string());
                    None
                }
            });
            let mut all = readable.peekable();

            let mut requests = Vec::new();
            while all.peek().is_some() {
                let batch = all.by_ref().take(SERIES_PER_REQUEST);
                let batch: Vec<Series> =
                    batch.flat_map(|series| relabel(series, &node, &projects)).collect();
                let samples = batch.iter().map(|series| series.samples.len() as u64).sum();
                if samples > 0 {
                    requests.push((Bytes::from(remote_write::encode(&batch)?), samples));
                }
            }
            drop(all);

            if let Some(reason) = problem {
                warn!(reason, start, end, "remote write skips samples that cannot be read");
            }
            Ok(requests)
        };
        self.local.with(encode).await
    }

    /// Retries until the server accepts the request, or rejects its content.
    async fn deliver(&self, client: &Client, body: Bytes, samples: u64) {
        let mut backoff = Backoff::new(POLL_INTERVAL, BACKOFF_MAX);
        loop {
            let mut request = client.post(&self.url).timeout(REQUEST_TIMEOUT).body(body.clone());
            for (name, value) in remote_write::HEADERS {
                request = request.header(name, value);
            }

            let reason = match request.send().await.map(|response| response.status()) {
                Ok(status) if status.is_success() => {
                    if backoff.has_started() {
                        info!("remote write has resumed");
                    }
                    self.sent.fetch_add(samples, Ordering::Relaxed);
                    return;
                }
                Ok(status) if is_permanent(status) => {
                    if self.rejected.fetch_add(samples, Ordering::Relaxed) == 0 {
                        warn!(%status, "the remote-write server rejected samples; see its log");
                    }
                    return;
                }
                Ok(status) => status.to_string(),
                Err(error) => novacron_http::root_cause(error),
            };

            if !backoff.has_started() {
                warn!(reason, "remote write failed; retrying until it succeeds");
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            sleep(backoff.next_delay()).await;
        }
    }

    fn position_file(&self) -> PathBuf {
        self.local.dir.join("remote-write")
    }

    /// The period that was being sent. Sending exactly that period again repeats whole requests;
    /// a server may reject a request that mixes new samples with ones that it already has.
    fn load_position(&self) -> Option<(i64, i64)> {
        let text = std::fs::read_to_string(self.position_file()).ok()?;
        let (after, until) = text.trim().split_once(' ')?;
        let (after, until): (i64, i64) = (after.parse().ok()?, until.parse().ok()?);
        (0..=PERIOD_MAX + 1).contains(&until.checked_sub(after)?).then_some((after, until))
    }

    /// If this fails, a restart repeats or skips some samples.
    fn save_position(&self, after: i64, until: i64) {
        let file = self.position_file();
        let text = format!("{after} {until}\n");
        let saved = std::fs::create_dir_all(&self.local.dir)
            .and_then(|()| AtomicFile::new(&file).volatile().write(text));
        if let Err(error) = saved {
            tracing::debug!(%error, "cannot save the position of remote write");
        }
    }
}

/// Whether the same request would be rejected again. A wrong URL or credential can be corrected.
fn is_permanent(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 409 | 413 | 422)
}

/// Adds the sender's name, and the project's uid to the samples since the project was created.
fn relabel(
    series: Series,
    node: &str,
    projects: &ProjectIds,
) -> impl Iterator<Item = Series> + use<> {
    let Series { labels, mut samples } = series;
    let labels = labels.with(INSTANCE_LABEL, node);
    let owned = projects.get(labels.get(PROJECT_LABEL)).map(|(uid, created)| Series {
        labels: labels.with(PROJECT_UID_LABEL, uid),
        samples: samples.split_off(samples.partition_point(|sample| sample.time < *created)),
    });
    [Series { labels, samples }].into_iter().chain(owned).filter(|part| !part.samples.is_empty())
}

#[async_trait]
impl MetricSource for Writer {
    async fn collect(&self, out: &mut Scrape) {
        let labels = [("node", self.node.as_str())];
        for (name, count) in [
            ("novacron_remote_write_samples_total", &self.sent),
            ("novacron_remote_write_rejected_samples_total", &self.rejected),
            ("novacron_remote_write_retries_total", &self.retries),
        ] {
            out.record(name, &labels, float(count.load(Ordering::Relaxed)));
        }

        let lag = clock::now().since(Time(self.sent_until.load(Ordering::Relaxed))) / 1000;
        out.record("novacron_remote_write_lag_seconds", &labels, float(lag));
    }
}
