//! This node's time-series store, used from asynchronous code.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use novacron_base::task::spawn_blocking;
use novacron_model::monitoring::collect::Scrape;
use novacron_model::{Code, Error, Result};
use novacron_tsdb::promql::check_sample_count;
use novacron_tsdb::{Options, Selected, Selection, Store};
use parking_lot::Mutex;

use crate::Settings;

const DAY: i64 = 86_400_000;
/// Metrics leave this much of the file system to the cluster state and to guests.
const FREE_BYTES_MIN: u64 = 64 << 20;

pub struct LocalStore {
    pub dir: PathBuf,
    options: Options,
    /// Opened on first use, so that replaying its log does not delay the daemon's start.
    store: OnceLock<Store>,
    last_scrape: Mutex<Arc<Scrape>>,
}

impl LocalStore {
    pub fn new(data: &Path, settings: &Settings) -> Arc<Self> {
        let dir = data.join("metrics");
        let days = |days: u64| i64::try_from(days).unwrap_or(i64::MAX).saturating_mul(DAY);
        let measured = dir.clone();
        let has_space = move || {
            let space = rustix::fs::statvfs(&measured).ok();
            space.is_none_or(|stat| stat.f_bavail.saturating_mul(stat.f_frsize) >= FREE_BYTES_MIN)
        };

        let options = Options {
            raw_retention: days(settings.raw_days),
            retention: days(settings.keep_days),
            max_bytes: settings.max_disk.0,
            max_series: settings.max_series,
            has_space: Arc::new(has_space),
        };
        Arc::new(Self { dir, options, store: OnceLock::new(), last_scrape: Mutex::default() })
    }

    /// Runs `work` on a thread that may block.
    pub async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Store) -> novacron_tsdb::Result<T> + Send + 'static,
    ) -> Result<T> {
        let local = self.clone();
        blocking(move || work(local.store.get_or_init(|| local.open()))).await
    }

    fn open(&self) -> Store {
        let (store, problems) = Store::open(&self.dir, self.options.clone());
        for problem in problems {
            tracing::warn!("metrics store: {problem}");
        }
        store
    }

    /// Reads selections that may have `max_samples` together.
    pub async fn select(
        self: &Arc<Self>,
        selections: Vec<Selection>,
        max_samples: usize,
        deadline: Instant,
    ) -> Result<Vec<Selected>> {
        self.with(move |store| {
            let mut all = Vec::new();
            let mut count = 0;
            for selection in &selections {
                if Instant::now() >= deadline {
                    return Err(novacron_tsdb::Error::Timeout);
                }

                let selected = store.select(selection, max_samples - count)?;
                count += selected.sample_count();
                check_sample_count(count, max_samples)?;
                all.push(selected);
            }
            Ok(all)
        })
        .await
    }

    pub fn last_scrape(&self) -> Arc<Scrape> {
        self.last_scrape.lock().clone()
    }

    pub fn set_last_scrape(&self, scrape: Scrape) {
        *self.last_scrape.lock() = Arc::new(scrape);
    }
}

pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> novacron_tsdb::Result<T> + Send + 'static,
) -> Result<T> {
    let done = spawn_blocking(work).await;
    done.map_err(|error| Error::internal(format!("a metrics task failed: {error}")))?
        .map_err(convert)
}

/// Only an error in the text of a query names a field.
pub fn convert(error: novacron_tsdb::Error) -> Error {
    use novacron_tsdb::Error as Tsdb;
    match error {
        Tsdb::Invalid(message) => Error::invalid("query", message),
        Tsdb::Unsupported(_) => Error::invalid("query", error.to_string()),
        Tsdb::Evaluation(message) | Tsdb::Limit(message) => Error::new(Code::Invalid, message),
        Tsdb::Timeout => Error::new(Code::Timeout, error.to_string())
            .hint("select fewer series or a shorter period"),
        Tsdb::Corrupt(_) | Tsdb::NewerFormat(_) | Tsdb::Io(_) => Error::internal(error.to_string()),
    }
}
