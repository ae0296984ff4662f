//! Learns a linear correction of a formula from its past predictions and the results.
//!
//! The baseline is the uncorrected formula. Errors are relative, so that short and long cases
//! count alike.

use crate::stats;

/// The number of cases that a fit needs, and the number of most recent ones that it uses.
const FIT_MIN: usize = 3;
const FIT_MAX: usize = 40;
/// The number of cases that fitting and scoring need together.
pub const CASES_MIN: usize = FIT_MIN + 2;
/// The limits of the factor.
const FACTORS: std::ops::RangeInclusive<f64> = 0.1..=10.0;

/// A prediction of the formula, and the positive result.
pub type Case = (f64, f64);

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Correction {
    pub offset: f64,
    pub factor: f64,
    /// The largest prediction that was fitted. The factor does not apply to the part beyond it.
    pub up_to: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Learned {
    pub correction: Correction,
    /// Median relative errors. Each case is predicted by a fit on the cases before it.
    pub error: f64,
    pub baseline_error: f64,
}

const IDENTITY: Correction = Correction { offset: 0.0, factor: 1.0, up_to: 0.0 };

impl Correction {
    fn error(self, (formula, result): Case) -> f64 {
        let corrected = self.offset + formula + (self.factor - 1.0) * formula.min(self.up_to);
        (corrected - result).abs() / result
    }
}

/// Learns from `cases`, oldest first. `None` if there are fewer than [`CASES_MIN`] usable ones.
pub fn learn(cases: &[Case]) -> Option<Learned> {
    let usable = |case: &Case| case.0 > 0.0 && case.1 > 0.0 && (case.0 + case.1).is_finite();
    let cases: Vec<Case> = cases.iter().copied().filter(usable).collect();
    if cases.len() < CASES_MIN {
        return None;
    }

    let before = |index: usize| &cases[index.saturating_sub(FIT_MAX)..index];
    let scored = FIT_MIN.max(cases.len().saturating_sub(FIT_MAX))..cases.len();
    let (mut errors, mut baseline_errors): (Vec<f64>, Vec<f64>) =
        scored.map(|i| (fit(before(i)).error(cases[i]), IDENTITY.error(cases[i]))).unzip();

    Some(Learned {
        correction: fit(before(cases.len())),
        error: stats::median(&mut errors),
        baseline_error: stats::median(&mut baseline_errors),
    })
}

/// The line with the least absolute relative error, among those through one or two cases.
fn fit(cases: &[Case]) -> Correction {
    let up_to = cases.iter().map(|case| case.0).fold(0.0, f64::max);
    let mut lines = vec![IDENTITY];
    for (index, (formula, result)) in cases.iter().enumerate() {
        let slopes = cases[..index].iter().map(|other| (result - other.1) / (formula - other.0));
        for factor in
            slopes.chain([1.0, result / formula]).filter(|factor| FACTORS.contains(factor))
        {
            let offset = result - factor * formula;
            lines.extend((offset > -1e-6).then_some(Correction {
                offset: offset.max(0.0),
                factor,
                up_to,
            }));
        }
    }

    let cost = |line: &Correction| cases.iter().map(|case| line.error(*case)).sum::<f64>();
    let costs = lines.into_iter().map(|line| (cost(&line), line));
    costs.min_by(|a, b| a.0.total_cmp(&b.0)).map_or(IDENTITY, |(_, line)| line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overhead_and_a_factor_are_learned_despite_an_outlier() {
        let formulas = [100.0, 9000.0, 300.0, 2000.0, 150.0, 40_000.0, 700.0, 120.0];
        let mut cases = formulas.map(|formula| (formula, 200.0 + 1.5 * formula));
        cases[4].1 = 60_000.0;
        let learned = learn(&cases).unwrap();
        let Correction { offset, factor, .. } = learned.correction;
        assert!((offset - 200.0).abs() < 1.0 && (factor - 1.5).abs() < 0.01, "{learned:?}");
        assert!(learned.error < 0.05 && learned.baseline_error > 0.3, "{learned:?}");
        assert_eq!(learn(&cases[..4]), None);
    }

    #[test]
    fn similar_short_cases_do_not_scale_long_ones() {
        let cases = [(100.0, 210.0), (102.0, 190.0), (98.0, 205.0), (101.0, 230.0), (99.0, 195.0)];
        let correction = learn(&cases).unwrap().correction;
        assert!(correction.error((100.0, 205.0)) < 0.05, "{correction:?}");
        assert!(correction.error((60_000.0, 60_000.0)) < 0.01, "{correction:?}");
    }
}
