//! Reads the settings that are more than a plain TOML value: log filters and durations.

use anyhow::{Result, bail};
use novacron_model::Seconds;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// Rewrites a log filter with the level names that `tracing` knows. `tracing` takes any other word
/// for a module name, and then logs nothing else.
pub fn log_filter(filter: &str) -> Result<String> {
    let directives = filter.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let mut rewritten = Vec::new();
    for directive in directives {
        let (target, word) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        match level(word.trim()) {
            Some(level) => rewritten.push(format!("{target}{level}")),
            None if filter.contains([',', '=', ':', '[', '_']) || is_target(word) => {
                rewritten.push(directive.to_owned());
            }
            None => bail!("[log] level \"{word}\" is not error, warn, info, debug, trace or off"),
        }
    }

    if rewritten.is_empty() {
        bail!("[log] level is empty; write error, warn, info, debug, trace or off");
    }
    Ok(rewritten.join(","))
}

fn level(word: &str) -> Option<&'static str> {
    Some(match word.to_ascii_lowercase().as_str() {
        "off" | "none" => "off",
        "error" | "err" | "critical" | "crit" | "fatal" => "error",
        "warn" | "warning" | "warnings" => "warn",
        "info" | "information" | "informational" | "notice" => "info",
        "debug" | "verbose" => "debug",
        "trace" => "trace",
        _ => return None,
    })
}

/// Whether a single word is a filter: a crate that logs, or a numeric level.
fn is_target(word: &str) -> bool {
    matches!(word, "novacron" | "openraft" | "0" | "1" | "2" | "3" | "4" | "5")
}

/// Decodes `5` or `"5s"`.
pub fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Seconds::deserialize(from).map(|seconds| seconds.0)
}

/// Removes the user, the password and the query from a URL. Any other text stays as it is.
pub fn redact_url(text: &mut String) {
    if text.contains(['@', '?'])
        && let Ok(mut url) = reqwest::Url::parse(text)
    {
        let _ = url.set_username("");
        let _ = url.set_password(None);
        url.set_query(None);
        *text = url.into();
    }
}

/// Decodes a number of days, or a duration such as `"2w"` that is one.
pub fn days<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let text = match toml::Value::deserialize(from)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    if let Ok(days) = text.trim().parse::<u64>() {
        return Ok(days);
    }

    match text.parse::<Seconds>() {
        Ok(Seconds(seconds)) if seconds.is_multiple_of(DAY_SECONDS) => Ok(seconds / DAY_SECONDS),
        _ => Err(D::Error::custom("expected a number of days, such as 30 or \"2w\"")),
    }
}
