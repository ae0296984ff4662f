//! Strict parsing of query parameters: unknown and repeated ones are rejected by name.

use std::ops::RangeInclusive;

use novacron_model::{Error, Time};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::problem::{ApiError, ApiResult};

/// The only parameter that may be given several times.
const REPEATABLE: &str = "label";

#[derive(Debug)]
pub struct Params(Vec<(String, String)>);

impl Params {
    pub fn parse(query: &str, known: &[&str]) -> ApiResult<Self> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            if !known.contains(&name.as_ref()) {
                let name: String = name.chars().filter(|c| !c.is_control()).take(64).collect();
                let message = format!("unknown parameter \"{name}\"");
                let hint = match known {
                    [] => "this path takes no parameters".to_owned(),
                    _ => format!("supported parameters: {}", known.join(", ")),
                };
                return Err(ApiError::malformed(Error::invalid(name, message).hint(hint)));
            }
            if name != REPEATABLE && pairs.iter().any(|(key, _)| *key == name) {
                return Err(bad(&name, "given more than once"));
            }
            pairs.push((name.into_owned(), value.into_owned()));
        }
        Ok(Self(pairs))
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn flag(&self, name: &str) -> ApiResult<bool> {
        match self.text(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(bad(name, "not true or false")),
        }
    }

    pub fn number(&self, name: &str, range: RangeInclusive<u64>) -> ApiResult<Option<u64>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse().ok().filter(|number| plain && range.contains(number));
        let (start, end) = (range.start(), range.end());
        number.map(Some).ok_or_else(|| bad(name, &format!("not a number from {start} to {end}")))
    }

    /// RFC 3339, a date, or a duration before now.
    pub fn time(&self, name: &str) -> ApiResult<Option<Time>> {
        let time =
            self.text(name).map(|text| Time::parse_past(text, crate::entropy::now())).transpose();
        time.map_err(|error| bad(name, &error.with_hint()))
    }

    /// Parses a parameter as an enum value.
    pub fn variant<T: DeserializeOwned>(&self, name: &str) -> ApiResult<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        serde_json::from_value(Value::from(text))
            .map(Some)
            .map_err(|error| bad(name, &error.to_string()))
    }
}

pub fn bad(name: &str, what: &str) -> ApiError {
    ApiError::malformed(Error::invalid(name, format!("{name}: {what}")))
}
