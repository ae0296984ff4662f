//! Looks for a volume in all pools of this node after the cluster's state was restored or
//! recovered. It changes no data of the volume.

use novacron_model::backup::restore::RestoreMode;
use novacron_model::monitoring::event::Level;
use novacron_model::storage::archive::{ArchivePhase, VolumeArchive};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::storage::volume_search::{FoundVolume, REQUESTED_AT, RESULT, SearchResult};
use novacron_model::{Bytes, Error, Name, Object, Pool as PoolKind, Result, Volume, key};
use novacron_store::{Key, Snapshot, object, version};

use super::volume_record::{self, Content, Record};
use crate::node::Node;
use crate::report;

/// What one pool has of the volume.
struct Trace {
    pool: Name,
    /// The format of its data, if it has any.
    format: Option<DiskFormat>,
    /// Its size, if that is more than the state says.
    grown_size: Option<Bytes>,
    record: Option<Record>,
}

impl Trace {
    fn content(&self) -> Option<&Content> {
        self.record.as_ref().map(|record| &record.content)
    }
}

/// What the node's pools have of the volume.
struct Survey {
    /// The first is that of the volume's own pool.
    traces: Vec<Trace>,
    /// A pool of this node that could not be searched, and why.
    unavailable: Option<(String, Error)>,
}

/// Searches and reports the result. After an error, the caller must try again.
pub(super) async fn run(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<()> {
    let survey = survey(node, state, volume).await;
    let outcome = survey.as_ref().map_err(Clone::clone).and_then(|survey| choose(volume, survey));
    let traces = survey.map(|survey| survey.traces);
    let result = SearchResult { found: outcome.clone().ok().flatten(), error: outcome.err() };
    if let Some(found) = &result.found {
        end_mirror(node, volume, &found.pool).await?;
        let chosen = traces.iter().flatten().find(|trace| trace.pool == found.pool);
        complete_incoming(node, state, volume, chosen).await?;
    }
    if volume.status.search_result.as_ref() != Some(&result) {
        let mut txn = report::section(state, key, RESULT, &result)?.freeing();
        for section in [REQUESTED_AT, "location"] {
            txn.preconditions.push(report::unchanged(state, &key::section(key.as_str(), section)));
        }
        let is_spare = |trace: &&Trace| {
            trace.format.is_some() && result.found.iter().any(|found| found.pool != trace.pool)
        };
        for spare in traces.iter().flatten().filter(is_spare) {
            let (name, uid, pool) = (volume.name(), volume.meta.uid, &spare.pool);
            let text = format!(
                "pool \"{pool}\" has another copy of volume \"{name}\" ({uid}); keep it until you \
                 know that it has no newer data"
            );
            report::add_event(&mut txn, node, volume, Level::Warning, "volume.second_copy", text)?;
        }
        node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
    }
    result.error.map_or(Ok(()), Err)
}

/// The copy that a move has filled must stay current when the move's source pool is gone.
async fn complete_incoming(
    node: &Node,
    state: &Snapshot,
    volume: &Object<Volume>,
    chosen: Option<&Trace>,
) -> Result<()> {
    let Some(Trace { pool, record: Some(record), .. }) = chosen else { return Ok(()) };
    if record.content != Content::Incoming {
        return Ok(());
    }
    let pool = node.pool(state, pool.as_str()).await?;
    let record = Record { content: Content::Complete, ..record.clone() };
    volume_record::write_in(node, pool.as_ref(), volume.meta.uid, record).await
}

/// Fails only for the pool that the state names, because a node need not have the others.
async fn survey(node: &Node, state: &Snapshot, volume: &Object<Volume>) -> Result<Survey> {
    let own = trace(node, state, volume, volume.spec.pool.clone()).await?;
    // Data that leaves a pool is deleted or recorded, unless an older version was moving it.
    if own.format.is_some() && own.record.is_none() && volume.status.moving.is_none() {
        return Ok(Survey { traces: vec![own], unavailable: None });
    }
    let mut survey = Survey { traces: vec![own], unavailable: None };
    let pools = object::list::<PoolKind>(state, None);
    for pool in pools.iter().filter(|pool| pool.name() != volume.spec.pool.as_str()) {
        match trace(node, state, volume, Name::new(pool.name())?).await {
            Ok(trace) => survey.traces.push(trace),
            Err(error) if pool.status.was_opened_on(node.name()) => {
                survey.unavailable = Some((pool.name().to_owned(), error));
            }
            Err(_never_here) => {}
        }
    }
    Ok(survey)
}

async fn trace(
    node: &Node,
    state: &Snapshot,
    volume: &Object<Volume>,
    name: Name,
) -> Result<Trace> {
    let (pool, uid) = (node.pool(state, name.as_str()).await?, volume.meta.uid);
    let required =
        object::expect::<PoolKind>(state, None, name.as_str())?.spec.kind.required_format();
    let formats = [volume.spec.format, DiskFormat::Qcow2, DiskFormat::Raw];
    let mut format = None;
    for candidate in
        formats.into_iter().filter(|each| required.is_none_or(|required| *each == required))
    {
        if format.is_none() && pool.volumes().exists(uid, candidate).await? {
            format = Some(candidate);
        }
    }

    // SAN and replicated volumes cannot be opened until they are found. And a damaged header must
    // not hide a volume, which a backup can still be restored into.
    let mut grown_size = None;
    if let Some(format) = format.filter(|_| required != Some(DiskFormat::Qcow2))
        && node.has_version(version::FOUND_SIZE)
        && let Ok(info) = pool.volumes().inspect(uid, format, None).await
    {
        let known = volume.status.data.as_ref().and_then(|data| data.size).unwrap_or_default();
        grown_size = Some(info.size).filter(|size| *size > known.max(volume.spec.size));
    }

    let record = volume_record::read(pool.as_ref(), uid).await?;
    Ok(Trace { pool: name, format, grown_size, record })
}

/// `None` if the volume has no data in a pool, and its object says so too.
fn choose(volume: &Object<Volume>, survey: &Survey) -> Result<Option<FoundVolume>> {
    let traces = &survey.traces;
    let is_copied = traces.iter().any(|trace| trace.content() == Some(&Content::Obsolete));
    let is_current = |trace: &&Trace| match trace.content() {
        Some(Content::Obsolete) => false,
        Some(Content::Incoming) => is_copied && trace.format.is_some(),
        _ => trace.format.is_some(),
    };
    match traces.iter().filter(is_current).collect::<Vec<&Trace>>()[..] {
        [only] => return Ok(Some(in_pool(volume, only))),
        [first, ..] if first.pool == volume.spec.pool => return Ok(Some(in_pool(volume, first))),
        [first, second, ..] => {
            let (first, second, uid) = (&first.pool, &second.pool, volume.meta.uid);
            let message = format!("pools \"{first}\" and \"{second}\" both contain volume {uid}");
            return Err(Error::unavailable(message).hint("move the older copy aside"));
        }
        [] => {}
    }
    if let Some(found) = traces.iter().find_map(|trace| in_archive(volume, trace)) {
        return Ok(Some(found));
    }
    // Even a volume without data in the state may have been filled and moved since.
    if let Some((pool, error)) = &survey.unavailable {
        let message = format!("its data may be in pool \"{pool}\", which has failed: {error}");
        return Err(Error::unavailable(message).hint("mount the pool; the search is repeated"));
    }
    let status = &volume.status;
    let has_data = status.data.as_ref().is_some_and(|data| data.ready.is_some());
    let is_expected = status.is_archived() || !has_data;
    if is_expected && traces.iter().all(|trace| trace.format.is_none()) {
        return Ok(None);
    }
    Err(Error::unavailable("no pool of its node has its data").hint(
        "mount or re-create the pool that it was moved to; if its VM was migrated, the data is on \
         another node; `novacron backup scan` lists archives and backups",
    ))
}

fn in_pool(volume: &Object<Volume>, trace: &Trace) -> FoundVolume {
    let status = &volume.status;
    let (restore, archive) = match trace.content() {
        Some(Content::Restoring(restore, archive)) => (Some(*restore.clone()), archive.clone()),
        Some(_) => (None, None),
        // An instant restore fills only what nothing has written, so it can always continue.
        None => match status.unfinished_restore().filter(|old| old.mode == RestoreMode::Instant) {
            Some(restore) => (Some(restore.clone()), status.needed_archive().cloned()),
            None => (None, None),
        },
    };
    FoundVolume {
        pool: trace.pool.clone(),
        format: trace.format.unwrap_or(volume.spec.format),
        size: trace.grown_size,
        independent: trace.record.as_ref().is_some_and(|record| record.independent),
        restore,
        archive,
        unconfirmed: trace.record.is_none(),
    }
}

fn in_archive(volume: &Object<Volume>, trace: &Trace) -> Option<FoundVolume> {
    let (Content::Archived(archive) | Content::Restoring(_, Some(archive))) = trace.content()?
    else {
        return None;
    };
    let archive = Some(VolumeArchive { phase: ArchivePhase::Archived, ..archive.clone() });
    let format = trace.record.as_ref()?.format;
    Some(FoundVolume { format, restore: None, archive, ..in_pool(volume, trace) })
}

/// Leaves a running guest with the disk that was found, if the state has an unfinished move.
async fn end_mirror(node: &Node, volume: &Object<Volume>, pool: &Name) -> Result<()> {
    let (status, hypervisor) = (&volume.status, &node.config.hypervisor);
    let Some((moving, attachment)) = status.moving.as_ref().zip(status.attachment.as_ref()) else {
        return Ok(());
    };
    match hypervisor.disk_moves().zip(hypervisor.find(attachment.vm_uid).await?) {
        Some((driver, guest)) if *pool == moving.to => driver.switch(&guest, moving.task).await,
        Some((driver, guest)) => driver.abandon(&guest, moving.task).await,
        None => Ok(()),
    }
}
