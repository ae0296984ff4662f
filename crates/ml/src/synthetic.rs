//! Seeded generators of load series, for tests and benchmarks.

use std::f64::consts::TAU;

use crate::{DAY, Sample};

/// A deterministic random number generator (splitmix64).
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Uniform between `low` and `high`.
    pub fn between(&mut self, low: f64, high: f64) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        low + (high - low) * ((bits ^ (bits >> 31)) >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Uniform from 0 to `count - 1`.
    pub fn index(&mut self, count: usize) -> usize {
        self.between(0.0, count as f64) as usize
    }

    pub fn chance(&mut self, probability: f64) -> bool {
        self.between(0.0, 1.0) < probability
    }

    /// Standard normal.
    pub fn normal(&mut self) -> f64 {
        (-2.0 * self.between(1e-300, 1.0).ln()).sqrt() * self.between(0.0, TAU).cos()
    }
}

/// A load around 1. All amplitudes are relative to that level.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    pub daily: f64,
    /// The share by which the load falls on two days of the week.
    pub weekend: f64,
    /// The standard deviation of independent noise.
    pub noise: f64,
    /// The standard deviation of a deviation that lasts for about a hundred samples.
    pub drift: f64,
    /// The probability that a burst begins at a sample.
    pub bursts: f64,
}

impl Load {
    /// A load in which each component is absent or has a random size.
    pub fn random(random: &mut Random) -> Self {
        let mut maybe = |chance: f64, high: f64| {
            if random.chance(chance) { random.between(0.0, high) } else { 0.0 }
        };
        Self {
            daily: maybe(0.6, 0.9),
            weekend: maybe(0.3, 0.5),
            noise: 0.01 + maybe(0.8, 0.25),
            drift: maybe(0.6, 0.2),
            bursts: maybe(0.3, 0.02),
        }
    }

    /// `count` samples from time 0, `step` milliseconds apart.
    pub fn generate(&self, random: &mut Random, step: i64, count: usize) -> Vec<Sample> {
        let phase = random.between(0.0, TAU);
        let overtone = random.between(0.0, 0.5);
        let mut drift = 0.0;
        let mut burst = 0.0;

        let sample = |index: usize| {
            let time = index as i64 * step;
            let angle = TAU * time as f64 / DAY as f64 + phase;
            let wave = (angle.sin() + overtone * (2.0 * angle).sin()) / (1.0 + overtone);
            let week = if time / DAY % 7 >= 5 { 1.0 - self.weekend } else { 1.0 };

            drift = 0.99 * drift + 0.141 * self.drift * random.normal();
            burst *= 0.6;
            if random.chance(self.bursts) {
                burst += (0.6 * random.normal()).exp();
            }

            let noise = (drift + self.noise * random.normal()).exp();
            Sample::new(time, (1.0 + self.daily * wave) * week * noise + burst)
        };
        (0..count).map(sample).collect()
    }
}
