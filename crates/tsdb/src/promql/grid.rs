//! Evaluation times, and the columns of values that expressions have at them.

use std::collections::HashMap;
use std::time::{Duration, UNIX_EPOCH};

use promql_parser::parser::{AtModifier, Offset, SubqueryExpr};

use crate::{Error, Labels, Result, STALE, is_stale};

/// The largest time or duration: 10,000 years. Sums of a few hundred of them cannot overflow.
const MILLIS_MAX: i64 = 10_000 * 365 * crate::store::DAY;
/// The step of a subquery that names none.
const DEFAULT_SUBQUERY_STEP: i64 = 60_000;
const DEFAULT_LOOKBACK: i64 = 300_000;

/// In a column, the value at a step at which the series has no sample.
pub const ABSENT: f64 = STALE;

#[inline]
pub fn is_present(value: f64) -> bool {
    !is_stale(value)
}

/// Evenly spaced evaluation times.
#[derive(Debug, Clone, Copy)]
pub struct Grid {
    pub start: i64,
    pub step: i64,
    pub steps: usize,
    /// The start and end of the whole query, also within a subquery.
    pub query: (i64, i64),
    /// How far back an instant selector looks for a sample.
    pub lookback: i64,
}

impl Grid {
    pub fn new(start: i64, end: i64, step: i64) -> Result<Self> {
        if !(-MILLIS_MAX <= start && start <= end && end <= MILLIS_MAX && step > 0) {
            return Err(Error::Invalid("the start, end or step is out of range".to_owned()));
        }
        let steps = usize::try_from((end - start) / step + 1).unwrap_or(usize::MAX);
        Ok(Self { start, step, steps, query: (start, end), lookback: DEFAULT_LOOKBACK })
    }

    pub fn with_lookback(self, lookback: i64) -> Result<Self> {
        if !(1..=MILLIS_MAX).contains(&lookback) {
            return Err(Error::Invalid("the lookback is out of range".to_owned()));
        }
        Ok(Self { lookback, ..self })
    }

    pub fn last(self) -> i64 {
        self.start + (i64::try_from(self.steps).unwrap_or(0) - 1) * self.step
    }

    pub fn times(self) -> impl Iterator<Item = i64> {
        (0..).take(self.steps).map(move |index: i64| self.start + index * self.step)
    }

    /// The times at which the inner expression of a subquery is evaluated: multiples of its step.
    pub fn of_subquery(self, subquery: &SubqueryExpr) -> Result<Self> {
        let shift = Shift::new(subquery.at.as_ref(), subquery.offset.as_ref(), self)?;
        let step = subquery.step.map_or(Ok(DEFAULT_SUBQUERY_STEP), millis)?;
        if step == 0 {
            return Err(Error::Invalid("the step of a subquery must be at least 1ms".to_owned()));
        }

        let first = (shift.apply(self.start) - millis(subquery.range)?).div_euclid(step) + 1;
        let last = shift.apply(self.last()).div_euclid(step);
        let steps = usize::try_from(last - first + 1).unwrap_or(0);
        Ok(Self { start: first * step, step, steps, ..self })
    }
}

/// The `@` and `offset` modifiers of a selector or subquery.
#[derive(Debug, Clone, Copy)]
pub struct Shift {
    fixed: Option<i64>,
    offset: i64,
}

impl Shift {
    pub fn new(at: Option<&AtModifier>, offset: Option<&Offset>, grid: Grid) -> Result<Self> {
        let fixed = match at {
            None => None,
            Some(AtModifier::Start) => Some(grid.query.0),
            Some(AtModifier::End) => Some(grid.query.1),
            Some(AtModifier::At(time)) => Some(match time.duration_since(UNIX_EPOCH) {
                Ok(since) => millis(since)?,
                Err(before) => -millis(before.duration())?,
            }),
        };
        let offset = match offset {
            None => 0,
            Some(Offset::Pos(duration)) => millis(*duration)?,
            Some(Offset::Neg(duration)) => -millis(*duration)?,
        };
        Ok(Self { fixed, offset })
    }

    /// The time of the data that is read for an evaluation time.
    #[inline]
    pub fn apply(self, time: i64) -> i64 {
        self.fixed.unwrap_or(time) - self.offset
    }
}

/// Rounds to the nearest millisecond.
pub fn millis(duration: Duration) -> Result<i64> {
    let millis = i64::try_from((duration.as_micros() + 500) / 1000).ok();
    let millis = millis.filter(|millis| *millis <= MILLIS_MAX);
    millis.ok_or_else(|| Error::Invalid("a time or duration is out of range".to_owned()))
}

/// One series of an instant vector at every step of a grid. A scalar is one column without labels.
#[derive(Debug, Clone)]
pub struct Column {
    pub labels: Labels,
    /// The metric name is removed from the final result. Until then, it distinguishes series.
    pub drop_name: bool,
    pub values: Vec<f64>,
}

impl Column {
    pub fn is_empty(&self) -> bool {
        !self.values.iter().any(|value| is_present(*value))
    }

    /// Replaces each present value, given its step.
    pub fn update(&mut self, mut change: impl FnMut(usize, f64) -> f64) {
        for (step, value) in self.values.iter_mut().enumerate() {
            if is_present(*value) {
                *value = change(step, *value);
            }
        }
    }
}

/// Groups items by a key, in the order in which the keys first appear.
pub fn group_by<T>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> Labels,
) -> Vec<(Labels, Vec<T>)> {
    let mut groups = Vec::<(Labels, Vec<T>)>::new();
    let mut positions = HashMap::new();
    for item in items {
        let position = *positions.entry(key(&item)).or_insert_with_key(|key| {
            groups.push((key.clone(), Vec::new()));
            groups.len() - 1
        });
        groups[position].1.push(item);
    }
    groups
}

/// Removes empty columns and joins those with equal labels, which must not share a step.
pub fn merge_equal_labels(columns: Vec<Column>, problem: &str) -> Result<Vec<Column>> {
    let columns = columns.into_iter().filter(|column| !column.is_empty());
    let mut merged = Vec::new();
    for (labels, group) in group_by(columns, |column| column.labels.clone()) {
        let mut group = group.into_iter();
        let Some(mut first) = group.next() else { continue };
        for other in group {
            first.drop_name |= other.drop_name;
            for (target, value) in first.values.iter_mut().zip(other.values) {
                if is_present(value) && is_present(std::mem::replace(target, value)) {
                    return Err(Error::Evaluation(format!("{problem}: {labels}")));
                }
            }
        }
        merged.push(first);
    }
    Ok(merged)
}

/// The usual problem for [`merge_equal_labels`].
pub const DUPLICATE: &str = "a vector cannot contain several series with the same labels";
