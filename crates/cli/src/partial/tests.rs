//! Tests of partial objects and of field paths.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use novacron_model::compute::vm::{CloudInit, Run, VmSpec};
use novacron_model::monitoring::alert_rule::AlertRuleSpec;
use novacron_model::{Object, Seconds, Vm, strict};
use serde_json::json;

use super::{Partial, field};

#[test]
fn flags_that_were_not_given_are_not_sent() {
    let mut spec = Partial::<VmSpec>::new();
    spec.set_some(field!(cloud_init?.hostname), None::<&str>);
    spec.set_if_true(field!(tpm), false);
    spec.set_nonempty(field!(groups), Vec::<String>::new());
    spec.set_nonempty(field!(cloud_init), Partial::<CloudInit>::new());
    spec.set_clearable(field!(profile), None);
    assert!(spec.is_empty());
}

#[test]
fn a_nested_field_creates_its_parent_and_keeps_its_siblings() {
    let mut spec = Partial::<VmSpec>::new().with(field!(run), Run::Running);
    spec.set(field!(cloud_init?.hostname), "web");
    spec.set(field!(cloud_init?.password), "secret");
    strict::decode::<VmSpec>(spec.as_json()).unwrap();

    spec.remove(field!(cloud_init?.password));
    spec.remove(field!(container?.image));
    assert_eq!(json!(spec), json!({"run": "running", "cloud_init": {"hostname": "web"}}));
}

#[test]
fn a_cleared_field_is_null() {
    let mut spec = Partial::<VmSpec>::new();
    spec.clear(field!(tuning));
    spec.set_clearable(field!(profile), Some(""));
    spec.set_or_clear(field!(max_cpus), None::<u32>);
    spec.set(field!(on?.labels), BTreeMap::from([("gpu".to_owned(), None::<String>)]));

    let expected =
        json!({"tuning": null, "profile": null, "max_cpus": null, "on": {"labels": {"gpu": null}}});
    assert_eq!(json!(spec), expected);
    assert!(!spec.has(field!(tuning)));
}

#[test]
fn a_changed_list_keeps_unknown_fields() {
    let vm = json!({"spec": {"nics": [{"network": "lan", "future": 1}]}});
    let mut nics = field!(Object<Vm>, spec).partial(&vm).items(field!(nics?));
    nics[0].set(field!(network), "dmz");
    assert_eq!(json!(nics), json!([{"network": "dmz", "future": 1}]));
}

#[test]
fn a_field_decodes_even_if_its_object_does_not() {
    let vm = json!({"spec": {"run": "running", "firmware": "future"}});
    assert_eq!(field!(Object<Vm>, spec.run).decode(&vm), Ok(Run::Running));
    assert_eq!(field!(Object<Vm>, status.runtime?.reason).decode(&vm), Ok(None));
    assert!(field!(Object<Vm>, spec.firmware).decode(&vm).is_err());
    assert!(field!(Object<Vm>, spec.run).equals(&vm, Run::Running));
}

#[test]
fn a_renamed_field_is_sent_under_its_json_name() {
    let spec = Partial::<AlertRuleSpec>::new().with(field!(pending as "for"), Seconds(60));
    assert_eq!(strict::decode::<AlertRuleSpec>(spec.as_json()).unwrap().pending, Seconds(60));
}

/// The compiler cannot tell `field!` about serde's attributes.
#[test]
fn the_model_renames_only_known_fields_and_flattens_none() {
    let mut found = renaming_attributes(Path::new("../model/src"));
    found.sort();
    let known = ["rename = \"for\"", "rename = \"match\"", "rename = \"type\""];
    assert_eq!(found, known, "write `field!(NAME as \"KEY\")` for such a field, then list it here");
}

fn renaming_attributes(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.flat_map(|entry| renaming_attributes(&entry.unwrap().path())).collect();
    }

    let source = fs::read_to_string(path).unwrap();
    let attributes = source.split("#[serde(").skip(1).filter_map(|rest| rest.split(")]").next());
    let options = attributes.flat_map(|attribute| attribute.split(',')).map(str::trim);
    let renaming = options.filter(|option| option.starts_with("rename =") || *option == "flatten");
    renaming.map(str::to_owned).collect()
}
