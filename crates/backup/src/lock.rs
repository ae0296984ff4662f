//! Immutable backups: everything that a backup needs is locked before it is committed.

use std::time::{Duration, SystemTime};

use futures::{StreamExt, TryStreamExt, stream};

use crate::error::optional;
use crate::index::PackScan;
use crate::manifest::validate_id;
use crate::repository::{BACKUPS, PACKS};
use crate::{Error, Namespace, Result};

const PARALLEL_REQUESTS: usize = 32;
/// The end of a pack's lock is rounded up to a tenth of the period, but at most to a day. Frequent
/// backups then find most packs locked long enough, and need not change them.
const ROUNDING_FRACTION: u32 = 10;
const ROUNDING_MAX: Duration = Duration::from_hours(24);

impl Namespace {
    /// When the lock of a backup ends. `None` if it has none, or the repository is not immutable.
    pub async fn locked_until(&self, id: &str) -> Result<Option<SystemTime>> {
        validate_id(id)?;
        match self.storage().object_lock() {
            Some(lock) => lock.locked_until(&self.path(BACKUPS, id)).await,
            None => Ok(None),
        }
    }

    /// Locks these packs, and the objects that identify the repository and the namespace.
    pub(crate) async fn lock_data(
        &self,
        packs: Vec<String>,
        until: Option<SystemTime>,
    ) -> Result<()> {
        let Some(lock) = self.storage().object_lock() else { return Ok(()) };
        let Some(until) = until else { return Ok(()) };
        let until = round_up(until, lock.period());

        // Some of these objects are optional. A missing pack, however, must fail the backup.
        for path in self.identifying_paths() {
            optional(lock.extend(&path, until).await)?;
        }

        let requests =
            stream::iter(packs).map(|path| async move { lock.extend(&path, until).await });
        let locked = requests.buffer_unordered(PARALLEL_REQUESTS).boxed().try_collect().await;
        locked.map_err(|error| match error {
            Error::NotFound(path) => {
                Error::Storage(format!("{path} was deleted before it was locked"))
            }
            other => other,
        })
    }

    /// Those of the packs that are locked now, by their number in `scan`.
    pub(crate) async fn locked_packs(
        &self,
        scan: &PackScan,
        packs: Vec<usize>,
        now: SystemTime,
    ) -> Result<Vec<usize>> {
        let Some(lock) = self.storage().object_lock() else { return Ok(Vec::new()) };

        let requests = stream::iter(packs).map(|number| async move {
            let (pack, _) = &scan.packs[number];
            let path = self.path(PACKS, &pack.name);
            match optional(lock.locked_until(&path).await)?.flatten() {
                Some(until) if until > now => Ok::<_, Error>(Some(number)),
                _ => Ok(None),
            }
        });
        let found: Vec<_> = requests.buffered(PARALLEL_REQUESTS).boxed().try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }
}

fn round_up(time: SystemTime, period: Duration) -> SystemTime {
    let step = (period / ROUNDING_FRACTION).min(ROUNDING_MAX).as_secs().max(1);
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    SystemTime::UNIX_EPOCH + Duration::from_secs((seconds + 1).next_multiple_of(step))
}
