//! Quantiles and fractions of classic histograms: series with cumulative counts by the label `le`.

use promql_parser::parser::Expr;

use super::evaluator::Evaluator;
use super::functions::check_label_name;
use super::grid::{Column, Grid, group_by, is_present};
use super::statistics;
use super::syntax::string_literal;
use crate::{Error, Result};

const UPPER_BOUND: &str = "le";
/// Counts that differ by less than this fraction differ only by rounding.
const TOLERANCE: f64 = 1e-12;

#[derive(Clone, Copy)]
struct Bucket {
    upper: f64,
    count: f64,
}

impl Evaluator<'_> {
    pub fn histogram_function(
        &self,
        name: &str,
        arguments: &[&Expr],
        grid: Grid,
    ) -> Result<Vec<Column>> {
        if name == "histogram_quantiles" {
            return self.quantiles(arguments, grid);
        }

        let first = self.scalar(arguments[0], grid)?;
        if name == "histogram_quantile" {
            let input = self.evaluate(arguments[1], grid)?;
            return self
                .per_histogram(&input, grid, |step, buckets| quantile(first[step], buckets));
        }

        let upper = self.scalar(arguments[1], grid)?;
        let input = self.evaluate(arguments[2], grid)?;
        self.per_histogram(&input, grid, |step, buckets| {
            fraction(first[step], upper[step], buckets)
        })
    }

    /// Evaluates `histogram_quantiles()`: several quantiles, distinguished by a label.
    fn quantiles(&self, arguments: &[&Expr], grid: Grid) -> Result<Vec<Column>> {
        let label = string_literal(arguments[1]).unwrap_or_default();
        check_label_name(label)?;
        let input = self.evaluate(arguments[0], grid)?;
        if input.iter().any(|column| !column.labels.get(label).is_empty()) {
            return Err(Error::Evaluation(format!("the histogram already has a label {label:?}")));
        }

        let mut all = Vec::new();
        for argument in &arguments[2..] {
            let wanted = self.scalar(argument, grid)?;
            let Some(first) = wanted.first() else { continue };
            if wanted.iter().any(|other| other.to_bits() != first.to_bits()) {
                return Err(Error::Unsupported(
                    "a varying quantile in histogram_quantiles()".into(),
                ));
            }

            for column in
                self.per_histogram(&input, grid, |_, buckets| quantile(*first, buckets))?
            {
                let labels = column.labels.with(label, &format!("{first:?}"));
                all.push(Column { labels, ..column });
            }
        }
        Ok(all)
    }

    /// Calls `function` with the buckets of each histogram at each step, sorted by upper bound.
    fn per_histogram(
        &self,
        input: &[Column],
        grid: Grid,
        function: impl Fn(usize, &mut [Bucket]) -> f64,
    ) -> Result<Vec<Column>> {
        let bounded = input.iter().filter_map(|column| {
            Some((column.labels.get(UPPER_BOUND).parse::<f64>().ok()?, column))
        });
        let histograms =
            group_by(bounded, |(_, column)| column.labels.filter(|name| name != UPPER_BOUND));

        let mut columns = Vec::new();
        let mut buckets = Vec::<Bucket>::new();
        for (labels, mut series) in histograms {
            series.sort_by(|left, right| statistics::compare(left.0, right.0));
            let mut column = self.empty_column(labels, true, grid)?;
            for (step, value) in column.values.iter_mut().enumerate() {
                buckets.clear();
                let all = series
                    .iter()
                    .map(|(upper, column)| Bucket { upper: *upper, count: column.values[step] });
                for bucket in all.filter(|bucket| is_present(bucket.count)) {
                    match buckets.last_mut() {
                        // Different labels, such as `1` and `1.0`, can name the same bound.
                        Some(last) if statistics::compare(last.upper, bucket.upper).is_eq() => {
                            last.count += bucket.count;
                        }
                        _ => buckets.push(bucket),
                    }
                }

                if !buckets.is_empty() {
                    *value = function(step, &mut buckets);
                }
            }
            columns.push(column);
        }
        Ok(columns)
    }
}

/// The number of observations, if there are any and the last bucket has no upper bound.
fn total(buckets: &[Bucket]) -> Option<f64> {
    let last = buckets.last().filter(|last| last.upper.is_infinite() && last.upper > 0.0);
    last.map(|last| last.count).filter(|count| *count != 0.0)
}

/// Estimates a quantile by linear interpolation within the bucket that holds its rank.
fn quantile(quantile: f64, buckets: &mut [Bucket]) -> f64 {
    if let Some(result) = statistics::out_of_range(quantile) {
        return result;
    }

    // The search for the rank needs cumulative counts that never decrease.
    let mut previous = buckets[0].count;
    for bucket in &mut buckets[1..] {
        let is_noise =
            (bucket.count - previous).abs() < TOLERANCE * (bucket.count + previous).abs();
        if bucket.count < previous || is_noise {
            bucket.count = previous;
        }
        previous = bucket.count;
    }

    let (Some(total), [finite @ .., _]) = (total(buckets), &*buckets) else { return f64::NAN };
    let rank = quantile * total;
    let Some(index) = finite.iter().position(|bucket| bucket.count >= rank) else {
        return finite.last().map_or(f64::NAN, |highest| highest.upper);
    };

    let bucket = finite[index];
    let below = match finite[..index].last() {
        Some(below) => *below,
        None if bucket.upper <= 0.0 => return bucket.upper,
        None => Bucket { upper: 0.0, count: 0.0 },
    };
    below.upper
        + (bucket.upper - below.upper) * ((rank - below.count) / (bucket.count - below.count))
}

fn fraction(lower: f64, upper: f64, buckets: &[Bucket]) -> f64 {
    match total(buckets) {
        Some(_) if lower >= upper => 0.0,
        Some(total) if lower < upper => {
            (rank(upper, buckets).min(total) - rank(lower, buckets).min(total)) / total
        }
        _ => f64::NAN,
    }
}

/// The estimated number of observations up to `value`.
fn rank(value: f64, buckets: &[Bucket]) -> f64 {
    let lowest = if buckets[0].upper > 0.0 { 0.0 } else { f64::NEG_INFINITY };
    let mut below = Bucket { upper: lowest, count: 0.0 };
    for bucket in buckets {
        if value <= below.upper {
            break;
        }
        if value < bucket.upper && below.upper.is_finite() {
            let share = (value - below.upper) / (bucket.upper - below.upper);
            return below.count + (bucket.count - below.count) * share;
        }
        below = *bucket;
    }
    below.count
}
