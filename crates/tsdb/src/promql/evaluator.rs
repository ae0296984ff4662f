//! Evaluates an expression for all steps at once, and enforces the limits of a query.

use std::cell::Cell;
use std::time::Instant;

use promql_parser::parser::Expr;

use super::grid::{ABSENT, Column, DUPLICATE, Grid, group_by, is_present, merge_equal_labels};
use super::{Limits, Outcome, Plan, ValueType, range_functions, syntax};
use crate::{Aggregate, Error, Labels, Result, Sample, Selected, Selection, Series};

/// Number of values processed between two checks of the deadline.
const WORK_PER_CHECK: usize = 50_000;

pub struct Evaluator<'a> {
    pub plan: &'a Plan,
    data: &'a [Selected],
    limits: Limits,
    /// Values in all live columns.
    points: Cell<usize>,
    work: Cell<usize>,
}

impl<'a> Evaluator<'a> {
    pub fn new(plan: &'a Plan, data: &'a [Selected], limits: Limits) -> Self {
        Self { plan, data, limits, points: Cell::new(0), work: Cell::new(WORK_PER_CHECK) }
    }

    pub fn run(&self) -> Result<Outcome> {
        let Plan { expression, grid, is_range, .. } = self.plan;
        let text = syntax::string_literal(expression).map(str::to_owned);
        let value_type = if *is_range { ValueType::Matrix } else { syntax::value_type(expression) };
        let mut series = match syntax::value_type(expression) {
            ValueType::Scalar | ValueType::Vector => self.run_vector()?,
            ValueType::Matrix => self.run_matrix()?,
            ValueType::String => {
                vec![Series { samples: vec![Sample::new(grid.start, 0.0)], ..Series::default() }]
            }
        };

        if value_type == ValueType::Matrix {
            series.sort_by(|left, right| left.labels.cmp(&right.labels));
        }
        Ok(Outcome { value_type, series, text, warnings: self.warnings() })
    }

    fn run_vector(&self) -> Result<Vec<Series>> {
        let grid = self.plan.grid;
        let mut columns = self.evaluate(&self.plan.expression, grid)?;
        for column in columns.iter_mut().filter(|column| column.drop_name) {
            column.labels = column.labels.without_name();
        }

        let mut all = Vec::new();
        self.points.set(0);
        for Column { labels, values, .. } in merge_equal_labels(columns, DUPLICATE)? {
            let points = grid.times().zip(values).filter(|(_, value)| is_present(*value));
            let samples: Vec<Sample> =
                points.map(|(time, value)| Sample::new(time, value)).collect();
            self.reserve(4 * samples.len())?;
            all.push(Series { labels, samples });
        }
        Ok(all)
    }

    fn run_matrix(&self) -> Result<Vec<Series>> {
        let grid = self.plan.grid;
        let windows = self.windows(&self.plan.expression, Aggregate::Mean, grid)?;
        let end = windows.shift.apply(grid.start);

        let mut all = Vec::new();
        windows.for_each(|labels, drop_name, samples| {
            let within = |sample: &&Sample| end - windows.range < sample.time && sample.time <= end;
            let samples: Vec<Sample> = samples.iter().filter(within).copied().collect();
            let labels = if drop_name { labels.without_name() } else { labels.clone() };
            self.reserve(4 * samples.len())?;
            all.extend((!samples.is_empty()).then_some(Series { labels, samples }));
            Ok(())
        })?;

        let groups = group_by(&all, |series| series.labels.clone());
        if let Some((labels, _)) = groups.iter().find(|(_, series)| series.len() > 1) {
            return Err(Error::Evaluation(format!("{DUPLICATE}: {labels}")));
        }
        Ok(all)
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> =
            self.data.iter().flat_map(|selected| selected.warnings.clone()).collect();
        let read = self.data.iter().filter(|selected| !selected.series.is_empty());
        if let Some(resolution) = read.flat_map(|selected| selected.downsampled.keys()).max() {
            let minutes = resolution / crate::store::MINUTE;
            warnings.push(format!("older data has one point per {minutes} minutes"));
        }

        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Evaluates a scalar or an instant vector.
    pub fn evaluate(&self, expression: &Expr, grid: Grid) -> Result<Vec<Column>> {
        let before = self.points.get();
        let columns = match expression {
            Expr::NumberLiteral(number) => {
                vec![self.column(Labels::default(), grid, number.val)?]
            }
            Expr::Paren(inner) => self.evaluate(&inner.expr, grid)?,
            Expr::Unary(negated) => self.map(&negated.expr, grid, |_, value| -value)?,
            Expr::VectorSelector(selector) => self.select(selector, grid, |sample| sample.value)?,
            Expr::Binary(binary) => self.binary(binary, grid)?,
            Expr::Aggregate(aggregate) => self.aggregate(aggregate, grid)?,
            Expr::Call(call) => match range_functions::find(call.func.name) {
                Some(function) => self.range_function(call, function, grid)?,
                None => self.function(call, grid)?,
            },
            Expr::StringLiteral(_)
            | Expr::MatrixSelector(_)
            | Expr::Subquery(_)
            | Expr::Extension(_) => {
                return Err(Error::Invalid("expected an instant vector or a scalar".to_owned()));
            }
        };

        // The operands have been dropped, so only the result still counts against the memory limit.
        self.points.set(before + columns.len() * grid.steps);
        self.spend(columns.len() * grid.steps)?;
        Ok(columns)
    }

    /// The value of a scalar at each step.
    pub fn scalar(&self, expression: &Expr, grid: Grid) -> Result<Vec<f64>> {
        let column = self.evaluate(expression, grid)?.pop();
        column.map(|column| column.values).ok_or_else(|| Error::Invalid("expected a scalar".into()))
    }

    /// Changes each value of an expression, given its step, and drops the metric name.
    pub fn map(
        &self,
        expression: &Expr,
        grid: Grid,
        change: impl Fn(usize, f64) -> f64,
    ) -> Result<Vec<Column>> {
        let mut columns = self.evaluate(expression, grid)?;
        for column in &mut columns {
            column.update(&change);
            column.drop_name = true;
        }
        Ok(columns)
    }

    /// A new column with one value at every step.
    pub fn column(&self, labels: Labels, grid: Grid, value: f64) -> Result<Column> {
        self.reserve(grid.steps)?;
        self.spend(grid.steps)?;
        Ok(Column { labels, drop_name: false, values: vec![value; grid.steps] })
    }

    pub fn empty_column(&self, labels: Labels, drop_name: bool, grid: Grid) -> Result<Column> {
        Ok(Column { drop_name, ..self.column(labels, grid, ABSENT)? })
    }

    pub fn keep_unless_empty(&self, column: Column, columns: &mut Vec<Column>) {
        if column.is_empty() {
            self.points.set(self.points.get().saturating_sub(column.values.len()));
        } else {
            columns.push(column);
        }
    }

    /// Accounts for memory of the size of this many values.
    pub fn reserve(&self, points: usize) -> Result<()> {
        self.points.set(self.points.get().saturating_add(points));
        if self.points.get() <= self.limits.max_points {
            return Ok(());
        }
        let advice = "select fewer series or use a larger step";
        Err(Error::Limit(format!("the query needs more memory than the limit allows; {advice}")))
    }

    /// Accounts for the time to process this many values.
    #[inline]
    pub fn spend(&self, values: usize) -> Result<()> {
        self.work.set(self.work.get() + values + 1);
        if self.work.get() > WORK_PER_CHECK {
            self.work.set(0);
            if self.limits.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(Error::Timeout);
            }
        }
        Ok(())
    }

    pub fn data_for(&self, selection: &Selection) -> Result<&'a Selected> {
        let position = self.plan.selections.iter().position(|known| known == selection);
        let data = position.and_then(|position| self.data.get(position));
        data.ok_or_else(|| Error::Evaluation("the data of a selector was not read".to_owned()))
    }
}
