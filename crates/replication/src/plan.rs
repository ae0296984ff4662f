//! Chooses the next pass from the standby's status and the source's dirty bitmaps.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::protocol::{Pass, PassDisk, Position, Status};

/// A disk of the source, before its capture.
#[derive(Debug, Clone)]
pub struct DiskState {
    pub name: String,
    pub size: u64,
    pub is_encrypted: bool,
    /// The consistent dirty bitmaps by their pass, each with whether it is known to be empty.
    pub bitmaps: BTreeMap<Uuid, bool>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    /// The source has not changed since this point.
    Unchanged(Uuid),
    /// A pass that makes a point. Its capture creates its bitmaps.
    Begin(Pass),
    /// The rest of the staged pass, which has its bitmaps already.
    Resume(Pass, Position),
}

/// `firmware` is the digest of the source's archive, and `new_id` the ID for a new pass.
pub fn plan(status: &Status, disks: &[DiskState], firmware: Option<&str>, new_id: Uuid) -> Plan {
    if let Some((staged, position)) = &status.staged
        && can_continue(staged, disks)
    {
        if *position < staged.end() {
            return Plan::Resume(staged.clone(), *position);
        }
        let with_base = |disk: &PassDisk| PassDisk { base_size: Some(disk.size), ..disk.clone() };
        let disks = staged.disks.iter().map(with_base).collect();
        return Plan::Begin(Pass { id: new_id, base: Some(staged.id), disks });
    }

    let point = status.point.as_ref();
    if let Some(point) = point {
        let is_unchanged = |disk: &DiskState| {
            disk.bitmaps.get(&point.id) == Some(&true)
                && point.disks.get(&disk.name) == Some(&disk.size)
        };
        let has_same_disks = disks.len() == point.disks.len() && disks.iter().all(is_unchanged);
        if has_same_disks && point.firmware.as_deref() == firmware {
            return Plan::Unchanged(point.id);
        }
    }

    let mut pass = Pass { id: new_id, base: point.map(|point| point.id), disks: Vec::new() };
    for disk in disks {
        let base = point.filter(|point| disk.bitmaps.contains_key(&point.id));
        let base_size = base.and_then(|point| point.disks.get(&disk.name).copied());
        let DiskState { size, is_encrypted, .. } = *disk;
        pass.disks.push(PassDisk { name: disk.name.clone(), size, is_encrypted, base_size });
    }
    Plan::Begin(pass)
}

/// Whether the source has the disks of a staged pass, and knows all their changes since it began.
fn can_continue(staged: &Pass, disks: &[DiskState]) -> bool {
    let is_tracked = |(old, disk): (&PassDisk, &DiskState)| {
        let has_base = staged.base.is_some_and(|base| disk.bitmaps.contains_key(&base));
        old.name == disk.name
            && old.size == disk.size
            && disk.bitmaps.contains_key(&staged.id)
            && (old.is_compared() || has_base)
    };
    staged.disks.len() == disks.len() && staged.disks.iter().zip(disks).all(is_tracked)
}
