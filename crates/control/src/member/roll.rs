//! The roll: one record that every change of membership writes, with the highest number that was
//! ever given. As part of each such transaction it keeps numbers from being given twice and two
//! changes from being decided on the same state.

use novacron_model::{Error, Member, Result};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};

use crate::admission::unchanged_record;

const KEY: &str = "members/roll";

/// More numbers than anybody gives between two backups.
const LEAP: u64 = 1000;

#[derive(Debug, Serialize, Deserialize)]
struct Roll {
    /// Also of members that are gone.
    last: u64,
}

/// The number of the next member.
pub(super) fn next(at: &Snapshot) -> Result<u64> {
    Ok(read(at)?.last + 1)
}

/// Whether a member of this number has joined, as far as this state goes: if it is not there, it was removed.
pub fn was_given(at: &Snapshot, number: u64) -> bool {
    read(at).is_ok_and(|roll| roll.last >= number)
}

/// Notes a number as given.
pub(super) fn enter(txn: &mut Txn, at: &Snapshot, number: u64) -> Result<()> {
    write(txn, at, &Roll { last: read(at)?.last.max(number) })
}

/// Leaves room: the members of a cluster that a backup was made of may still run, under numbers given
/// after it.
pub(super) fn leap(txn: &mut Txn, at: &Snapshot) -> Result<()> {
    write(txn, at, &Roll { last: read(at)?.last + LEAP })
}

/// Notes that membership changes.
pub(super) fn touch(txn: &mut Txn, at: &Snapshot) -> Result<()> {
    write(txn, at, &read(at)?)
}

/// The transaction holds only if nobody has joined or gone since this state.
pub(crate) fn unchanged(txn: &mut Txn, at: &Snapshot) {
    unchanged_record(txn, at, KEY);
}

fn read(at: &Snapshot) -> Result<Roll> {
    let wrong = |error: serde_json::Error| Error::internal(format!("record {KEY}: {error}"));
    let noted = at.get(KEY).map(|record| serde_json::from_str(record.value.get()).map_err(wrong));
    noted.unwrap_or_else(|| {
        let there = object::list::<Member>(at, None);
        Ok(Roll { last: there.iter().map(|member| member.spec.number).max().unwrap_or(0) })
    })
}

fn write(txn: &mut Txn, at: &Snapshot, roll: &Roll) -> Result<()> {
    unchanged_record(txn, at, KEY);
    txn.puts.push(Put::json(Key::new(KEY), roll)?);
    Ok(())
}
