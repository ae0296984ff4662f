//! Parses queries within limits, and rejects what the engine cannot evaluate.

use promql_parser::parser::value::ValueType as ParsedType;
use promql_parser::parser::{self, Expr};
use promql_parser::util::{escape_string, unquote_string};

use super::grid::Grid;
use super::{ValueType, aggregate, functions, range_functions, re2, selector};
use crate::{Error, Matcher, Result};

const LENGTH_MAX: usize = 16 << 10;
/// Parsing and evaluation recurse once per operator, function and parenthesis.
const OPERATORS_MAX: usize = 200;
const REGEXES_MAX: usize = 32;

/// Checks the syntax, types and functions of a query.
pub fn check(query: &str) -> Result<ValueType> {
    let expression = parse(query)?;
    selector::collect(&expression, Grid::new(0, 0, 1)?, &mut Vec::new())?;
    Ok(value_type(&expression))
}

/// Parses a series selector such as `up{node="n1"}`.
pub fn parse_selector(text: &str) -> Result<Vec<Matcher>> {
    match parse(text)? {
        Expr::VectorSelector(selector) => Ok(selector::matchers(&selector)),
        _ => Err(Error::Invalid("expected a series selector such as up{node=\"n1\"}".to_owned())),
    }
}

pub fn parse(query: &str) -> Result<Expr> {
    let query = &quote_raw_strings(query);
    check_size(query)?;
    let query = &translate_patterns(query);

    // The parser panics on some numbers that are too large for a duration.
    let parsed = std::panic::catch_unwind(|| parser::parse(query));
    let parsed = parsed.unwrap_or_else(|_| Err("a number is out of range".to_owned()));
    let expression = parsed.map_err(|message| Error::Invalid(format!("parse error: {message}")))?;

    check_supported(&expression)?;
    Ok(expression)
}

pub fn value_type(expression: &Expr) -> ValueType {
    match expression.value_type() {
        ParsedType::Scalar => ValueType::Scalar,
        ParsedType::Vector => ValueType::Vector,
        ParsedType::Matrix => ValueType::Matrix,
        ParsedType::String => ValueType::String,
    }
}

pub fn without_parentheses(mut expression: &Expr) -> &Expr {
    while let Expr::Paren(inner) = expression {
        expression = &inner.expr;
    }
    expression
}

pub fn string_literal(expression: &Expr) -> Option<&str> {
    match without_parentheses(expression) {
        Expr::StringLiteral(literal) => Some(&literal.val),
        _ => None,
    }
}

pub fn children(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Aggregate(aggregate) => {
            aggregate.param.as_deref().into_iter().chain([&*aggregate.expr]).collect()
        }
        Expr::Unary(unary) => vec![&unary.expr],
        Expr::Binary(binary) => vec![&binary.lhs, &binary.rhs],
        Expr::Paren(paren) => vec![&paren.expr],
        Expr::Subquery(subquery) => vec![&subquery.expr],
        Expr::Call(call) => call.args.args.iter().map(|argument| &**argument).collect(),
        Expr::NumberLiteral(_)
        | Expr::StringLiteral(_)
        | Expr::VectorSelector(_)
        | Expr::MatrixSelector(_)
        | Expr::Extension(_) => Vec::new(),
    }
}

fn check_size(query: &str) -> Result<()> {
    let too_many = |limit: usize, what: &str| {
        Err(Error::Invalid(format!("the query has more than {limit} {what}")))
    };
    if query.len() > LENGTH_MAX {
        return too_many(LENGTH_MAX, "bytes");
    }

    let code = without_strings_and_comments(query).to_ascii_lowercase();
    let words = code.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    // A number may directly precede an operator, as in `1or`.
    let is_operator =
        |word: &&str| ["and", "or", "unless"].iter().any(|operator| word.ends_with(operator));
    let symbols = code.matches(['(', '[', '+', '-', '*', '/', '%', '^', '<', '>']).count();
    let others: usize =
        ["==", "!=", "atan2"].iter().map(|operator| code.matches(operator).count()).sum();
    if symbols + others + words.filter(is_operator).count() > OPERATORS_MAX {
        return too_many(OPERATORS_MAX, "operators and parentheses");
    }
    if code.matches('~').count() > REGEXES_MAX {
        return too_many(REGEXES_MAX, "regular expressions");
    }
    Ok(())
}

/// Splits a query into strings, comments and single characters of code.
fn pieces(mut query: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut letters = query.chars();
        let first = letters.next()?;
        loop {
            let is_delimiter = matches!(first, '"' | '\'' | '`' | '#');
            match (first, is_delimiter.then(|| letters.next()).flatten()) {
                (_, None) | ('#', Some('\n' | '\r')) => break,
                ('"' | '\'', Some('\\')) => drop(letters.next()),
                (_, Some(letter)) if letter == first && first != '#' => break,
                _ => {}
            }
        }

        let (piece, rest) = query.split_at(query.len() - letters.as_str().len());
        query = rest;
        Some(piece)
    })
}

fn without_strings_and_comments(query: &str) -> String {
    pieces(query)
        .map(|piece| if piece.starts_with(['"', '\'', '`', '#']) { " " } else { piece })
        .collect()
}

/// The parser reads escape sequences in raw strings, so they become ordinary strings first.
fn quote_raw_strings(query: &str) -> String {
    let requote = |piece: &str| {
        let raw = piece.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
        raw.map_or_else(|| piece.to_owned(), quote)
    };
    pieces(query).map(requote).collect()
}

fn quote(text: &str) -> String {
    format!("\"{}\"", escape_string(text))
}

/// The parser compiles the patterns of matchers, so they are translated in the text.
fn translate_patterns(query: &str) -> String {
    let mut follows_operator = false;
    let translate = |piece: &str| {
        let pattern = follows_operator.then(|| unquote_string(piece).ok()).flatten();
        if !piece.trim().is_empty() && !piece.starts_with('#') {
            follows_operator = piece == "~";
        }
        pattern.map_or_else(|| piece.to_owned(), |pattern| quote(&re2::translate(&pattern)))
    };
    pieces(query).map(translate).collect()
}

/// Rejects an expression with any part that the parser accepts but the engine cannot evaluate.
fn check_supported(expression: &Expr) -> Result<()> {
    let unsupported = |what: String| Err(Error::Unsupported(what));
    match expression {
        Expr::Call(call) => {
            let name = call.func.name;
            if range_functions::find(name).is_none() && !functions::exists(name) {
                return unsupported(format!("function {name}()"));
            }
            // The parser lets some scalars pass as vectors.
            let mut arguments = call.args.args.iter().zip(&call.func.arg_types);
            if let Some((_, wanted)) =
                arguments.find(|(given, wanted)| given.value_type() != **wanted)
            {
                return Err(Error::Invalid(format!(
                    "{name}() expects an argument of type {wanted}"
                )));
            }
        }
        Expr::Aggregate(aggregation) if !aggregate::exists(aggregation.op) => {
            return unsupported(format!("aggregation {}", aggregation.op));
        }
        Expr::Binary(binary) => {
            let fill = binary.modifier.as_ref().map(|modifier| &modifier.fill_values);
            if fill.is_some_and(|fill| fill.lhs.or(fill.rhs).is_some()) {
                return unsupported("the fill modifier".to_owned());
            }
        }
        Expr::VectorSelector(vs) | Expr::MatrixSelector(parser::MatrixSelector { vs, .. })
            if !vs.matchers.or_matchers.is_empty() =>
        {
            return unsupported("`or` within a selector".to_owned());
        }
        _ => {}
    }

    children(expression).into_iter().try_for_each(check_supported)
}
