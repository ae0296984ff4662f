//! Prints results to stdout as JSON, YAML or text. Notes and progress go to stderr.

use std::io::{self, Write};

use serde_json::Value;

use crate::failure::{Failure, Result};
use crate::globals::Format;

/// Prints a line of text.
pub fn line(text: impl AsRef<str>) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_ref().as_bytes())?;
    out.write_all(b"\n")?;
    Ok(out.flush()?)
}

/// Prints raw bytes.
pub fn bytes(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// Prints a note to stderr, and completes the commands that it suggests.
pub fn note(text: impl AsRef<str>) {
    // A closed stderr is not a failure.
    let _ = writeln!(io::stderr(), "{}", crate::suggestion::complete(text.as_ref()));
}

/// Prints a value as JSON or YAML, or in table format the text that `table` returns.
pub fn value(format: Format, value: &Value, table: impl FnOnce() -> String) -> Result<()> {
    line(render(format, value, table)?.trim_end())
}

fn render(format: Format, value: &Value, table: impl FnOnce() -> String) -> Result<String> {
    match format {
        Format::Table => Ok(table()),
        Format::Json => serde_json::to_string_pretty(value)
            .map_err(|error| Failure::failed(format!("cannot format the output as JSON: {error}"))),
        Format::Yaml => yaml(value),
    }
}

/// Prints one value of a stream: a JSON line, a YAML document, or the text that `table` returns.
pub fn streamed(format: Format, value: &Value, table: impl FnOnce() -> String) -> Result<()> {
    match format {
        Format::Table => line(table()),
        Format::Json => line(value.to_string()),
        Format::Yaml => line(format!("---\n{}", yaml(value)?.trim_end())),
    }
}

pub fn yaml(value: &Value) -> Result<String> {
    serde_norway::to_string(value)
        .map_err(|error| Failure::failed(format!("cannot format the output as YAML: {error}")))
}
