//! Selectors: the selections that they need, and the samples that they give.

use promql_parser::label::MatchOp;
use promql_parser::parser::{Expr, MatrixSelector, VectorSelector};

use super::evaluator::Evaluator;
use super::grid::{ABSENT, Column, Grid, Shift, is_present, millis};
use super::range_functions;
use super::syntax::{children, without_parentheses};
use crate::selection::Filter;
use crate::{
    Aggregate, Condition, Error, Labels, Matcher, NAME, Result, Sample, Selected, Selection,
};

/// Adds the distinct selections of an expression to `out`.
pub fn collect(expression: &Expr, grid: Grid, out: &mut Vec<Selection>) -> Result<()> {
    let selection = match expression {
        Expr::VectorSelector(selector) => {
            selection(selector, grid.lookback, Aggregate::Mean, grid)?
        }
        Expr::MatrixSelector(matrix) => of_matrix(matrix, Aggregate::Mean, grid)?,
        Expr::Subquery(subquery) => {
            return collect(&subquery.expr, grid.of_subquery(subquery)?, out);
        }
        _ => {
            for child in children(expression) {
                // The function decides which aggregate of downsampled data its range reads.
                if let (Expr::Call(call), Expr::MatrixSelector(matrix)) =
                    (expression, without_parentheses(child))
                {
                    add(
                        of_matrix(matrix, range_functions::aggregate_for(call.func.name), grid)?,
                        out,
                    )?;
                } else {
                    collect(child, grid, out)?;
                }
            }
            return Ok(());
        }
    };
    add(selection, out)
}

fn add(selection: Selection, out: &mut Vec<Selection>) -> Result<()> {
    if !out.contains(&selection) {
        Filter::new(&selection)?;
        out.push(selection);
    }
    Ok(())
}

fn of_matrix(matrix: &MatrixSelector, aggregate: Aggregate, grid: Grid) -> Result<Selection> {
    selection(&matrix.vs, millis(matrix.range)?, aggregate, grid)
}

fn selection(
    selector: &VectorSelector,
    range: i64,
    aggregate: Aggregate,
    grid: Grid,
) -> Result<Selection> {
    let shift = Shift::new(selector.at.as_ref(), selector.offset.as_ref(), grid)?;
    let (start, end) = (shift.apply(grid.start) - range + 1, shift.apply(grid.last()));
    Ok(Selection { matchers: matchers(selector), start, end, aggregate, labels_only: false })
}

pub fn matchers(selector: &VectorSelector) -> Vec<Matcher> {
    let name = selector.name.iter().map(|name| (NAME, Condition::Equal(name.clone())));
    let others = selector.matchers.matchers.iter().map(|matcher| {
        // The parser has translated the pattern to the syntax of the `regex` crate.
        let condition = match &matcher.op {
            MatchOp::Equal => Condition::Equal(matcher.value.clone()),
            MatchOp::NotEqual => Condition::NotEqual(matcher.value.clone()),
            MatchOp::Re(regex) => Condition::Matches(regex.as_str().to_owned()),
            MatchOp::NotRe(regex) => Condition::NotMatches(regex.as_str().to_owned()),
        };
        (matcher.name.as_str(), condition)
    });
    let all = name.chain(others);
    all.map(|(label, condition)| Matcher { label: label.to_owned(), condition }).collect()
}

/// A range vector: a window of samples that ends at each evaluation time.
pub struct Windows<'a> {
    pub range: i64,
    pub shift: Shift,
    source: Source<'a>,
}

enum Source<'a> {
    Selector(&'a Selected),
    Subquery(Grid, Vec<Column>),
}

impl Windows<'_> {
    /// The interval between downsampled points at this time; 0 for raw samples.
    #[inline]
    pub fn resolution_at(&self, time: i64) -> i64 {
        match self.source {
            Source::Selector(selected) => selected.resolution_at(time),
            Source::Subquery(..) => 0,
        }
    }

    /// Calls `visit` with the labels, the `drop_name` flag and the samples of each series.
    pub fn for_each(
        &self,
        mut visit: impl FnMut(&Labels, bool, &[Sample]) -> Result<()>,
    ) -> Result<()> {
        let mut samples = Vec::new();
        match &self.source {
            Source::Selector(selected) => {
                for (labels, series) in &selected.series {
                    series.decompress(&mut samples)?;
                    samples.retain(|sample| is_present(sample.value));
                    visit(labels, false, &samples)?;
                }
            }
            Source::Subquery(grid, columns) => {
                for column in columns {
                    let points = grid.times().zip(&column.values);
                    let points = points.filter(|(_, value)| is_present(**value));
                    samples.clear();
                    samples.extend(points.map(|(time, value)| Sample::new(time, *value)));
                    visit(&column.labels, column.drop_name, &samples)?;
                }
            }
        }
        Ok(())
    }
}

impl<'a> Evaluator<'a> {
    /// The value that `read` takes from the latest sample of each series at each step.
    pub fn select(
        &self,
        selector: &VectorSelector,
        grid: Grid,
        read: impl Fn(Sample) -> f64,
    ) -> Result<Vec<Column>> {
        let selected =
            self.data_for(&selection(selector, grid.lookback, Aggregate::Mean, grid)?)?;
        let shift = Shift::new(selector.at.as_ref(), selector.offset.as_ref(), grid)?;

        let mut columns = Vec::new();
        let mut samples = Vec::new();
        for (labels, series) in &selected.series {
            series.decompress(&mut samples)?;
            self.spend(samples.len())?;

            let mut column = self.column(labels.clone(), grid, ABSENT)?;
            let mut next = 0;
            for (value, time) in column.values.iter_mut().zip(grid.times()) {
                let time = shift.apply(time);
                while samples.get(next).is_some_and(|sample| sample.time <= time) {
                    next += 1;
                }

                // Downsampled points are further apart, so the lookback grows by their interval.
                if let Some(latest) = samples[..next].last()
                    && is_present(latest.value)
                    && time - grid.lookback - selected.resolution_at(latest.time) < latest.time
                {
                    *value = read(*latest);
                }
            }
            self.keep_unless_empty(column, &mut columns);
        }
        Ok(columns)
    }

    /// Evaluates a range selector or subquery.
    pub fn windows(&self, range: &Expr, aggregate: Aggregate, grid: Grid) -> Result<Windows<'a>> {
        match without_parentheses(range) {
            Expr::MatrixSelector(matrix) => Ok(Windows {
                range: millis(matrix.range)?,
                shift: Shift::new(matrix.vs.at.as_ref(), matrix.vs.offset.as_ref(), grid)?,
                source: Source::Selector(self.data_for(&of_matrix(matrix, aggregate, grid)?)?),
            }),
            Expr::Subquery(subquery) => {
                let inner = grid.of_subquery(subquery)?;
                Ok(Windows {
                    range: millis(subquery.range)?,
                    shift: Shift::new(subquery.at.as_ref(), subquery.offset.as_ref(), grid)?,
                    source: Source::Subquery(inner, self.evaluate(&subquery.expr, inner)?),
                })
            }
            _ => Err(Error::Invalid("expected a range vector".to_owned())),
        }
    }
}
