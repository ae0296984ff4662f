//! The node's part of backups: the actors of repositories, backups and backup jobs, and restores.
//!
//! Keys and credentials are decrypted for one piece of work and dropped with it.
//!
//! A backup is made on its VM's node. The driver exports the disks as they were at one instant over
//! NBD, with their dirty bitmaps, and `novacron_backup` stores them. Writing the manifest to the
//! repository is the commit point.
//!
//! For an instant restore or an attached backup, a separate process serves the backup to the guest
//! (`docs/decisions/0028-backups-are-served-by-a-process.md`).

pub(crate) mod archive;
pub(crate) mod bitmaps;
pub(crate) mod boot_test;
mod create;
mod damage;
mod delete;
pub(crate) mod disks;
pub(crate) mod files;
mod job;
mod known;
mod metadata;
mod pin;
mod prune;
mod repository;
mod repository_space;
pub(crate) mod restore;
pub(crate) mod restore_pin;
mod restore_space;
mod salvage;
mod scan;
mod screenshot;
pub(crate) mod served;
mod sync;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use novacron_backup::Transfer;
use novacron_base::Backoff;
use novacron_driver::backup::Backups;
use novacron_model::storage::volume::Location;
use novacron_model::task::Live;
use novacron_model::{Backup, Bytes, Code, Error, Kind, KindId, Object, Result, key};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use tokio::time::sleep;
use uuid::Uuid;

use crate::actors::ActorSlot;
use crate::node::Node;
use crate::report;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How often running work publishes its progress and checks whether it is still wanted.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LOCATION: &str = "location";

/// The actor of a repository, backup or backup job. It retries until its result is stored.
pub(crate) async fn run(node: Arc<Node>, mut slot: ActorSlot) {
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    while !node.shutdown.is_cancelled() {
        slot.clear_wakeup();
        match reconcile(&node, slot.object_key()).await {
            Ok(()) if slot.try_release() => return,
            Ok(()) => backoff.reset(),
            Err(error) => {
                tracing::warn!(%error, "backup work failed; retrying");
                tokio::select! {
                    () = node.shutdown.cancelled() => return,
                    () = sleep(backoff.next_delay()) => {}
                    () = slot.wait_for_wakeup() => {}
                }
            }
        }
    }
}

/// Does the work that the object needs, if it is assigned to this node.
async fn reconcile(node: &Node, key: &Key) -> Result<()> {
    let state = node.store.snapshot();
    if !is_assigned(node, &state, key)? {
        return Ok(());
    }

    match KindId::of_key(key.as_str()) {
        Some(KindId::Repository) => repository::check(node, &state, key).await,
        Some(KindId::BootTest) => Box::pin(boot_test::run(node, &state, key)).await,
        Some(KindId::BackupJob) => Box::pin(job::run(node, &state, key)).await,
        _ => match object::by_key::<Backup>(&state, key.as_str())? {
            Some(backup) if backup.meta.deleting.is_some() => delete::run(node, key, &backup).await,
            Some(backup) if backup.status.is_unfinished() => {
                Box::pin(create::run(node, key, &backup)).await
            }
            Some(backup) => pin::run(node, key, &backup).await,
            None => Ok(()),
        },
    }
}

fn is_assigned(node: &Node, state: &Snapshot, key: &Key) -> Result<bool> {
    let location = object::section::<Location>(state, key.as_str(), LOCATION)?;
    Ok(location.is_some_and(|location| location.node == node.config.node))
}

/// The object, if it still exists, is assigned here and is not being deleted. One that cannot
/// be decoded interrupts its work, and the next reconciliation fails with the error.
fn current<K: Kind>(node: &Node, state: &Snapshot, key: &Key, uid: Uuid) -> Option<Object<K>> {
    let found = object::by_key::<K>(state, key.as_str()).skip_undecodable()?;
    let is_gone = found.meta.uid != uid || found.meta.deleting.is_some();
    if is_gone || is_assigned(node, state, key) != Ok(true) {
        return None;
    }
    Some(found)
}

/// Runs `work` while `is_wanted` holds and the agent is running; `None` if it was dropped.
async fn run_while<T>(
    node: &Node,
    is_wanted: impl Fn(&Snapshot) -> bool,
    work: impl Future<Output = T>,
) -> Option<T> {
    let unwanted = async {
        while is_wanted(&node.store.snapshot()) {
            sleep(POLL_INTERVAL).await;
        }
    };

    // The order keeps work that is already unwanted from starting.
    tokio::select! {
        biased;
        () = node.shutdown.cancelled() => None,
        () = unwanted => None,
        result = work => Some(result),
    }
}

/// Runs `work` and publishes the bytes done and in total that `measure` returns.
async fn with_progress<T>(
    node: &Node,
    uid: Uuid,
    step: &str,
    measure: impl Fn() -> (u64, u64),
    work: impl Future<Output = T>,
) -> T {
    let mut work = Box::pin(work);
    loop {
        let (done, total) = measure();
        node.progress.set(uid, Live::at(step, done, total));
        tokio::select! {
            result = &mut work => return result,
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Like [`with_progress`], for the engine's work on `transfer`.
fn with_transfer_progress<T>(
    node: &Node,
    uid: Uuid,
    step: &str,
    transfer: &Transfer,
    work: impl Future<Output = T>,
) -> impl Future<Output = T> {
    let measure = move || (transfer.progress.done(), transfer.progress.total());
    with_progress(node, uid, step, measure, work)
}

/// A new transfer, limited to `bandwidth` bytes per second.
fn transfer(bandwidth: Option<Bytes>) -> Transfer {
    let bandwidth_limit = bandwidth.and_then(|limit| NonZeroU64::new(limit.0));
    Transfer { bandwidth_limit, ..Transfer::default() }
}

/// Commits a report, unless the object has been assigned to another node since `state`.
async fn commit(node: &Node, state: &Snapshot, key: &Key, mut txn: Txn) -> Result<()> {
    if !is_assigned(node, state, key)? {
        return Ok(());
    }
    txn.preconditions.push(report::unchanged(state, &key::section(key.as_str(), LOCATION)));
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}

pub(crate) fn driver(node: &Node) -> Result<&dyn Backups> {
    let missing = || Error::unsupported("this node's driver cannot back up or restore disks");
    node.config.hypervisor.backups().ok_or_else(missing)
}

/// Converts an error of the engine. Only the codes `Unavailable` and `StorageFull` are retried.
pub(crate) fn engine_error(error: novacron_backup::Error) -> Error {
    use novacron_backup::Error as Engine;
    let code = match error {
        Engine::Full(_) => Code::StorageFull,
        Engine::Invalid(_) => Code::Invalid,
        Engine::NewerFormat(_) => Code::Unsupported,
        Engine::WrongKey(_)
        | Engine::NotFound(_)
        | Engine::Damaged(_)
        | Engine::Pinned(_)
        | Engine::BeingRestored(_)
        | Engine::Locked(..)
        | Engine::Unlisted(_)
        | Engine::EmptyListing
        | Engine::DamagedManifest(_) => Code::Conflict,
        _ => Code::Unavailable,
    };
    Error::new(code, error.to_string()).with_source(error)
}
