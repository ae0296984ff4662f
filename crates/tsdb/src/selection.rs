//! Selections: which series and which period a query reads from a store.

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use crate::{Error, Labels, NAME, Result};

/// Maximum size of a compiled regular expression, in bytes.
const REGEX_SIZE_MAX: usize = 2 << 20;

/// A condition on the value of a label. A missing label has the empty value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    Equal(String),
    NotEqual(String),
    /// A regular expression that matches the whole value.
    Matches(String),
    NotMatches(String),
    OneOf(BTreeSet<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matcher {
    pub label: String,
    pub condition: Condition,
}

/// Which value of each interval is read from a downsampled gauge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aggregate {
    #[default]
    Mean,
    Min,
    Max,
}

/// The series that satisfy all matchers, from `start` to `end` inclusive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub matchers: Vec<Matcher>,
    pub start: i64,
    pub end: i64,
    pub aggregate: Aggregate,
    /// Read only the labels of series, and no samples.
    pub labels_only: bool,
}

impl Selection {
    /// All series in a period.
    pub fn all(start: i64, end: i64) -> Self {
        Self { start, end, ..Self::default() }
    }

    /// Whether a series satisfies all matchers.
    pub fn matches(&self, labels: &Labels) -> Result<bool> {
        Ok(Filter::new(self)?.accepts(|label| labels.get(label)))
    }
}

/// The compiled matchers of a selection.
pub(crate) struct Filter<'a>(Vec<(&'a Matcher, Option<Regex>)>);

impl<'a> Filter<'a> {
    pub fn new(selection: &'a Selection) -> Result<Self> {
        let compile = |matcher: &'a Matcher| match &matcher.condition {
            Condition::Matches(pattern) | Condition::NotMatches(pattern) => {
                Ok((matcher, Some(anchored_regex(pattern)?)))
            }
            _ => Ok((matcher, None)),
        };
        selection.matchers.iter().map(compile).collect::<Result<_>>().map(Self)
    }

    /// Whether series with this metric name can match.
    pub fn accepts_name(&self, name: &str) -> bool {
        let mut of_name = self.0.iter().filter(|(matcher, _)| matcher.label == NAME);
        of_name.all(|(matcher, regex)| holds(&matcher.condition, regex.as_ref(), name))
    }

    pub fn accepts<'v>(&self, value_of: impl Fn(&str) -> &'v str) -> bool {
        self.0.iter().all(|(matcher, regex)| {
            holds(&matcher.condition, regex.as_ref(), value_of(&matcher.label))
        })
    }
}

fn holds(condition: &Condition, regex: Option<&Regex>, value: &str) -> bool {
    match condition {
        Condition::Equal(wanted) => value == wanted,
        Condition::NotEqual(unwanted) => value != unwanted,
        Condition::Matches(_) => regex.is_some_and(|regex| regex.is_match(value)),
        Condition::NotMatches(_) => regex.is_some_and(|regex| !regex.is_match(value)),
        Condition::OneOf(wanted) => wanted.contains(value),
    }
}

/// Compiles a pattern that must match a whole value, in which `.` also matches a line break.
pub(crate) fn anchored_regex(pattern: &str) -> Result<Regex> {
    let mut builder = RegexBuilder::new(&format!("^(?s:{pattern})$"));
    builder.size_limit(REGEX_SIZE_MAX).build().map_err(|_| {
        let excerpt: String = pattern.chars().take(60).collect();
        Error::Invalid(format!("regular expression {excerpt:?} is invalid or too complex"))
    })
}
