//! Looks for a volume in all pools of this node after the cluster's state was restored or
//! recovered. It changes no data of the volume.

use novacron_model::backup::restore::RestoreMode;
use novacron_model::monitoring::event::Level;
use novacron_model::storage::archive::{ArchivePhase, VolumeArchive};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::storage::volume_search::{FoundVolume, REQUESTED_AT, RESULT, SearchResult};
use novacron_model::{Bytes, Error, Name, Object, Pool as PoolKind, Result, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object, version};
use tracing::info;

use super::volume_record::{self, Content, Record};
use crate::node::Node;
use crate::report;

/// What one pool has of the volume.
struct Finding {
    pool: Name,
    /// The format of its data, if it has any.
    format: Option<DiskFormat>,
    /// Its size, if that is more than the state says.
    grown_size: Option<Bytes>,
    record: Option<Record>,
}

impl Finding {
    fn content(&self) -> Option<&Content> {
        self.record.as_ref().map(|record| &record.content)
    }
}

/// What the node's pools have of the volume.
struct Survey {
    /// The first is that of the volume's own pool.
    findings: Vec<Finding>,
    /// A pool of this node that could not be searched, and why.
    unavailable: Option<(String, Error)>,
}

/// Finds out which pool has the volume's data after the cluster's state was restored or recovered,
/// and reports that. A failed search is reported too, and then returned, so that the caller tries
/// again.
pub(super) async fn run(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<()> {
    let mut findings = Vec::new();
    let outcome = match search_pools(node, state, volume).await {
        Ok(survey) => {
            let chosen = choose_copy(volume, &survey);
            findings = survey.findings;
            chosen
        }
        Err(error) => Err(error),
    };
    let result = match outcome {
        Ok(found) => SearchResult { found, error: None },
        Err(error) => SearchResult { found: None, error: Some(error) },
    };

    // Settle an interrupted move in favour of the copy that was found. The report ends the search,
    // so these steps come first: a crash then repeats them.
    if let Some(found) = &result.found {
        end_mirror(node, volume, &found.pool).await?;
        let chosen = findings.iter().find(|finding| finding.pool == found.pool);
        complete_incoming(node, state, volume, chosen).await?;
        info!(pool = %found.pool, archived = found.archive.is_some(), "found the volume's data");
    }

    if volume.status.search_result.as_ref() != Some(&result) {
        let txn = report_txn(node, state, key, volume, &result, &findings)?;
        node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
    }

    match result.error {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// The transaction that stores the result, with a warning for each copy that was not chosen.
fn report_txn(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
    result: &SearchResult,
    findings: &[Finding],
) -> Result<Txn> {
    // Even the volume's deletion waits for this result. `allow_when_store_full` lets the
    // transaction use the disk reserve of a store that is nearly full.
    let mut txn = report::section(state, key, RESULT, result)?.allow_when_store_full();
    // The commit fails if another search was requested meanwhile, or the volume was given to
    // another node.
    for section in [REQUESTED_AT, "location"] {
        txn.preconditions.push(report::unchanged(state, &key::section(key.as_str(), section)));
    }

    let Some(found) = &result.found else { return Ok(txn) };
    let name = volume.name();
    let uid = volume.meta.uid;
    for Finding { pool, format, .. } in findings {
        let has_data = format.is_some();
        if has_data && *pool != found.pool {
            let text = format!(
                "pool \"{pool}\" has another copy of volume \"{name}\" ({uid}); keep it until you \
                 know that it has no newer data"
            );
            report::add_event(&mut txn, node, volume, Level::Warning, "volume.second_copy", text)?;
        }
    }
    Ok(txn)
}

/// Records the chosen target of a move as complete, so that it stays the current copy when the
/// move's source pool is gone.
async fn complete_incoming(
    node: &Node,
    state: &Snapshot,
    volume: &Object<Volume>,
    chosen: Option<&Finding>,
) -> Result<()> {
    let Some(Finding { pool, record: Some(record), .. }) = chosen else { return Ok(()) };
    if record.content != Content::Incoming {
        return Ok(());
    }

    let pool = node.pool(state, pool.as_str()).await?;
    let record = Record { content: Content::Complete, ..record.clone() };
    volume_record::write_in(node, pool.as_ref(), volume.meta.uid, record).await
}

/// Searches the pools that may have the volume. Fails only for the pool that the state names,
/// because a node need not have the others.
async fn search_pools(node: &Node, state: &Snapshot, volume: &Object<Volume>) -> Result<Survey> {
    let own = search_pool(node, state, volume, volume.spec.pool.clone()).await?;

    // Data that leaves a pool is deleted or recorded, unless an older version was moving it. So
    // data without a record is where it belongs.
    if own.format.is_some() && own.record.is_none() && volume.status.moving.is_none() {
        return Ok(Survey { findings: vec![own], unavailable: None });
    }

    let mut survey = Survey { findings: vec![own], unavailable: None };
    for pool_key in object::keys::<PoolKind>(state, None) {
        let pool = match object::by_key::<PoolKind>(state, pool_key.as_str()) {
            Ok(Some(pool)) if pool.name() != volume.spec.pool.as_str() => pool,
            Ok(_) => continue,
            // A pool that cannot be decoded may have the data.
            Err(error) => {
                let name = pool_key.as_str().rsplit('/').next().unwrap_or_default();
                survey.unavailable = Some((name.to_owned(), error));
                continue;
            }
        };

        match search_pool(node, state, volume, Name::new(pool.name())?).await {
            Ok(finding) => survey.findings.push(finding),
            Err(error) if pool.status.was_opened_on(node.name()) => {
                survey.unavailable = Some((pool.name().to_owned(), error));
            }
            Err(_never_here) => {}
        }
    }
    Ok(survey)
}

/// Looks in one pool for the volume's data, and for the pool's record of its content. The result
/// has a `format` only if the data exists, and a `grown_size` only if it is larger than the store
/// says.
async fn search_pool(
    node: &Node,
    state: &Snapshot,
    volume: &Object<Volume>,
    name: Name,
) -> Result<Finding> {
    let uid = volume.meta.uid;
    let pool = node.pool(state, name.as_str()).await?;
    let required_format =
        object::expect::<PoolKind>(state, None, name.as_str())?.spec.kind.required_format();

    // The store may have been restored to before a move that changed the format.
    let mut format = None;
    for candidate in [volume.spec.format, DiskFormat::Qcow2, DiskFormat::Raw] {
        let is_possible = required_format.is_none_or(|required| candidate == required);
        if is_possible && pool.volumes().exists(uid, candidate).await? {
            format = Some(candidate);
            break;
        }
    }

    // The store may also predate a resize. The size is not read in the pools that require qcow2
    // (SAN and DRBD), whose volumes cannot be opened until the search has ended. An error is
    // ignored: a damaged header must not hide a volume that a backup can still be restored into.
    let mut grown_size = None;
    if let Some(format) = format
        && required_format != Some(DiskFormat::Qcow2)
        && node.has_version(version::FOUND_SIZE)
        && let Ok(info) = pool.volumes().inspect(uid, format, None).await
    {
        let known = volume.status.data.as_ref().and_then(|data| data.size).unwrap_or_default();
        if info.size > known.max(volume.spec.size) {
            grown_size = Some(info.size);
        }
    }

    let record = volume_record::read(pool.as_ref(), uid).await?;
    Ok(Finding { pool: name, format, grown_size, record })
}

/// Decides which pool or archive has the volume's current data, after the store was restored or
/// recovered and may be outdated. Returns `None` if no pool has data and the store expects none.
/// Fails if the data cannot be found, or if it cannot choose between several copies.
fn choose_copy(volume: &Object<Volume>, survey: &Survey) -> Result<Option<FoundVolume>> {
    let findings = &survey.findings;
    let has_disk = |finding: &Finding| finding.format.is_some();

    // `content` is what a pool has recorded about its disk. The target of a move (`Incoming`) is
    // complete only once its source has been recorded as `Obsolete`. A disk without a record counts
    // as current.
    let is_copied = findings.iter().any(|finding| finding.content() == Some(&Content::Obsolete));
    let is_current = |finding: &&Finding| match finding.content() {
        Some(Content::Obsolete) => false,
        Some(Content::Incoming) => is_copied && has_disk(finding),
        _ => has_disk(finding),
    };
    let current: Vec<&Finding> = findings.iter().filter(is_current).collect();

    match current[..] {
        [only] => return Ok(Some(in_pool(volume, only))),
        // The records do not say which of several copies is newer, so the volume stays in the pool
        // that the store names, which is always listed first. The other copies are kept, and the
        // caller warns about each.
        [first, ..] if first.pool == volume.spec.pool => return Ok(Some(in_pool(volume, first))),
        [first, second, ..] => {
            let message = format!(
                "pools \"{}\" and \"{}\" both contain volume {}",
                first.pool, second.pool, volume.meta.uid
            );
            return Err(Error::unavailable(message).hint("move the older copy aside"));
        }
        [] => {}
    }

    // No pool that was searched has a current disk, but a record may name the volume's archive.
    if let Some(found) = findings.iter().find_map(|finding| in_archive(volume, finding)) {
        return Ok(Some(found));
    }

    // A pool that could not be searched may have the data, even if the store says that the disk was
    // never created: it may have been created and moved after the store's backup.
    if let Some((pool, error)) = &survey.unavailable {
        let message = format!("its data may be in pool \"{pool}\", which has failed: {error}");
        return Err(Error::unavailable(message).hint("mount the pool; the search is repeated"));
    }

    // Any disk that is left is obsolete or incomplete, which shows that the data is elsewhere.
    let status = &volume.status;
    let was_created = status.data.as_ref().is_some_and(|data| data.ready.is_some());
    let expects_no_disk = status.is_archived() || !was_created;
    if expects_no_disk && !findings.iter().any(has_disk) {
        return Ok(None);
    }

    Err(Error::unavailable("no pool of its node has its data").hint(
        "mount or re-create the pool that it was moved to; if its VM was migrated, the data is on \
         another node; `novacron backup scan` lists archives and backups",
    ))
}

/// Describes the data in a pool, with the restore that has yet to complete it.
fn in_pool(volume: &Object<Volume>, finding: &Finding) -> FoundVolume {
    let status = &volume.status;
    let (restore, archive) = match finding.content() {
        Some(Content::Restoring(restore, archive)) => (Some(*restore.clone()), archive.clone()),
        Some(_) => (None, None),
        // An instant restore fills only what nothing has written, so it can always continue.
        None => match status.unfinished_restore().filter(|old| old.mode == RestoreMode::Instant) {
            Some(restore) => (Some(restore.clone()), status.needed_archive().cloned()),
            None => (None, None),
        },
    };

    FoundVolume {
        pool: finding.pool.clone(),
        format: finding.format.unwrap_or(volume.spec.format),
        size: finding.grown_size,
        independent: finding.record.as_ref().is_some_and(|record| record.independent),
        restore,
        archive,
        unconfirmed: finding.record.is_none(),
    }
}

/// Describes the archive that a pool's record names, if any.
fn in_archive(volume: &Object<Volume>, finding: &Finding) -> Option<FoundVolume> {
    let (Content::Archived(archive) | Content::Restoring(_, Some(archive))) = finding.content()?
    else {
        return None;
    };

    let archive = Some(VolumeArchive { phase: ArchivePhase::Archived, ..archive.clone() });
    let format = finding.record.as_ref()?.format;
    Some(FoundVolume { format, restore: None, archive, ..in_pool(volume, finding) })
}

/// Leaves a running guest with the disk that was found, if the state has an unfinished move.
async fn end_mirror(node: &Node, volume: &Object<Volume>, pool: &Name) -> Result<()> {
    let Some(moving) = &volume.status.moving else { return Ok(()) };
    let Some(attachment) = &volume.status.attachment else { return Ok(()) };
    let hypervisor = &node.config.hypervisor;
    let Some(guest) = hypervisor.find(attachment.vm_uid).await? else { return Ok(()) };
    let Some(driver) = hypervisor.disk_moves() else { return Ok(()) };

    info!(%pool, "ending an unfinished move; the guest keeps the disk that was found");
    if *pool == moving.to {
        driver.switch(&guest, moving.task).await
    } else {
        driver.abandon(&guest, moving.task).await
    }
}
