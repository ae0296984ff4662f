//! Estimates how rare a value of a signal is, from the signal's largest past peaks.
//!
//! This is the peaks-over-threshold method with a Weibull tail of shape one half, which lies
//! between the tails of normal noise and of bursts. Its scale has a conjugate prior, so that few
//! peaks give a cautious result. Peaks are maxima of blocks, because neighbours are correlated.

use crate::stats::MovingAverage;

/// The length of a block in samples.
pub const BLOCK: usize = 32;
/// The number of peaks above the threshold.
const PEAKS: usize = 10;
/// Peaks are forgotten after this many samples: four weeks at one sample a minute.
pub const MEMORY: usize = 40_320;
/// The prior is worth this many peaks, whose excesses have this sum.
const PRIOR_PEAKS: f64 = 2.0;
const PRIOR_EXCESS: f64 = 0.15;

/// One side of a distribution. The lower side stores negated values.
#[derive(Clone, Debug)]
struct Tail {
    /// Values and block numbers, highest first. Spare peaks replace those that expire.
    peaks: Vec<(f64, u32)>,
    /// The maxima of the current and the previous block. They do not count yet, so that a gradual
    /// change is compared with the time before it.
    pending: [f64; 2],
    threshold: f64,
    scale: f64,
    /// The number of peaks above the threshold, and the sum of their excesses.
    above: f64,
    excess: f64,
}

impl Tail {
    fn new() -> Self {
        Self {
            peaks: Vec::new(),
            pending: [f64::NEG_INFINITY; 2],
            threshold: f64::INFINITY,
            scale: 1.0,
            above: 0.0,
            excess: 0.0,
        }
    }

    /// The excess over the threshold, on a scale on which it is exponentially distributed.
    fn excess_of(&self, value: f64) -> f64 {
        2.0 * ((1.0 + (value - self.threshold) / self.scale).sqrt() - 1.0)
    }

    /// The decimal logarithm of the return period of `value`, given the samples in memory.
    fn rarity(&self, value: f64, samples: usize, resolution: f64) -> f64 {
        if value <= self.threshold + resolution {
            return 0.0;
        }
        let relative = self.excess_of(value) / (self.excess + PRIOR_EXCESS);
        (samples as f64 / self.above).log10()
            + (self.above + PRIOR_PEAKS) * (1.0 + relative).log10()
    }

    fn close_block(&mut self, block: u32, oldest: u32, center: f64, resolution: f64) {
        let peak = self.pending[1];
        self.pending = [f64::NEG_INFINITY, self.pending[0]];
        if peak.is_finite() {
            self.peaks.retain(|(_, block)| *block >= oldest);
            self.peaks
                .insert(self.peaks.partition_point(|(other, _)| *other > peak), (peak, block));
            self.peaks.truncate(PEAKS + 5);
        }

        if self.peaks.len() < 3 {
            return;
        }
        let above = PEAKS.min(self.peaks.len() - 1);
        self.threshold = self.peaks[above].0;
        self.scale = (self.threshold - center).abs().max(resolution);
        self.above = above as f64;
        self.excess = self.peaks[..above].iter().map(|(peak, _)| self.excess_of(*peak)).sum();
    }
}

/// The model of a signal's highest and lowest values.
#[derive(Clone, Debug)]
pub struct Extremes {
    count: usize,
    center: MovingAverage,
    upper: Tail,
    lower: Option<Tail>,
}

impl Extremes {
    pub fn both() -> Self {
        Self { lower: Some(Tail::new()), ..Self::upper() }
    }

    /// For a signal whose low values are never unusual.
    pub fn upper() -> Self {
        Self { count: 0, center: MovingAverage::default(), upper: Tail::new(), lower: None }
    }

    /// Returns the rarity of `value`, and then learns it. The rarity is the decimal logarithm of
    /// its return period in thousandths of the history, or 0 for an ordinary value.
    pub fn observe(&mut self, value: f64, resolution: f64) -> f64 {
        let samples = self.count.min(MEMORY);
        self.count += 1;

        // Clipping keeps an outlier from moving the center.
        let ceiling = self.upper.threshold;
        let floor = self.lower.as_ref().map_or(f64::NEG_INFINITY, |tail| -tail.threshold);
        let clipped = if floor < ceiling { value.clamp(floor, ceiling) } else { value };
        self.center.add(clipped, MEMORY as u32 / 4);

        let mut rarity = 0.0_f64;
        for (tail, sign) in [(Some(&mut self.upper), 1.0), (self.lower.as_mut(), -1.0)] {
            let Some(tail) = tail else { continue };
            rarity = rarity.max(tail.rarity(sign * value, samples, resolution));
            tail.pending[0] = tail.pending[0].max(sign * value);
            if self.count.is_multiple_of(BLOCK) {
                let block = (self.count / BLOCK) as u32;
                let oldest = block.saturating_sub((MEMORY / BLOCK) as u32);
                tail.close_block(block, oldest, sign * self.center.value, resolution);
            }
        }

        // The longer a series has been normal, the less likely a fault is at any one sample.
        let history = 1.0 + self.count.min(MEMORY) as f64 / 1000.0;
        (rarity - history.log10()).max(0.0)
    }
}
