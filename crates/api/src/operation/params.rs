//! The parameters of one request, checked against those that its operation declares. Unknown and
//! repeated ones are rejected by name.

use novacron_model::{Error, Seconds, Time};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::param::{Param, ParamKind};
use crate::problem::{ApiError, ApiResult};

#[derive(Default)]
pub struct Params {
    declared: &'static [Param],
    /// Only a list has another number of values than one.
    given: Vec<(&'static str, Vec<String>)>,
}

impl Params {
    pub(crate) fn from_query(query: &str, declared: &'static [Param]) -> ApiResult<Self> {
        let mut params = Self::empty(declared);
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let known = declared.iter().find(|param| param.is_in_query() && param.name == name);
            let param = known.ok_or_else(|| unknown(&name, declared))?;
            let values = match param.kind {
                ParamKind::CommaSeparated => value.split(',').map(str::to_owned).collect(),
                _ => vec![value.into_owned()],
            };
            params.add(param, values)?;
        }
        Ok(params)
    }

    pub(crate) fn empty(declared: &'static [Param]) -> Self {
        Self { declared, given: Vec::new() }
    }

    /// Adds the values of a parameter. Checks flags and numbers. Other values are checked when the
    /// handler parses them.
    pub(crate) fn add(&mut self, param: &Param, values: Vec<String>) -> ApiResult<()> {
        let name = param.name;
        if let Some((_, earlier)) = self.given.iter_mut().find(|(given, _)| *given == name) {
            if !matches!(param.kind, ParamKind::Repeated) {
                return Err(bad(name, "given more than once"));
            }
            earlier.extend(values);
            return Ok(());
        }

        let text = values.first().map_or("", String::as_str);
        match &param.kind {
            ParamKind::Flag if !matches!(text, "true" | "false") => {
                return Err(bad(name, "not true or false"));
            }
            ParamKind::Integer(range) => {
                let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
                if !text.parse().is_ok_and(|number| is_digits && range.contains(&number)) {
                    let expected = format!("from {} to {}", range.start(), range.end());
                    return Err(bad(name, &format!("not a number {expected}")));
                }
            }
            _ => {}
        }

        self.given.push((name, values));
        Ok(())
    }

    pub fn list(&self, name: &str) -> Option<&[String]> {
        debug_assert!(self.declared.iter().any(|param| param.name == name), "{name} is undeclared");
        self.given.iter().find(|(given, _)| *given == name).map(|(_, values)| values.as_slice())
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.list(name)?.first().map(String::as_str)
    }

    pub fn flag(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// The parameter's declared range must fit in `T`.
    pub fn number<T: TryFrom<u64>>(&self, name: &str) -> Option<T> {
        T::try_from(self.text(name)?.parse().ok()?).ok()
    }

    /// RFC 3339, a date, or a duration before now.
    pub fn time(&self, name: &str) -> ApiResult<Option<Time>> {
        let time =
            self.text(name).map(|text| Time::parse_past(text, crate::entropy::now())).transpose();
        time.map_err(|error| bad(name, &error.with_hint()))
    }

    pub fn duration(&self, name: &str) -> ApiResult<Option<Seconds>> {
        let duration = self.text(name).map(str::parse::<Seconds>).transpose();
        duration.map_err(|error| bad(name, &error.with_hint()))
    }

    /// Parses a parameter as an enum value.
    pub fn variant<T: DeserializeOwned>(&self, name: &str) -> ApiResult<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        serde_json::from_value(Value::from(text))
            .map(Some)
            .map_err(|error| bad(name, &error.to_string()))
    }
}

fn unknown(name: &str, declared: &[Param]) -> ApiError {
    let name: String = name.chars().filter(|letter| !letter.is_control()).take(64).collect();
    let message = format!("unknown parameter \"{name}\"");
    let known = declared.iter().filter(|param| param.is_in_query()).map(|param| param.name);
    let hint = match known.collect::<Vec<_>>().as_slice() {
        [] => "this path takes no parameters".to_owned(),
        known => format!("supported parameters: {}", known.join(", ")),
    };
    ApiError::malformed(Error::invalid(name, message).hint(hint))
}

pub fn bad(name: &str, what: &str) -> ApiError {
    ApiError::malformed(Error::invalid(name, format!("{name}: {what}")))
}
