//! Parses YAML that users supply, within limits on size, depth and alias expansion.
//!
//! A few kilobytes of aliases can expand to gigabytes, and deep nesting takes the parser quadratic
//! time. So a first pass measures the document from the parser's events, without building it, and
//! stops at the first limit that it exceeds.
//!
//! `docs/decisions/0039-yaml-is-read-by-libyaml.md` explains the choice of the parser.

mod events;

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::json::UniqueKeys;
use events::{Event, Events};

/// Maximum length of the text, and of all its scalars and tags after alias expansion.
pub const MAX_BYTES: usize = 4 << 20;
/// Maximum nesting of mappings and sequences after alias expansion.
pub const MAX_DEPTH: usize = 64;
/// Maximum number of keys, values and collections after alias expansion.
pub const MAX_VALUES: usize = 100_000;

/// Why a text was refused. The message reads as a predicate: "network config {error}".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    #[error("is not valid YAML: {0}")]
    Syntax(String),
    #[error("is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("has more than {MAX_VALUES} values after its YAML aliases are expanded")]
    TooManyValues,
    #[error("is larger than {} MiB after its YAML aliases are expanded", MAX_BYTES >> 20)]
    TooLarge,
    #[error("must be a YAML mapping")]
    NotMapping,
}

/// Parses one document. A duplicate key is an error.
pub fn parse(text: &str) -> Result<Value, YamlError> {
    deserialize::<UniqueKeys>(text).map(|document| document.0)
}

fn deserialize<T: DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    check(text)?;
    serde_norway::from_str(text).map_err(|error| YamlError::Syntax(error.to_string()))
}

/// Parses one document that is a mapping. An empty document is an empty mapping. Of duplicate keys
/// the last one wins, as in cloud-init.
pub fn parse_mapping(text: &str) -> Result<Map<String, Value>, YamlError> {
    match deserialize::<Value>(text)? {
        Value::Object(mapping) => Ok(mapping),
        Value::Null => Ok(Map::new()),
        _ => Err(YamlError::NotMapping),
    }
}

/// Checks syntax and limits only, for a document that another program will read.
pub fn check(text: &str) -> Result<(), YamlError> {
    if text.len() > MAX_BYTES {
        return Err(YamlError::TooLarge);
    }
    let mut events = Events::new(text)?;
    let mut meter = Meter::default();
    while let Some(event) = events.read().map_err(|error| blame_tab(text, error))? {
        meter.add(event)?;
    }
    Ok(())
}

/// Names a tab in the indentation of the offending line, which libyaml's message does not.
fn blame_tab(text: &str, error: YamlError) -> YamlError {
    let YamlError::Syntax(message) = &error else { return error };
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    let is_blamed = |number: usize| message.contains(&format!("at line {number} "));
    if text.lines().zip(1..).any(|(line, number)| has_tab(line) && is_blamed(number)) {
        return YamlError::Syntax(format!("{message}; indent with spaces, not tabs"));
    }
    error
}

/// Writes a document with every string quoted. cloud-init reads YAML 1.1, in which an unquoted
/// `12:34:56` is a number and `no` is a boolean.
pub fn to_quoted(document: &Value) -> String {
    let json = match document.as_object().filter(|mapping| !mapping.is_empty()) {
        Some(mapping) => mapping.iter().fold(String::new(), |mut lines, (key, value)| {
            let _ = writeln!(lines, "{}: {value}", Value::from(key.as_str()));
            lines
        }),
        None => format!("{document}\n"),
    };

    let mut yaml = String::with_capacity(json.len());
    for c in json.chars() {
        // JSON allows these in a string; YAML 1.1 refuses them or reads a line break.
        if matches!(c, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}') {
            let _ = write!(yaml, "\\u{:04x}", u32::from(c));
        } else {
            yaml.push(c);
        }
    }
    yaml
}

/// The size of a node with its aliases expanded.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
    depth: usize,
}

/// A mapping or sequence whose end has not been read yet.
struct OpenCollection {
    anchor: Option<String>,
    /// The totals of the document before this collection.
    before: Size,
    /// The depth of its deepest child so far.
    child_depth: usize,
}

#[derive(Default)]
struct Meter {
    total: Size,
    open: Vec<OpenCollection>,
    anchors: BTreeMap<String, Size>,
}

impl Meter {
    fn add(&mut self, event: Event) -> Result<(), YamlError> {
        match event {
            Event::Scalar { anchor, bytes } => {
                let size = Size { values: 1, bytes, depth: 0 };
                self.count(size)?;
                self.define(anchor, size)
            }
            Event::Alias(name) => {
                let size = self.anchors.get(&name).copied().ok_or_else(|| {
                    YamlError::Syntax(format!("alias *{name} is undefined or refers to itself"))
                })?;
                self.count(size)
            }
            Event::CollectionStart { anchor, bytes } => {
                let before = self.total;
                self.count(Size { values: 1, bytes, depth: 1 })?;
                self.open.push(OpenCollection { anchor, before, child_depth: 0 });
                Ok(())
            }
            Event::CollectionEnd => self.close(),
        }
    }

    fn count(&mut self, size: Size) -> Result<(), YamlError> {
        self.total.values += size.values;
        self.total.bytes += size.bytes;
        self.note_child_depth(size.depth);
        if self.open.len() + size.depth > MAX_DEPTH {
            Err(YamlError::TooDeep)
        } else if self.total.values > MAX_VALUES {
            Err(YamlError::TooManyValues)
        } else if self.total.bytes > MAX_BYTES {
            Err(YamlError::TooLarge)
        } else {
            Ok(())
        }
    }

    fn close(&mut self) -> Result<(), YamlError> {
        let Some(OpenCollection { anchor, before, child_depth }) = self.open.pop() else {
            return Ok(());
        };
        let size = Size {
            values: self.total.values - before.values,
            bytes: self.total.bytes - before.bytes,
            depth: child_depth + 1,
        };
        self.note_child_depth(size.depth);
        self.define(anchor, size)
    }

    fn note_child_depth(&mut self, depth: usize) {
        if let Some(parent) = self.open.last_mut() {
            parent.child_depth = parent.child_depth.max(depth);
        }
    }

    /// Refuses a second definition, as cloud-init does. `serde_norway` would resolve later aliases to
    /// a different node than the one measured here.
    fn define(&mut self, anchor: Option<String>, size: Size) -> Result<(), YamlError> {
        let Some(name) = anchor else { return Ok(()) };
        if self.anchors.contains_key(&name) {
            return Err(YamlError::Syntax(format!("anchor &{name} is defined twice")));
        }
        self.anchors.insert(name, size);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(depth: usize, inner: &str) -> String {
        format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth))
    }

    #[test]
    fn ordinary_documents_and_their_aliases_are_read() {
        let text = "\u{feff}a: &dns [1.1.1.1, \"[[[\"]\r\nb: *dns\r\nc: [\n1,\n]\n";
        let dns = json!(["1.1.1.1", "[[["]);
        assert_eq!(parse(text), Ok(json!({"a": dns, "b": dns, "c": [1]})));
        assert_eq!(parse_mapping("# nothing\n"), Ok(Map::new()));
        assert_eq!(parse_mapping("- a"), Err(YamlError::NotMapping));
    }

    /// Stored VMs and users' files may hold these, so another parser must read them alike.
    #[test]
    fn syntax_on_which_parsers_disagree_is_read_as_by_cloud_init() {
        let cases = [
            ("a: [su, -, root]", json!({"a": ["su", "-", "root"]})),
            ("a: [tar, xf, -]", json!({"a": ["tar", "xf", "-"]})),
            ("a: \"x\"#comment", json!({"a": "x"})),
            ("a: [x,#comment\n y]", json!({"a": ["x", "y"]})),
            ("a: |\n  x", json!({"a": "x"})),
            ("a: >\n  x", json!({"a": "x"})),
            ("a: 12e45678", json!({"a": "12e45678"})),
            ("a: &key x\n*key: y", json!({"a": "x", "x": "y"})),
            ("a: [?x]", json!({"a": [{"x": null}]})),
            ("a: \"x\ny\u{85}z\"", json!({"a": "x y z"})),
            ("a: x\u{2028}b: 1", json!({"a": "x", "b": 1})),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Ok(expected), "{text:?}");
        }
    }

    /// cloud-init reads these differently, but users' files rely on what releases have read.
    #[test]
    fn scalars_keys_and_tags_keep_their_released_meaning() {
        let cases = [
            ("[yes, no, on, True, ~, .inf]", json!(["yes", "no", "on", true, null, null])),
            ("[0644, 1_000, 12:34:56]", json!(["0644", "1_000", "12:34:56"])),
            ("[0o17, 1e3]", json!([15, 1000.0])),
            ("[!!binary aGk=, !!timestamp 2024-01-01]", json!(["aGk=", "2024-01-01"])),
            ("{0x1: a, ~: b, !!int 2: c}", json!({"0x1": "a", "~": "b", "2": "c"})),
            ("<<: {a: 1}", json!({"<<": {"a": 1}})),
            ("a: [\n\t1]", json!({"a": [1]})),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn a_syntax_error_does_not_quote_its_line() {
        for text in ["password: \"hunter2", "password: hunter2: x", "a: hunter2\na: hunter2"] {
            let message = parse(text).unwrap_err().to_string();
            assert!(!message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn a_duplicate_key_is_named() {
        let message = parse("spec:\n  cpus: 4\n  cpus: 2\n").unwrap_err().to_string();
        assert!(message.contains("duplicate key \"cpus\""), "{message}");
    }

    #[test]
    fn written_strings_are_quoted() {
        let document = json!({"a": "12:34:56", "b": ["no", 1], "c": "\u{85}ä"});
        let text = to_quoted(&document);
        assert_eq!(text, "\"a\": \"12:34:56\"\n\"b\": [\"no\",1]\n\"c\": \"\\u0085ä\"\n");
        assert_eq!(parse(&text), Ok(document));
    }

    #[test]
    fn alias_expansion_is_limited() {
        let flat = format!("a: &a [{}]\nb: [{}]", "x,".repeat(15_000), "*a,".repeat(10_000));
        assert_eq!(parse(&flat), Err(YamlError::TooManyValues));
        let mut doubling = vec!["a0: &a0 [x, x]".to_owned()];
        doubling.extend((1..40).map(|n| format!("a{n}: &a{n} [*a{m}, *a{m}]", m = n - 1)));
        assert_eq!(parse(&doubling.join("\n")), Err(YamlError::TooManyValues));
        let long = format!("a: &a {}\nb: [{}]", "x".repeat(30_000), "*a,".repeat(10_000));
        assert_eq!(parse(&long), Err(YamlError::TooLarge));
        let tags = format!("%TAG !t! {}\n--- [{}]", "x".repeat(30_000), "!t!a b,".repeat(4000));
        assert_eq!(parse(&tags), Err(YamlError::TooLarge));
    }

    #[test]
    fn depth_is_limited_also_through_aliases() {
        assert!(parse(&nested(MAX_DEPTH, "x")).is_ok());
        assert_eq!(parse(&nested(MAX_DEPTH + 1, "x")), Err(YamlError::TooDeep));
        assert_eq!(parse(&nested(1_000_000, "x")), Err(YamlError::TooDeep));
        assert_eq!(parse(&"- ".repeat(30_000)), Err(YamlError::TooDeep));
        let aliased = format!("a: &a {}\nb: {}", nested(40, "x"), nested(40, "*a"));
        assert_eq!(parse(&aliased), Err(YamlError::TooDeep));
    }

    #[test]
    fn syntax_errors_name_their_cause() {
        let message = |text| check(text).unwrap_err().to_string();
        assert!(message("a:\n\t- b").contains("at line 2"));
        assert!(message("a:\n\t- b").contains("not tabs"));
        assert!(message("a: &a [*a]").contains("*a is undefined or refers to itself"));
        assert!(message("[&a x, &a y, *a, &b z]").contains("&a is defined twice"));
        assert!(message("a: \0").contains("control characters"));
    }
}
