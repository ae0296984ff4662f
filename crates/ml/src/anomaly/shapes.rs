//! Remembers the shapes that a series has had, and measures how far a new one is from all of them.

use std::collections::VecDeque;

use super::tail::MEMORY;

/// The number of shapes in memory.
const CAPACITY: usize = 128;
/// A shape is remembered this many samples later, so that it does not match its own successors.
const DELAY: usize = 16;

/// Summaries of the recent values, all in the unit of the series.
pub type Shape = [f64; 5];

/// Single precision halves the memory, and is finer than the smallest change that is reported.
type Stored = [f32; 5];

#[derive(Clone, Debug, Default)]
pub struct Shapes {
    known: Vec<Stored>,
    /// For each known shape, the number of the last sample that had it.
    last_seen: Vec<usize>,
    waiting: VecDeque<Stored>,
    count: usize,
    /// A shape that is at most this far from a known one counts as that one.
    radius: f32,
}

fn distance(left: &Stored, right: &Stored) -> f32 {
    left.iter().zip(right).map(|(left, right)| (left - right).abs()).sum::<f32>()
        / left.len() as f32
}

/// The position and the distance of the nearest of `known`.
fn nearest(known: &[Stored], shape: &Stored) -> Option<(usize, f32)> {
    let distances = known.iter().map(|known| distance(known, shape)).enumerate();
    distances.reduce(|best, other| if other.1 < best.1 { other } else { best })
}

impl Shapes {
    /// The distance to the nearest known shape; `None` while none is known.
    pub fn observe(&mut self, shape: Shape) -> Option<f64> {
        let shape = shape.map(|value| value as f32);
        self.count += 1;
        self.waiting.push_back(shape);
        if self.waiting.len() > DELAY
            && let Some(old) = self.waiting.pop_front()
        {
            self.remember(old);
        }

        if let Some(stale) = self.last_seen.iter().position(|seen| self.count - seen > MEMORY) {
            self.forget(stale);
        }

        nearest(&self.known, &shape).map(|(_, distance)| f64::from(distance))
    }

    /// When the memory is full, one of the two closest shapes is dropped, and their distance becomes
    /// the radius: the greedy solution of the k-center problem.
    fn remember(&mut self, shape: Stored) {
        // The radius shrinks slowly, so that the memory follows a series that becomes calmer.
        self.radius *= 0.9995;
        if let Some((index, distance)) = nearest(&self.known, &shape)
            && distance <= self.radius
        {
            self.last_seen[index] = self.count;
            return;
        }

        if self.known.len() == CAPACITY {
            let gaps = (0..CAPACITY).filter_map(|index| {
                let (_, gap) = nearest(&self.known[index + 1..], &self.known[index])?;
                Some((index, gap))
            });
            if let Some((index, gap)) = gaps.min_by(|a, b| a.1.total_cmp(&b.1)) {
                self.forget(index);
                self.radius = gap;
            }
        }

        self.known.push(shape);
        self.last_seen.push(self.count);
    }

    fn forget(&mut self, index: usize) {
        self.known.remove(index);
        self.last_seen.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_is_forgotten_unless_it_comes_again() {
        let distance_after = |calm: usize| {
            let mut shapes = Shapes::default();
            shapes.observe([1.0; 5]);
            for _ in 0..calm {
                shapes.observe([0.0; 5]);
            }
            shapes.observe([1.0; 5])
        };
        assert_eq!([MEMORY / 2, MEMORY + 100].map(distance_after), [Some(0.0), Some(1.0)]);
    }
}
