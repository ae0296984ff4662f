//! The membership record, which holds the highest member number ever assigned. Every
//! membership change writes it, so no number is assigned twice and no two changes are based on the
//! same state.

use novacron_model::{Error, Member, Result};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};

use crate::admission::require_unchanged_record;

const KEY: &str = "members/roll";

/// More member numbers than a cluster assigns between two backups.
const LEAP: u64 = 1000;

#[derive(Debug, Serialize, Deserialize)]
struct MemberNumbers {
    /// The highest number assigned, including removed members.
    last: u64,
}

/// The number of the next member.
pub(super) fn next(at: &Snapshot) -> Result<u64> {
    Ok(read(at)?.last + 1)
}

/// Whether this member number has been assigned in this state. If so and the member does not exist,
/// it was removed.
pub fn was_given(at: &Snapshot, number: u64) -> bool {
    read(at).is_ok_and(|roll| roll.last >= number)
}

/// Records a number as assigned.
pub(super) fn enter(txn: &mut Txn, at: &Snapshot, number: u64) -> Result<()> {
    write(txn, at, &MemberNumbers { last: read(at)?.last.max(number) })
}

/// Skips a range of numbers: members of the backed-up cluster may still be running with numbers
/// assigned after the backup.
pub(super) fn leap(txn: &mut Txn, at: &Snapshot) -> Result<()> {
    write(txn, at, &MemberNumbers { last: read(at)?.last + LEAP })
}

/// Rewrites the record, to serialize this membership change with others.
pub(super) fn touch(txn: &mut Txn, at: &Snapshot) -> Result<()> {
    write(txn, at, &read(at)?)
}

/// Adds the precondition that the membership is unchanged.
pub(crate) fn unchanged(txn: &mut Txn, at: &Snapshot) {
    require_unchanged_record(txn, at, KEY);
}

fn read(at: &Snapshot) -> Result<MemberNumbers> {
    let wrong = |error: serde_json::Error| Error::internal(format!("record {KEY}: {error}"));
    let noted = at.get(KEY).map(|record| serde_json::from_str(record.value.get()).map_err(wrong));
    noted.unwrap_or_else(|| {
        let there = object::list::<Member>(at, None);
        Ok(MemberNumbers { last: there.iter().map(|member| member.spec.number).max().unwrap_or(0) })
    })
}

fn write(txn: &mut Txn, at: &Snapshot, roll: &MemberNumbers) -> Result<()> {
    require_unchanged_record(txn, at, KEY);
    txn.puts.push(Put::json(Key::new(KEY), roll)?);
    Ok(())
}
