//! The declaration of a query parameter or a request header.

use std::ops::RangeInclusive;

use serde_json::{Value, json};
use utoipa::ToSchema;

use super::Schema;
use crate::openapi::LABEL;
use crate::resource::list;

#[derive(Clone)]
pub struct Param {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) kind: ParamKind,
    /// Only documented: the handler checks it, and the pattern, with a message of its own.
    pub(crate) is_required: bool,
    pattern: Option<String>,
    max_length: Option<usize>,
    default: Option<u64>,
    pub(crate) place: Place,
}

#[derive(Clone)]
pub(crate) enum ParamKind {
    Text,
    /// Text such as `90s` or `7d`.
    Duration,
    Time,
    Flag,
    Integer(RangeInclusive<u64>),
    /// One of these words, and a string in GraphQL.
    Choice(&'static [&'static str]),
    /// A value of a named type, such as an enum.
    Typed(Schema),
    /// A list whose items each repeat the parameter.
    Repeated,
    CommaSeparated,
}

/// Where a value is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    QueryAndArgument,
    Query,
    /// A GraphQL argument.
    Argument,
    Header,
}

impl Param {
    fn new(name: &'static str, kind: ParamKind, description: &'static str) -> Self {
        Self {
            name,
            description,
            kind,
            is_required: false,
            pattern: None,
            max_length: None,
            default: None,
            place: Place::QueryAndArgument,
        }
    }

    pub fn text(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Text, description)
    }

    pub fn duration(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Duration, description)
    }

    pub fn time(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Time, description)
    }

    pub fn flag(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Flag, description)
    }

    pub fn integer(
        name: &'static str,
        range: RangeInclusive<u64>,
        description: &'static str,
    ) -> Self {
        Self::new(name, ParamKind::Integer(range), description)
    }

    pub fn choice(
        name: &'static str,
        words: &'static [&'static str],
        description: &'static str,
    ) -> Self {
        Self::new(name, ParamKind::Choice(words), description)
    }

    pub fn typed<T: ToSchema>(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Typed(Schema::of::<T>()), description)
    }

    pub fn repeated(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::Repeated, description)
    }

    pub fn comma_separated(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParamKind::CommaSeparated, description)
    }

    /// The `project` filter parameter.
    pub fn project(description: &'static str) -> Self {
        Self::text("project", description).pattern(format!("^({LABEL}:)?{LABEL}$"))
    }

    /// The parameters of paged lists.
    pub fn paging() -> [Self; 2] {
        let limit = Self::integer("limit", 1..=list::LIMIT_MAX as u64, "Maximum number of items.");
        [
            Self { default: Some(list::LIMIT as u64), ..limit },
            Self::text("page_token", "The previous `next_page_token`."),
        ]
    }

    /// The request's context waits for the leader's state if this is true.
    pub fn consistent() -> Self {
        let description = "Read a state that includes all writes acknowledged so far.";
        Self::flag("consistent", description).rest_only()
    }

    pub fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub fn pattern(self, pattern: impl Into<String>) -> Self {
        Self { pattern: Some(pattern.into()), ..self }
    }

    pub fn max_length(self, length: usize) -> Self {
        Self { max_length: Some(length), ..self }
    }

    pub fn rest_only(self) -> Self {
        Self { place: Place::Query, ..self }
    }

    pub fn graphql_only(self) -> Self {
        Self { place: Place::Argument, ..self }
    }

    /// Documents a request header, which the handler reads.
    pub fn in_header(self) -> Self {
        Self { place: Place::Header, ..self }
    }

    pub(crate) fn is_in_query(&self) -> bool {
        matches!(self.place, Place::QueryAndArgument | Place::Query)
    }

    pub(crate) fn is_argument(&self) -> bool {
        matches!(self.place, Place::QueryAndArgument | Place::Argument)
    }

    /// As JSON Schema.
    pub(crate) fn schema(&self) -> Value {
        let mut text = json!({ "type": "string" });
        if let Some(pattern) = &self.pattern {
            text["pattern"] = pattern.as_str().into();
        }
        if let Some(length) = self.max_length {
            text["maxLength"] = length.into();
        }

        let mut schema = match &self.kind {
            ParamKind::Text | ParamKind::CommaSeparated => text,
            ParamKind::Duration => json!({ "type": "string", "format": "novacron-duration" }),
            ParamKind::Time => json!({ "type": "string", "format": "date-time" }),
            ParamKind::Flag => json!({ "type": "boolean" }),
            ParamKind::Integer(range) => {
                json!({ "type": "integer", "minimum": range.start(), "maximum": range.end() })
            }
            ParamKind::Choice(words) => json!({ "type": "string", "enum": words }),
            ParamKind::Typed(schema) => schema.to_json(),
            ParamKind::Repeated => json!({ "type": "array", "items": text }),
        };

        if let Some(default) = self.default {
            schema["default"] = default.into();
        }
        schema
    }
}
