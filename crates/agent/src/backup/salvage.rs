//! Finds and reports the data that a restore with `skip_damaged` replaces with zeros.

use std::ops::Range;

use novacron_backup::Namespace;
use novacron_model::backup::restore::{LOST, LostData, VolumeRestore};
use novacron_model::monitoring::event::Level;
use novacron_model::task::step;
use novacron_model::{Object, Result, Volume};
use novacron_store::{Key, object};
use tracing::info;

use super::{commit, engine_error};
use crate::node::Node;
use crate::report;

/// Whether the volume has the report of this restore.
pub(super) fn is_reported(node: &Node, key: &Key, source: &VolumeRestore) -> Result<bool> {
    Ok(stored_report(node, key, source)?.is_some())
}

/// What the volume lists as lost in this restore.
fn stored_report(node: &Node, key: &Key, source: &VolumeRestore) -> Result<Option<LostData>> {
    let lost = object::section::<LostData>(&node.store.snapshot(), key.as_str(), LOST)?;
    Ok(lost.filter(|lost| lost.request == source.request))
}

/// Adds the UEFI variables and the TPM state to what the restore has lost.
pub(super) async fn report_lost_firmware(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
    source: &VolumeRestore,
) -> Result<()> {
    let known = stored_report(node, key, source)?;
    let mut lost = known.unwrap_or_else(|| LostData::new(source.request, &[]));
    if lost.firmware_state {
        return Ok(());
    }
    lost.firmware_state = true;

    let state = node.store.snapshot();
    let mut txn = report::section(&state, key, LOST, &lost)?;
    let origin = volume.status.describe_source(source);
    let text = format!("the UEFI variables and TPM state in {origin} are damaged, and start empty");
    report::add_event(&mut txn, node, volume, Level::Warning, "volume.data_lost", text)?;
    commit(node, &state, key, txn).await
}

/// Reads the backup's whole disk, records its damaged byte ranges in the volume's status, and
/// returns them, to be restored as zeros. Without `skip_damaged`, it reads nothing and returns no
/// ranges, so that damage fails the restore.
pub(super) async fn find_lost(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
    namespace: &Namespace,
    source: &VolumeRestore,
) -> Result<Vec<Range<u64>>> {
    if !source.skip_damaged {
        return Ok(Vec::new());
    }

    info!(backup = %source.backup, disk = %source.disk, "searching the backup for damaged data");
    node.progress.step(volume.meta.uid, step::VERIFY);
    let disk = namespace.open_disk(&source.id.to_string(), source.disk.as_str()).await;
    let ranges = disk.map_err(engine_error)?.find_damage().await.map_err(engine_error)?;

    // An earlier attempt may have reported already. Its flag for lost firmware state is kept,
    // because this search covers only the disk.
    let known = stored_report(node, key, source)?;
    let firmware_state = known.as_ref().is_some_and(|lost| lost.firmware_state);
    let lost = LostData { firmware_state, ..LostData::new(source.request, &ranges) };
    if known.as_ref() == Some(&lost) {
        return Ok(ranges);
    }

    // The loss is reported first, so that zeros never replace data unnoticed.
    let state = node.store.snapshot();
    let mut txn = report::section(&state, key, LOST, &lost)?;
    if !ranges.is_empty() {
        let name = volume.name();
        let origin = volume.status.describe_source(source);
        let text = format!("volume \"{name}\" has zeros for {} of damage in {origin}", lost.size);
        report::add_event(&mut txn, node, volume, Level::Warning, "volume.data_lost", text)?;
    }
    commit(node, &state, key, txn).await?;
    Ok(ranges)
}
