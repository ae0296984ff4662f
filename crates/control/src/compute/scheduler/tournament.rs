//! A tournament tree: updates one score at a time, and yields the entries from best to worst.
//!
//! ```text
//!            7            each inner node holds the maximum of its two children;
//!        7       5        leaves are the entries, and may have no score
//!      3   7   5   -
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Debug, Default)]
pub(super) struct Tournament {
    /// The root is at index 1; the children of `n` are `2n` and `2n + 1`. Scores are stored plus
    /// one, so that zero means none.
    tree: Vec<u32>,
}

impl Tournament {
    pub fn new(points: impl ExactSizeIterator<Item = Option<u32>>) -> Self {
        let leaves = points.len().next_power_of_two();
        let mut tree = vec![0; 2 * leaves];
        for (leaf, points) in tree[leaves..].iter_mut().zip(points) {
            *leaf = encode_score(points);
        }

        for node in (1..leaves).rev() {
            tree[node] = tree[2 * node].max(tree[2 * node + 1]);
        }
        Self { tree }
    }

    fn leaves(&self) -> usize {
        self.tree.len() / 2
    }

    /// Replaces an entry's score, and updates its ancestors until one of them keeps its value.
    pub fn set(&mut self, entry: usize, points: Option<u32>) {
        let mut node = self.leaves() + entry;
        let mut max = encode_score(points);
        while self.tree[node] != max {
            self.tree[node] = max;
            if node == 1 {
                break;
            }
            max = max.max(self.tree[sibling(node)]);
            node /= 2;
        }
    }

    /// The entries from highest to lowest score; ties go to the lower index.
    pub fn ranked(&self) -> impl Iterator<Item = usize> {
        let subtree = |node: usize| {
            let first_leaf = node << (self.leaves().ilog2() - node.ilog2());
            (self.tree[node], Reverse(first_leaf), node)
        };
        let mut unvisited = BinaryHeap::with_capacity(self.leaves().ilog2() as usize + 1);
        unvisited.push(subtree(1));

        std::iter::from_fn(move || {
            let (best, _, mut node) = unvisited.pop().filter(|(points, ..)| *points > 0)?;
            // Descend to the leftmost leaf with that score, and keep the other branches for later.
            while node < self.leaves() {
                let is_in_right_child = self.tree[2 * node] != best;
                node = 2 * node + usize::from(is_in_right_child);
                unvisited.push(subtree(sibling(node)));
            }
            Some(node - self.leaves())
        })
    }
}

fn sibling(node: usize) -> usize {
    node ^ 1
}

fn encode_score(points: Option<u32>) -> u32 {
    points.map_or(0, |points| points + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_are_ranked_in_sorted_order(
            mut points in proptest::collection::vec(proptest::option::of(0_u32..6), 1..40),
            changes in proptest::collection::vec((0_usize..40, proptest::option::of(0_u32..6)), 0..40),
        ) {
            let mut tournament = Tournament::new(points.clone().into_iter());
            for (entry, change) in changes {
                if let Some(slot) = points.get_mut(entry) {
                    *slot = change;
                    tournament.set(entry, change);
                }
            }
            let mut sorted: Vec<usize> = (0..points.len()).filter(|n| points[*n].is_some()).collect();
            sorted.sort_by_key(|n| Reverse(points[*n]));
            prop_assert_eq!(tournament.ranked().collect::<Vec<_>>(), sorted);
        }
    }
}
