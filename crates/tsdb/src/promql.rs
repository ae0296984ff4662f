//! The `PromQL` engine, with the semantics of Prometheus 3 for float samples.
//!
//! A [`Plan`] lists the selections that a query needs. The caller reads them from its stores, and
//! the plan evaluates the query on the results. A query can read nothing else, so restricting the
//! selections restricts the query.

mod aggregate;
mod binary;
mod calendar;
mod evaluator;
mod functions;
mod grid;
mod histogram;
mod range_functions;
mod re2;
mod restrict;
mod selector;
pub(crate) mod statistics;
mod syntax;

use std::time::Instant;

use promql_parser::parser::Expr;

use crate::{Error, Result, Selected, Selection, Series};
use evaluator::Evaluator;
use grid::Grid;
pub use restrict::restrict;
pub use syntax::{check, parse_selector};

/// Maximum number of steps of a range query.
pub const STEPS_MAX: usize = 11_000;

/// The type of an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    Scalar,
    Vector,
    Matrix,
    String,
}

/// What one query may use.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Samples that all selections may read together.
    pub max_samples: usize,
    /// Intermediate values in memory at one time. The result may have a quarter as many.
    pub max_points: usize,
    pub deadline: Option<Instant>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { max_samples: 50_000_000, max_points: 10_000_000, deadline: None }
    }
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// A range query always gives a matrix.
    pub value_type: ValueType,
    /// A scalar or string is one series without labels.
    pub series: Vec<Series>,
    /// The value of a string.
    pub text: Option<String>,
    pub warnings: Vec<String>,
}

/// A parsed query and its evaluation times.
#[derive(Debug)]
pub struct Plan {
    expression: Expr,
    grid: Grid,
    is_range: bool,
    selections: Vec<Selection>,
}

impl Plan {
    pub fn instant(query: &str, time: i64) -> Result<Self> {
        Self::new(syntax::parse(query)?, Grid::new(time, time, 1)?, false)
    }

    pub fn range(query: &str, start: i64, end: i64, step: i64) -> Result<Self> {
        let expression = syntax::parse(query)?;
        if !matches!(syntax::value_type(&expression), ValueType::Scalar | ValueType::Vector) {
            let message = "a range query needs an instant vector or a scalar";
            return Err(Error::Invalid(message.to_owned()));
        }

        let grid = Grid::new(start, end, step)?;
        if grid.steps > STEPS_MAX + 1 {
            let message = format!("the range has more than {STEPS_MAX} steps; use a larger step");
            return Err(Error::Invalid(message));
        }
        Self::new(expression, grid, true)
    }

    fn new(expression: Expr, grid: Grid, is_range: bool) -> Result<Self> {
        let mut selections = Vec::new();
        selector::collect(&expression, grid, &mut selections)?;
        Ok(Self { expression, grid, is_range, selections })
    }

    /// Sets how far back an instant selector looks for a sample, in milliseconds.
    pub fn with_lookback(self, lookback: i64) -> Result<Self> {
        Self::new(self.expression, self.grid.with_lookback(lookback)?, self.is_range)
    }

    pub fn selections(&self) -> &[Selection] {
        &self.selections
    }

    /// Evaluates the query on the results of [`Plan::selections`], in the same order.
    pub fn evaluate(&self, data: &[Selected], limits: Limits) -> Result<Outcome> {
        check_sample_count(data.iter().map(Selected::sample_count).sum(), limits.max_samples)?;
        Evaluator::new(self, data, limits).run()
    }
}

/// Returns the error for a query that reads too many samples.
pub fn check_sample_count(count: usize, max_samples: usize) -> Result<()> {
    if count <= max_samples {
        return Ok(());
    }
    let advice = "select fewer series or a shorter period";
    Err(Error::Limit(format!("the query reads more samples than the limit allows; {advice}")))
}
