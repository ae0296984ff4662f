//! The service that collects all series of this node at fixed times and maintains the store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_cluster::clock;
use novacron_cluster::route::Route;
use novacron_cluster::service::{NodeService, OnFailure};
use novacron_model::Result;
use novacron_model::monitoring::collect::{Scrape, float};
use novacron_tsdb::{Labels, NAME, Stats, exposition};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::peers::SelectRoute;
use crate::NodeMetrics;

const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
const MAINTENANCE_INTERVAL: Duration = Duration::from_mins(1);

struct Scraper {
    metrics: Arc<NodeMetrics>,
    node: String,
    /// In milliseconds.
    interval: i64,
}

/// The `metrics` service. `node` is the name of this node in the labels of its series.
pub fn service(metrics: Arc<NodeMetrics>, node: String) -> Arc<dyn NodeService> {
    let interval = i64::try_from(metrics.settings.scrape_interval.as_millis()).unwrap_or(1000);
    Arc::new(Scraper { metrics, node, interval })
}

#[async_trait]
impl NodeService for Scraper {
    fn name(&self) -> &'static str {
        "metrics"
    }

    fn on_failure(&self) -> OnFailure {
        OnFailure::Restart
    }

    fn routes(&self) -> Vec<Arc<dyn Route>> {
        vec![Arc::new(SelectRoute(self.metrics.local.clone()))]
    }

    async fn run(&self, stop: CancellationToken) -> Result<()> {
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            result = self.scrape_forever() => result,
            () = self.maintain_forever() => Ok(()),
        }
    }
}

impl Scraper {
    /// Collects and stores all series at each interval. Every node scrapes at multiples of the
    /// interval, so the times of their samples agree.
    async fn scrape_forever(&self) -> Result<()> {
        let local = &self.metrics.local;
        let mut stats = local.with(|store| Ok(store.stats())).await?;
        let mut was_failing = false;
        let mut was_dropping = false;

        loop {
            let wait = self.interval - clock::now().0.rem_euclid(self.interval);
            sleep(Duration::from_millis(wait.unsigned_abs())).await;
            // The timer is not exact, so the time is rounded to the nearest multiple.
            let time =
                (clock::now().0 + self.interval / 2).div_euclid(self.interval) * self.interval;

            let scrape = self.collect(&stats).await;
            let values = self.labelled(&scrape);
            local.set_last_scrape(scrape);

            let dropped_before = stats.dropped_samples;
            let written;
            (written, stats) =
                local.with(move |store| Ok((store.append(time, values), store.stats()))).await?;

            match (&written, was_failing) {
                (Err(error), false) => {
                    warn!(%error, "cannot write metrics; keeping them in memory");
                }
                (Ok(()), true) => info!("metrics are written to disk again"),
                _ => {}
            }

            let is_dropping = stats.dropped_samples > dropped_before;
            if is_dropping && !was_dropping {
                warn!("new metric series are dropped; raise [metrics] max_series");
            }

            was_failing = written.is_err();
            was_dropping = is_dropping;
        }
    }

    async fn maintain_forever(&self) {
        let mut was_failing = false;
        loop {
            let now = clock::now().0;
            let result = self.metrics.local.with(move |store| store.maintain(now)).await;
            if let (Err(error), false) = (&result, was_failing) {
                warn!(%error, "cannot downsample old metrics");
            }

            was_failing = result.is_err();
            sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    /// Collects all sources concurrently, and adds the store's own metrics. A source that hangs or
    /// panics loses only its own series.
    async fn collect(&self, stats: &Stats) -> Scrape {
        let started = std::time::Instant::now();
        let spawn = |source: Arc<dyn novacron_model::monitoring::collect::MetricSource>| {
            novacron_base::task::spawn(async move {
                let mut part = Scrape::default();
                timeout(SOURCE_TIMEOUT, source.collect(&mut part)).await.map(|()| part)
            })
        };
        let tasks: Vec<_> = self.metrics.sources().into_iter().map(spawn).collect();

        let mut scrape = Scrape::default();
        let mut failed = 0.0;
        for task in tasks {
            match task.await {
                Ok(Ok(part)) => scrape.merge(part),
                _ => failed += 1.0,
            }
        }

        let labels = [("node", self.node.as_str())];
        let took = float(u64::try_from(started.elapsed().as_millis()).unwrap_or(0)) / 1000.0;
        for (name, value) in [
            ("novacron_tsdb_series", float(stats.series as u64)),
            ("novacron_tsdb_disk_bytes", float(stats.disk_bytes)),
            ("novacron_tsdb_scrape_seconds", took),
            ("novacron_tsdb_failed_sources", failed),
        ] {
            scrape.record(name, &labels, value);
        }

        let dropped = float(stats.dropped_samples);
        scrape.record("novacron_tsdb_dropped_samples_total", &labels, dropped);
        let failed = float(stats.failed_writes);
        scrape.record("novacron_tsdb_failed_writes_total", &labels, failed);
        scrape
    }

    /// The values of a scrape, followed by those of the process-wide recorder.
    fn labelled(&self, scrape: &Scrape) -> Vec<(Labels, f64)> {
        let mut values = Vec::new();
        for (name, family) in &scrape.families {
            for series in &family.values {
                let labels = series.labels.iter().map(|(key, text)| (key.as_str(), text.as_str()));
                values.push((Labels::new([(NAME, *name)].into_iter().chain(labels)), series.value));
            }
        }

        let recorded = novacron_api::metrics::render_recorded();
        let recorded = exposition::parse(&recorded);
        values.extend(recorded.map(|(labels, value)| (labels.with("node", &self.node), value)));
        values
    }
}
