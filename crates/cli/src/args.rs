//! Shared command-line arguments and value parsers.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::Args;
use novacron_model::request::Draft;
use novacron_model::units::Measure;
use novacron_model::{Bytes, Error, Kind, Seconds};

use crate::partial::{Partial, field};

/// A clap value parser that appends the error's hint to its message.
pub fn typed<T: FromStr<Err = Error>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: Error| error.with_hint())
}

/// Parses an amount of memory.
pub fn memory_size(text: &str) -> Result<Bytes, String> {
    Bytes::parse_as(text, Measure::Memory).map_err(|error| error.with_hint())
}

/// Parses the size of a disk.
pub fn storage_size(text: &str) -> Result<Bytes, String> {
    Bytes::parse_as(text, Measure::Storage).map_err(|error| error.with_hint())
}

/// Parses a number of bytes per second.
pub fn bandwidth(text: &str) -> Result<Bytes, String> {
    Bytes::parse_as(text, Measure::Bandwidth).map_err(|error| error.with_hint())
}

/// A new size: `30G`, or `+20G` for that much more than the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewSize {
    Total(Bytes),
    Increase(Bytes),
}

impl NewSize {
    /// Parses the new size of a disk.
    pub fn storage(text: &str) -> Result<Self, String> {
        match text.trim().strip_prefix('+') {
            Some(increase) => storage_size(increase).map(Self::Increase),
            None => storage_size(text).map(Self::Total),
        }
    }
}

/// Rounds a VM's memory up to a whole MiB, and says so if that changes it.
pub fn whole_mib(memory: Bytes) -> Bytes {
    let rounded = memory.round_up(Bytes::MIB);
    if rounded != memory && memory.0 > Bytes::MIB {
        let mib = rounded.0 / Bytes::MIB;
        crate::output::note(format!("memory is rounded up to {mib} MiB"));
    }
    rounded
}

/// Whether and how long to wait for a task.
#[derive(Debug, Clone, Default, Args)]
pub struct WaitArgs {
    /// Print the task ID instead of waiting for the task
    #[arg(long)]
    pub no_wait: bool,

    /// Stop waiting after this time (60s, 5m); the task keeps running
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    pub timeout: Option<Seconds>,
}

/// Labels to set or, in the form `KEY-`, to remove.
#[derive(Debug, Clone, Default, Args)]
pub struct LabelArgs {
    /// Set a label (KEY=VALUE) or remove it (KEY-); may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    labels: Vec<(String, Option<String>)>,
}

impl LabelArgs {
    /// The labels as a merge patch of `meta.labels`, or `None` if no label was given.
    pub fn patch(&self) -> Option<BTreeMap<String, Option<String>>> {
        if self.labels.is_empty() {
            return None;
        }
        Some(self.labels.iter().cloned().collect())
    }

    /// The labels of a new object, which has none to remove.
    pub fn values(&self) -> BTreeMap<String, String> {
        self.labels.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect()
    }
}

fn label(text: &str) -> Result<(String, Option<String>), String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) if !key.is_empty() => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) if !key.is_empty() => Ok((key.to_owned(), None)),
        _ => Err("write KEY=VALUE, or KEY- to remove the label".to_owned()),
    }
}

/// Builds the request body that creates an object with the given name, labels and spec.
pub fn draft<K: Kind>(
    name: &str,
    labels: &LabelArgs,
    spec: &Partial<K::Spec>,
) -> Partial<Draft<K>> {
    let mut draft = Partial::<Draft<K>>::new();
    draft.set(field!(meta.name), name);
    draft.set_nonempty(field!(meta.labels), labels.values());
    draft.set(field!(spec), spec);
    draft
}

#[cfg(test)]
mod tests {
    use novacron_model::Vm;
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_are_set_and_removed() {
        assert_eq!(label("a=b=c"), Ok(("a".into(), Some("b=c".into()))));
        assert_eq!(label("a="), Ok(("a".into(), Some(String::new()))));
        assert_eq!(label("a-"), Ok(("a".into(), None)));
        for bad in ["", "a", "=b", "-"] {
            assert!(label(bad).is_err(), "{bad}");
        }
        let args = LabelArgs { labels: vec![("a".into(), Some("1".into())), ("b".into(), None)] };
        assert_eq!(json!(args.patch()), json!({"a": "1", "b": null}));
        let draft = json!(draft::<Vm>("web", &args, &Partial::new()));
        assert_eq!(draft, json!({"meta": {"name": "web", "labels": {"a": "1"}}, "spec": {}}));
    }

    #[test]
    fn invalid_value_error_includes_the_hint() {
        let error = typed::<Seconds>("soon").unwrap_err();
        assert!(error.contains("\"soon\"") && error.contains("60s"), "{error}");
    }
}
