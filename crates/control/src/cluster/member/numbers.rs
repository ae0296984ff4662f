//! The membership record, which holds the highest member number ever assigned. Every
//! membership change writes it, so no number is assigned twice and no two changes are based on the
//! same state.

use novacron_model::{Error, Member, Result, key};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};

use crate::admission::require_unchanged_record;

const KEY: &str = "members/roll";

/// More member numbers than a cluster assigns between two backups.
const SKIP_AFTER_RESTORE: u64 = 1000;

#[derive(Debug, Serialize, Deserialize)]
struct MemberNumbers {
    /// The highest number assigned, including removed members.
    last: u64,
}

/// The number of the next member.
pub(super) fn next(state: &Snapshot) -> Result<u64> {
    Ok(read(state)?.last + 1)
}

/// The number of a node's member. Each lease renewal needs it, so nothing else is decoded.
pub fn member_number(state: &Snapshot, node: &str) -> Result<Option<u64>> {
    #[derive(Deserialize)]
    struct NumberOnly {
        spec: SpecNumber,
    }

    #[derive(Deserialize)]
    struct SpecNumber {
        number: u64,
    }

    let member = state.read::<NumberOnly>(&key::object::<Member>(None, node))?;
    Ok(member.map(|member| member.spec.number))
}

/// Whether this member number has been assigned in this state. If so and the member does not exist,
/// it was removed.
pub fn was_assigned(state: &Snapshot, number: u64) -> bool {
    read(state).is_ok_and(|numbers| numbers.last >= number)
}

/// Records a number as assigned.
pub(super) fn mark_assigned(txn: &mut Txn, state: &Snapshot, number: u64) -> Result<()> {
    write(txn, state, &MemberNumbers { last: read(state)?.last.max(number) })
}

/// Skips a range of numbers: members of the backed-up cluster may still be running with numbers
/// assigned after the backup.
pub(super) fn skip_ahead(txn: &mut Txn, state: &Snapshot) -> Result<()> {
    write(txn, state, &MemberNumbers { last: read(state)?.last + SKIP_AFTER_RESTORE })
}

/// Rewrites the record, to serialize this membership change with others.
pub(crate) fn touch(txn: &mut Txn, state: &Snapshot) -> Result<()> {
    write(txn, state, &read(state)?)
}

/// Adds the precondition that the membership is unchanged.
pub(crate) fn require_unchanged_membership(txn: &mut Txn, state: &Snapshot) {
    require_unchanged_record(txn, state, KEY);
}

fn read(state: &Snapshot) -> Result<MemberNumbers> {
    if let Some(record) = state.get(KEY) {
        return serde_json::from_str(record.value.get())
            .map_err(|error| Error::internal(format!("record {KEY}: {error}")));
    }

    let members = object::try_list::<Member>(state, None)?;
    let last = members.iter().map(|member| member.spec.number).max().unwrap_or(0);
    Ok(MemberNumbers { last })
}

fn write(txn: &mut Txn, state: &Snapshot, numbers: &MemberNumbers) -> Result<()> {
    require_unchanged_record(txn, state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), numbers)?);
    Ok(())
}
