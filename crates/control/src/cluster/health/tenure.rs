//! The tenure record, which tells a leader how long the leases of its predecessors may be valid.
//!
//! A leader grants only the length that its own tenure states. It starts a new tenure when the HA
//! timeout changes, and again once the longer leases from before have run out.

use novacron_model::cluster::lease::UNSTATED_LENGTH;
use novacron_model::{Result, Seconds, Time};
use novacron_store::{Key, Put, Snapshot, Txn};
use serde::{Deserialize, Serialize};

use crate::admission::require_unchanged_record;
use crate::cluster::settings;

/// Each leader writes this record before it grants a lease or changes a node's health.
pub(super) const KEY: &str = "leader/tenure";

#[derive(Serialize, Deserialize)]
struct Tenure {
    leader: String,
    since: Time,
    /// Absent while both lengths are those of cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leases: Option<LeaseLengths>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaseLengths {
    /// The length of the leases that are granted in this tenure.
    pub granted: Seconds,
    /// The length of the longest lease that may have been valid at its start; at least `granted`.
    pub longest: Seconds,
}

impl LeaseLengths {
    const UNSTATED: Self = Self { granted: UNSTATED_LENGTH, longest: UNSTATED_LENGTH };

    pub fn read(state: &Snapshot) -> Result<Self> {
        let tenure = state.read::<Tenure>(KEY)?;
        Ok(tenure.and_then(|tenure| tenure.leases).unwrap_or(Self::UNSTATED))
    }
}

/// Starts a tenure. The leader must commit this itself; it must never be forwarded.
///
/// `has_waited` says that the stored tenure is the caller's, and has outlasted all earlier leases.
pub fn start_tenure(state: &Snapshot, leader: &str, now: Time, has_waited: bool) -> Result<Txn> {
    let previous = LeaseLengths::read(state)?;
    let inherited = if has_waited { previous.granted } else { previous.longest };
    let granted = settings::read(state).ha_timeout_seconds;
    let lengths = LeaseLengths { granted, longest: inherited.max(granted) };

    let leases = Some(lengths).filter(|lengths| *lengths != LeaseLengths::UNSTATED);
    let tenure = Tenure { leader: leader.to_owned(), since: now, leases };

    // Without a tenure no lease is granted, so it is allowed on a full disk.
    let mut txn = Txn::new().allow_when_store_full();
    require_unchanged_record(&mut txn, state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), &tenure)?);
    Ok(txn)
}
