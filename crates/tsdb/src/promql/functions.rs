//! Functions of instant vectors and scalars.

use std::cmp::Ordering;

use promql_parser::label::MatchOp;
use promql_parser::parser::{Call, Expr, MatrixSelector};

use super::evaluator::Evaluator;
use super::grid::{ABSENT, Column, DUPLICATE, Grid, is_present, merge_equal_labels};
use super::syntax::{string_literal, without_parentheses};
use super::{calendar, re2, statistics};
use crate::selection::anchored_regex;
use crate::{Error, Labels, NAME, Result, cast};

// `f64::asinh` calls `hypot`, whose symbol version would make the binary need glibc 2.35.
unsafe extern "C" {
    safe fn asinh(value: f64) -> f64;
}

/// Maximum length of a label value that a function builds, in bytes.
const LABEL_VALUE_MAX: usize = 4096;

/// The functions that [`Evaluator::function`] matches by name.
const OTHERS: &str = "absent clamp clamp_max clamp_min end histogram_fraction histogram_quantile \
    histogram_quantiles label_join label_replace max_of min_of pi range round scalar sort \
    sort_by_label sort_by_label_desc sort_desc start step time timestamp vector";

pub fn exists(name: &str) -> bool {
    math(name).is_some()
        || calendar::find(name).is_some()
        || OTHERS.split(' ').any(|other| other == name)
}

/// The mathematical function of one value that has this name.
fn math(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "abs" => f64::abs,
        "ceil" => f64::ceil,
        "floor" => f64::floor,
        "exp" => f64::exp,
        "sqrt" => f64::sqrt,
        "ln" => f64::ln,
        "log2" => f64::log2,
        "log10" => f64::log10,
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "sinh" => f64::sinh,
        "cosh" => f64::cosh,
        "tanh" => f64::tanh,
        "asinh" => |value| asinh(value),
        "acosh" => f64::acosh,
        "atanh" => f64::atanh,
        "deg" => f64::to_degrees,
        "rad" => f64::to_radians,
        "sgn" => |value| if value == 0.0 { value } else { value.signum() },
        _ => return None,
    })
}

impl Evaluator<'_> {
    /// Evaluates a function that takes no range vector. The parser has checked the number and types
    /// of the arguments.
    pub fn function(&self, call: &Call, grid: Grid) -> Result<Vec<Column>> {
        let name = call.func.name;
        let arguments: Vec<&Expr> = call.args.args.iter().map(|argument| &**argument).collect();
        let strings: Vec<&str> =
            arguments.iter().filter_map(|argument| string_literal(argument)).collect();
        let constant = |value: f64| Ok(vec![self.column(Labels::default(), grid, value)?]);

        if let Some(function) = math(name) {
            return self.map(arguments[0], grid, |_, value| function(value));
        }
        if let Some(function) = calendar::find(name) {
            let part = |seconds: f64| cast::float(function(cast::integer(seconds)));
            return match arguments.first() {
                Some(times) => self.map(times, grid, |_, seconds| part(seconds)),
                None => self.of_time(grid, part),
            };
        }

        let (start, end) = grid.query;
        match name {
            "pi" => constant(std::f64::consts::PI),
            "start" => constant(cast::seconds(start)),
            "end" => constant(cast::seconds(end)),
            "range" => constant(cast::seconds(end - start)),
            "step" if self.plan.is_range => constant(cast::seconds(self.plan.grid.step)),
            "step" => constant(0.0),
            "time" => self.of_time(grid, |seconds| seconds),
            "timestamp" => self.timestamp(arguments[0], grid),
            "vector" => self.evaluate(arguments[0], grid),
            "scalar" => self.only_value(arguments[0], grid),
            "absent" => self.absent(arguments[0], &self.evaluate(arguments[0], grid)?, grid),
            "label_replace" => self.label_replace(arguments[0], &strings, grid),
            "label_join" => self.relabel(arguments[0], strings[0], grid, |labels| {
                let values: Vec<&str> = strings[2..].iter().map(|name| labels.get(name)).collect();
                Some(values.join(strings[1]))
            }),
            _ if name.starts_with("sort") => self.sort(name, arguments[0], &strings, grid),
            _ if name.starts_with("histogram") => self.histogram_function(name, &arguments, grid),
            _ => self.with_scalars(name, &arguments, grid),
        }
    }

    /// Functions of a value and one or two scalars.
    fn with_scalars(&self, name: &str, arguments: &[&Expr], grid: Grid) -> Result<Vec<Column>> {
        let scalars = arguments[1..].iter().map(|scalar| self.scalar(scalar, grid));
        let scalars: Vec<Vec<f64>> = scalars.collect::<Result<_>>()?;

        let function: fn(f64, f64, f64) -> f64 = match name {
            "round" => |value, unit, _| (value * unit.recip() + 0.5).floor() / unit.recip(),
            "clamp" => {
                |value, low, high| if high < low { ABSENT } else { value.min(high).max(low) }
            }
            "clamp_min" | "max_of" => |value, low, _| value.max(low),
            "clamp_max" | "min_of" => |value, high, _| value.min(high),
            _ => return Err(Error::Unsupported(format!("function {name}()"))),
        };

        self.map(arguments[0], grid, |step, value| {
            let [first, second] =
                [0, 1].map(|index| scalars.get(index).map_or(1.0, |scalar| scalar[step]));
            let result = function(value, first, second);
            let any_nan = [value, first, second].iter().any(|operand| operand.is_nan());
            if any_nan && is_present(result) { f64::NAN } else { result }
        })
    }

    fn of_time(&self, grid: Grid, function: impl Fn(f64) -> f64) -> Result<Vec<Column>> {
        let mut column = self.column(Labels::default(), grid, 0.0)?;
        for (value, time) in column.values.iter_mut().zip(grid.times()) {
            *value = function(cast::seconds(time));
        }
        Ok(vec![column])
    }

    /// Only the samples of a selector have times of their own.
    fn timestamp(&self, input: &Expr, grid: Grid) -> Result<Vec<Column>> {
        if let Expr::VectorSelector(selector) = without_parentheses(input) {
            let columns = self.select(selector, grid, |sample| cast::seconds(sample.time))?;
            return Ok(columns
                .into_iter()
                .map(|column| Column { drop_name: true, ..column })
                .collect());
        }

        let times = self.of_time(grid, |seconds| seconds)?;
        self.map(input, grid, |step, _| times[0].values[step])
    }

    fn only_value(&self, input: &Expr, grid: Grid) -> Result<Vec<Column>> {
        let columns = self.evaluate(input, grid)?;
        let mut result = self.column(Labels::default(), grid, f64::NAN)?;
        for (step, value) in result.values.iter_mut().enumerate() {
            let mut present =
                columns.iter().map(|column| column.values[step]).filter(|value| is_present(*value));
            if let (Some(only), None) = (present.next(), present.next()) {
                *value = only;
            }
        }
        Ok(vec![result])
    }

    /// 1 at each step at which `columns` has no value, with the labels that `input` fixes.
    pub fn absent(&self, input: &Expr, columns: &[Column], grid: Grid) -> Result<Vec<Column>> {
        let mut labels = Labels::default();
        if let Expr::VectorSelector(vs) | Expr::MatrixSelector(MatrixSelector { vs, .. }) =
            without_parentheses(input)
        {
            let mut fixed = Vec::new();
            for matcher in vs.matchers.matchers.iter().filter(|matcher| matcher.name != NAME) {
                let is_first = matcher.op == MatchOp::Equal && !fixed.contains(&&matcher.name);
                labels = labels.with(&matcher.name, if is_first { &matcher.value } else { "" });
                fixed.extend(is_first.then_some(&matcher.name));
            }
        }

        let mut result = self.column(labels, grid, 1.0)?;
        result.update(|step, one| {
            if columns.iter().any(|column| is_present(column.values[step])) { ABSENT } else { one }
        });
        Ok(vec![result])
    }

    fn label_replace(&self, input: &Expr, strings: &[&str], grid: Grid) -> Result<Vec<Column>> {
        let target = strings[0];
        let replacement = strings[1];
        let source = strings[2];
        let regex = anchored_regex(&re2::translate(strings[3]))?;
        self.relabel(input, target, grid, |labels| {
            let mut value = String::new();
            regex.captures(labels.get(source))?.expand(replacement, &mut value);
            Some(value)
        })
    }

    /// Sets the label `target` of each series for which `value_of` gives a value.
    fn relabel(
        &self,
        input: &Expr,
        target: &str,
        grid: Grid,
        value_of: impl Fn(&Labels) -> Option<String>,
    ) -> Result<Vec<Column>> {
        check_label_name(target)?;
        let mut columns = self.evaluate(input, grid)?;
        for column in &mut columns {
            let Some(value) = value_of(&column.labels) else { continue };
            if value.len() > LABEL_VALUE_MAX {
                let message = format!("label {target:?} is longer than {LABEL_VALUE_MAX} bytes");
                return Err(Error::Limit(message));
            }

            column.labels = column.labels.with(target, &value);
            column.drop_name &= target != NAME;
            self.reserve(column.labels.size() / 8)?;
            self.spend(column.labels.size())?;
        }

        merge_equal_labels(columns, DUPLICATE)
    }

    /// Sorts by the first step; the order matters only for an instant query.
    fn sort(&self, name: &str, input: &Expr, labels: &[&str], grid: Grid) -> Result<Vec<Column>> {
        let mut columns = self.evaluate(input, grid)?;
        let direction =
            |order: Ordering| if name.ends_with("_desc") { order.reverse() } else { order };
        let value = |column: &Column| column.values.first().copied().unwrap_or_default();

        if name.starts_with("sort_by_label") {
            columns.sort_by(|left, right| {
                let keys = |column: &Column| -> Vec<_> {
                    labels.iter().map(|label| natural_key(column.labels.get(label))).collect()
                };
                direction(keys(left).cmp(&keys(right)).then(left.labels.cmp(&right.labels)))
            });
        } else {
            columns.sort_by(|left, right| {
                let (left, right) = (value(left), value(right));
                left.is_nan().cmp(&right.is_nan()).then(direction(statistics::compare(left, right)))
            });
        }
        Ok(columns)
    }
}

pub fn check_label_name(name: &str) -> Result<()> {
    if name.is_empty() {
        return Err(Error::Invalid("a label name cannot be empty".to_owned()));
    }
    Ok(())
}

/// A key that orders runs of digits by their value, so that `vm2` precedes `vm10`.
fn natural_key(text: &str) -> Vec<Vec<u8>> {
    let runs = text.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    let padded = |run: &[u8]| {
        let zeros = if run[0].is_ascii_digit() { 20_usize.saturating_sub(run.len()) } else { 0 };
        std::iter::repeat_n(b'0', zeros).chain(run.iter().copied()).collect()
    };
    runs.map(padded).collect()
}
