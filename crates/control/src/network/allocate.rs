//! Chooses free addresses and numbers. An index row marks each as taken, and a precondition on that
//! row makes concurrent requests choose different ones.

use novacron_store::Snapshot;
use uuid::Uuid;

use crate::index::Row;

/// Every number below `count`, in an order that depends on the uid. Concurrent requests then rarely
/// choose the same candidate.
pub(super) fn candidates(uid: Uuid, count: u32) -> impl Iterator<Item = u32> {
    let hash = uid.as_u64_pair().1.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let size = u64::from(count).next_power_of_two();
    let start = (hash >> 40) % size;

    // An odd stride visits every number below a power of two once.
    let stride = ((hash >> 16) % size) | 1;
    let all = (0..size).filter_map(move |step| u32::try_from((start + step * stride) % size).ok());
    all.filter(move |number| *number < count)
}

pub(super) fn is_free(state: &Snapshot, row: &Row) -> bool {
    state.index_keys(&row.0, &row.1, "").next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_candidate_is_offered_once() {
        for (seed, count) in [(1, 0), (2, 1), (3, 5), (4, 253), (5, 256)] {
            let mut offered: Vec<u32> = candidates(Uuid::from_u128(seed), count).collect();
            offered.sort_unstable();
            assert_eq!(offered, (0..count).collect::<Vec<_>>());
        }
    }
}
