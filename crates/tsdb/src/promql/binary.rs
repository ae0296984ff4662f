//! Binary operators, and the matching of series between two vectors.

use std::collections::HashMap;

use promql_parser::parser::token::{
    T_ADD, T_ATAN2, T_DIV, T_EQLC, T_GTE, T_GTR, T_LAND, T_LOR, T_LSS, T_LTE, T_MOD, T_MUL, T_NEQ,
    T_POW, T_SUB,
};
use promql_parser::parser::{BinaryExpr, VectorMatchCardinality};

use super::aggregate::grouping_labels;
use super::evaluator::Evaluator;
use super::grid::{ABSENT, Column, DUPLICATE, Grid, group_by, is_present, merge_equal_labels};
use super::{ValueType, syntax};
use crate::{Error, Labels, Result};

/// An arithmetic or comparison operator.
#[derive(Clone, Copy)]
enum Operator {
    Arithmetic(fn(f64, f64) -> f64),
    /// Keeps the values for which the comparison holds.
    Filter(fn(&f64, &f64) -> bool),
    /// Gives 1 or 0.
    Bool(fn(&f64, &f64) -> bool),
}

impl Operator {
    fn of(binary: &BinaryExpr) -> Result<Self> {
        let comparison = if binary.return_bool() { Self::Bool } else { Self::Filter };
        Ok(match binary.op.id() {
            T_ADD => Self::Arithmetic(|left, right| left + right),
            T_SUB => Self::Arithmetic(|left, right| left - right),
            T_MUL => Self::Arithmetic(|left, right| left * right),
            T_DIV => Self::Arithmetic(|left, right| left / right),
            T_MOD => Self::Arithmetic(|left, right| left % right),
            T_POW => Self::Arithmetic(f64::powf),
            T_ATAN2 => Self::Arithmetic(f64::atan2),
            T_EQLC => comparison(f64::eq),
            T_NEQ => comparison(f64::ne),
            T_GTR => comparison(f64::gt),
            T_GTE => comparison(f64::ge),
            T_LSS => comparison(f64::lt),
            T_LTE => comparison(f64::le),
            _ => return Err(Error::Unsupported(format!("operator {}", binary.op))),
        })
    }

    /// `kept` is the result of a filter that holds.
    #[inline]
    fn apply(self, left: f64, right: f64, kept: f64) -> f64 {
        match self {
            Self::Arithmetic(function) => function(left, right),
            Self::Filter(holds) if holds(&left, &right) => kept,
            Self::Filter(_) => ABSENT,
            Self::Bool(holds) => f64::from(u8::from(holds(&left, &right))),
        }
    }

    fn drops_name(self) -> bool {
        !matches!(self, Self::Filter(_))
    }
}

/// The labels by which a series is matched with those of the other side.
fn signature(binary: &BinaryExpr, column: &Column) -> Labels {
    match binary.modifier.as_ref().and_then(|modifier| modifier.matching.as_ref()) {
        Some(matching) => grouping_labels(&column.labels, matching),
        None => column.labels.without_name(),
    }
}

impl Evaluator<'_> {
    pub fn binary(&self, binary: &BinaryExpr, grid: Grid) -> Result<Vec<Column>> {
        let left = self.evaluate(&binary.lhs, grid)?;
        let right = self.evaluate(&binary.rhs, grid)?;
        if binary.op.is_set_operator() {
            return set_operation(binary, left, right);
        }

        let operator = Operator::of(binary)?;
        let scalar_on_right = syntax::value_type(&binary.rhs) == ValueType::Scalar;
        if !scalar_on_right && syntax::value_type(&binary.lhs) != ValueType::Scalar {
            return self.match_vectors(binary, operator, (&left, &right), grid);
        }

        let (mut columns, scalar) = if scalar_on_right { (left, right) } else { (right, left) };
        for column in &mut columns {
            column.drop_name |= operator.drops_name();
            column.update(|step, value| {
                let other = scalar[0].values[step];
                let (left, right) = if scalar_on_right { (value, other) } else { (other, value) };
                operator.apply(left, right, value)
            });
        }
        Ok(columns)
    }

    /// Applies an operator to the pairs of series whose labels match. An ambiguous match is an
    /// error.
    fn match_vectors(
        &self,
        binary: &BinaryExpr,
        operator: Operator,
        (left, right): (&[Column], &[Column]),
        grid: Grid,
    ) -> Result<Vec<Column>> {
        let cardinality = binary.modifier.as_ref().map(|modifier| &modifier.card);
        let swapped = matches!(cardinality, Some(VectorMatchCardinality::OneToMany(_)));
        let included = cardinality.and_then(VectorMatchCardinality::labels);
        let (many, one) = if swapped { (right, left) } else { (left, right) };
        let one: HashMap<_, _> =
            group_by(one, |column| signature(binary, column)).into_iter().collect();

        // Series with the same signature conflict only at a step at which both have a value.
        let any_at = |step: usize| many.iter().any(|column| is_present(column.values[step]));
        for (labels, group) in &one {
            if overlapping_steps(group, grid).any(any_at) {
                let side = if swapped { "left" } else { "right" };
                let problem = format!("several series on the {side} side match {labels}");
                return Err(Error::Evaluation(format!("{problem}; one side must be unique")));
            }
        }

        let mut columns = Vec::new();
        for (labels, group) in group_by(many, |column| signature(binary, column)) {
            let Some(partners) = one.get(&labels) else { continue };
            let is_matched =
                |step: usize| partners.iter().any(|partner| is_present(partner.values[step]));
            if included.is_none() && overlapping_steps(&group, grid).any(is_matched) {
                let problem = format!("several series on the left side match {labels}");
                return Err(Error::Evaluation(format!("{problem}; use group_left or group_right")));
            }

            for (column, partner) in group
                .iter()
                .flat_map(|column| partners.iter().map(move |partner| (column, partner)))
            {
                let labels = result_labels(binary, operator, column, partner);
                let drop_name = column.drop_name || matches!(operator, Operator::Bool(_));
                let mut result = self.empty_column(labels, drop_name, grid)?;
                let pairs = column.values.iter().zip(&partner.values);
                for (target, (own, other)) in result.values.iter_mut().zip(pairs) {
                    if is_present(*own) && is_present(*other) {
                        let (left, right) = if swapped { (*other, *own) } else { (*own, *other) };
                        *target = operator.apply(left, right, left);
                    }
                }
                self.keep_unless_empty(result, &mut columns);
            }
        }

        merge_equal_labels(columns, DUPLICATE)
    }
}

/// The steps at which more than one column has a value.
fn overlapping_steps(group: &[&Column], grid: Grid) -> impl Iterator<Item = usize> {
    let steps = if group.len() > 1 { grid.steps } else { 0 };
    (0..steps)
        .filter(|step| group.iter().filter(|column| is_present(column.values[*step])).count() > 1)
}

fn result_labels(binary: &BinaryExpr, operator: Operator, many: &Column, one: &Column) -> Labels {
    let is_arithmetic = matches!(operator, Operator::Arithmetic(_));
    let labels = if is_arithmetic { many.labels.without_name() } else { many.labels.clone() };
    let Some(modifier) = &binary.modifier else { return labels };
    match (modifier.card.labels(), &modifier.matching) {
        (Some(included), _) => included
            .labels
            .iter()
            .fold(labels, |labels, name| labels.with(name, one.labels.get(name))),
        (None, Some(matching)) => labels.filter(|name| {
            matching.labels().labels.iter().any(|listed| listed == name) == matching.is_include()
        }),
        (None, None) => labels,
    }
}

/// Evaluates `and`, `or` or `unless`.
fn set_operation(
    binary: &BinaryExpr,
    left: Vec<Column>,
    right: Vec<Column>,
) -> Result<Vec<Column>> {
    // `left or right` is all of `left`, followed by `right unless left`.
    let is_union = binary.op.id() == T_LOR;
    let (mut filtered, mut other) = if is_union { (right, left) } else { (left, right) };

    let mut presence = HashMap::<Labels, Vec<bool>>::new();
    for column in &other {
        let steps = presence.entry(signature(binary, column)).or_default();
        steps.resize(column.values.len(), false);
        for (present, value) in steps.iter_mut().zip(&column.values) {
            *present |= is_present(*value);
        }
    }

    let keeps_matches = binary.op.id() == T_LAND;
    for column in &mut filtered {
        let steps = presence.get(&signature(binary, column));
        column.update(|step, value| {
            if steps.is_some_and(|steps| steps[step]) == keeps_matches { value } else { ABSENT }
        });
    }

    if is_union {
        other.append(&mut filtered);
        filtered = other;
    }
    merge_equal_labels(filtered, DUPLICATE)
}
