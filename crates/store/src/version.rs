//! The version of what members write and say to each other. Each program knows those up to one, and a state has one
//! that is *active*: nothing that came with a later one is written. When it may rise is for others to say.

use crate::state::State;

/// Of states and members that name none.
pub const FIRST: u32 = 1;
/// The newest that this program knows. What each has brought stands in `docs/cluster.md`.
pub const KNOWN: u32 = 3;
/// With which came identity providers, further data keys, and quotas of users and grants.
pub const SHARING: u32 = 3;
/// With which a member that has no copy of the state takes one when it is told to.
pub const RECRUITS: u32 = 3;

/// The record that holds the active one.
pub const ACTIVE: &str = "version/active";

/// What cannot be read is newer than all that is known.
pub fn active(state: &State) -> u32 {
    let record = state.records().get(ACTIVE);
    record.map_or(FIRST, |record| record.value.get().parse().unwrap_or(u32::MAX))
}
