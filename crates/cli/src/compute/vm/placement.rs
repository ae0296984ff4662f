//! VM placement flags for `create`, `launch` and `set`.

use clap::{Args, ValueEnum};
use novacron_model::{Object, Vm};
use serde_json::{Map, Value, json};

use super::hardware::api_name;
use crate::args::put;
use crate::failure::Result;
use crate::table::text;

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Placement")]
pub struct PlacementArgs {
    /// Placement group to join; may be repeated
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Run only on nodes in this zone
    #[arg(long)]
    pub zone: Option<String>,
    /// Run only on nodes with this label; may be repeated
    #[arg(long = "node-label", visible_alias = "node-selector", value_name = "KEY=VALUE", value_parser = label)]
    pub node_labels: Vec<(String, String)>,
    /// Fall back to other nodes if no matching node has capacity
    #[arg(long)]
    pub prefer: bool,
    /// NUMA policy for memory and vCPUs on nodes with several NUMA cells
    #[arg(long, value_enum, value_name = "POLICY")]
    pub numa: Option<Numa>,
    /// Pin each vCPU to a dedicated physical CPU
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub pinned: Option<bool>,
    /// Keep the CPUs and memory reserved while the VM is stopped, so that it can always start
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub reserve_when_stopped: Option<bool>,
}

#[derive(Debug, Clone, Copy, ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Numa {
    /// Use one cell if the VM fits, otherwise as few as possible
    Preferred,
    /// Use one cell; the VM stays pending until one has capacity
    Strict,
    /// Spread evenly across all cells
    Interleave,
}

fn label(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write KEY=VALUE".to_owned())
}

impl PlacementArgs {
    /// Whether no node constraint (zone or label) was given.
    pub fn is_empty(&self) -> bool {
        self.zone.is_none() && self.node_labels.is_empty()
    }

    /// Adds the given flags to `spec`, replacing the VM's previous node constraints (`had`).
    pub fn put(&self, spec: &mut Value, current: Option<&Value>) {
        if !self.groups.is_empty() {
            spec["groups"] = json!(self.groups);
        }
        put(spec, "numa", self.numa.as_ref().map(api_name));
        put(spec, "pinned", self.pinned);
        put(spec, "reserve_when_stopped", self.reserve_when_stopped);
        if self.is_empty() {
            return;
        }
        let current =
            current.and_then(|current| current["labels"].as_object()).into_iter().flatten();
        // In a merge patch, null removes a key.
        let mut labels: Map<String, Value> =
            current.map(|(key, _)| (key.clone(), Value::Null)).collect();
        labels.extend(self.node_labels.iter().map(|(key, value)| (key.clone(), json!(value))));
        spec["on"] = json!({"zone": self.zone, "labels": labels, "preferred": self.prefer});
    }
}

/// Whether the VM holds its CPUs and memory while it is stopped; empty if that is not notable.
pub fn reservation(vm: &Object<Vm>) -> String {
    match &vm.status.placement {
        Some(placement) if placement.released => "none while it is stopped".to_owned(),
        _ if vm.spec.reserve_when_stopped => "kept while it is stopped".to_owned(),
        _ => String::new(),
    }
}

/// Formats the NUMA placement: `strict: cell 0 with 4 GiB and CPUs 2-5 pinned`.
pub fn cells(vm: &Object<Vm>) -> String {
    let policy = text(&vm.spec.numa);
    let shares = vm.status.placement.iter().flat_map(|placement| &placement.cells);
    let shares: Vec<String> = shares
        .map(|share| {
            let pinned = if share.pinned.is_empty() {
                String::new()
            } else {
                format!(" and CPUs {} pinned", share.pinned)
            };
            format!("cell {} with {}{pinned}", share.cell, share.memory)
        })
        .collect();
    match shares.as_slice() {
        [] => policy,
        shares => format!("{policy}: {}", shares.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::fixture;

    #[test]
    fn placement_flags_become_spec_fields() {
        let mut spec = json!({});
        PlacementArgs::default().put(&mut spec, None);
        assert_eq!(spec, json!({}));
        let node_labels = vec![label("disk=nvme").unwrap(), label("gpu=").unwrap()];
        let groups = vec!["db".to_owned()];
        let args = PlacementArgs {
            groups,
            zone: Some("east".into()),
            node_labels,
            prefer: true,
            numa: Some(Numa::Strict),
            pinned: Some(true),
            reserve_when_stopped: None,
        };
        args.put(&mut spec, None);
        let on = json!({"zone": "east", "labels": {"disk": "nvme", "gpu": ""}, "preferred": true});
        let expected =
            json!({"on": on.clone(), "groups": ["db"], "numa": "strict", "pinned": true});
        assert_eq!(spec, expected);
        serde_json::from_value::<novacron_model::compute::vm::VmSpec>(spec).unwrap();
        let mut patch = json!({});
        let args = PlacementArgs { zone: Some("east".into()), ..PlacementArgs::default() };
        args.put(&mut patch, Some(&on));
        assert_eq!(patch["on"]["labels"], json!({"disk": null, "gpu": null}));
        let vm = json!({"spec": {"numa": "strict"}, "status": {"placement": {"cells": [
            {"cell": 0, "cpus": 4, "cpu": 4000, "memory": 4_u64 << 30, "pinned": "2-5"},
            {"cell": 1, "cpus": 0, "cpu": 0, "memory": 1 << 30, "pinned": ""}]}}});
        let expected = "strict: cell 0 with 4 GiB and CPUs 2-5 pinned, cell 1 with 1 GiB";
        assert_eq!(cells(&fixture(vm)), expected);
        assert!(label("disk").is_err() && label("=nvme").is_err());
    }
}
