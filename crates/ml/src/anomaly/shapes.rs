//! Remembers the shapes that a series has had, and measures how far a new one is from all of them.

use std::collections::VecDeque;

/// The number of shapes in memory.
const CAPACITY: usize = 128;
/// A shape is remembered this many samples later, so that it does not match its own successors.
const DELAY: usize = 16;

/// Summaries of the recent values, all in the unit of the series.
type Shape = [f64; 5];

#[derive(Clone, Debug, Default)]
pub struct Shapes {
    known: Vec<Shape>,
    waiting: VecDeque<Shape>,
    /// A shape that is at most this far from a known one is not remembered.
    radius: f64,
}

fn distance(left: &Shape, right: &Shape) -> f64 {
    left.iter().zip(right).map(|(left, right)| (left - right).abs()).sum::<f64>()
        / left.len() as f64
}

fn nearest(known: &[Shape], shape: &Shape) -> f64 {
    known.iter().map(|known| distance(known, shape)).fold(f64::INFINITY, f64::min)
}

impl Shapes {
    /// The distance to the nearest known shape; `None` while none is known.
    pub fn observe(&mut self, shape: Shape) -> Option<f64> {
        self.waiting.push_back(shape);
        if self.waiting.len() > DELAY
            && let Some(old) = self.waiting.pop_front()
        {
            self.remember(old);
        }
        Some(nearest(&self.known, &shape)).filter(|distance| distance.is_finite())
    }

    /// When the memory is full, one of the two closest shapes is dropped, and their distance becomes
    /// the radius: the greedy solution of the k-center problem.
    fn remember(&mut self, shape: Shape) {
        // The radius shrinks slowly, so that the memory follows a series that becomes calmer.
        self.radius *= 0.9995;
        if nearest(&self.known, &shape) <= self.radius {
            return;
        }
        if self.known.len() == CAPACITY {
            let gaps = (0..CAPACITY).map(|i| (i, nearest(&self.known[i + 1..], &self.known[i])));
            if let Some((index, gap)) = gaps.min_by(|a, b| a.1.total_cmp(&b.1)) {
                self.known.remove(index);
                self.radius = gap;
            }
        }
        self.known.push(shape);
    }
}
