//! VM placement flags for `create`, `launch` and `set`.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use novacron_model::compute::vm::{NumaPolicy, VmNodeSelector, VmSpec};
use novacron_model::{Object, Vm};

use crate::failure::Result;
use crate::partial::{Partial, field};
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

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Numa {
    /// Use one cell if the VM fits, otherwise as few as possible
    Preferred,
    /// Use one cell; the VM stays pending until one has capacity
    Strict,
    /// Spread evenly across all cells
    Interleave,
}

impl From<Numa> for NumaPolicy {
    fn from(flag: Numa) -> Self {
        match flag {
            Numa::Preferred => Self::Preferred,
            Numa::Strict => Self::Strict,
            Numa::Interleave => Self::Interleave,
        }
    }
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

    /// Adds the given flags to `spec`, replacing the VM's previous node constraints (`current`).
    pub fn apply(&self, spec: &mut Partial<VmSpec>, current: Option<&Partial<VmNodeSelector>>) {
        spec.set_nonempty(field!(groups), &self.groups);
        spec.set_some(field!(numa), self.numa.map(NumaPolicy::from));
        spec.set_some(field!(pinned), self.pinned);
        spec.set_some(field!(reserve_when_stopped), self.reserve_when_stopped);
        if self.is_empty() {
            return;
        }

        // A merge patch keeps each old label that it does not set to null.
        let mut labels = BTreeMap::<String, Option<String>>::new();
        if let Some(current) = current
            && let Some(old) = current.get(field!(labels)).as_object()
        {
            labels.extend(old.keys().map(|key| (key.clone(), None)));
        }
        for (key, value) in &self.node_labels {
            labels.insert(key.clone(), Some(value.clone()));
        }

        spec.set_or_clear(field!(on?.zone), self.zone.as_ref());
        spec.set(field!(on?.labels), labels);
        spec.set(field!(on?.preferred), self.prefer);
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
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn placement_flags_become_spec_fields() {
        let mut spec = Partial::new();
        PlacementArgs::default().apply(&mut spec, None);
        assert_eq!(json!(spec), json!({}));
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
        args.apply(&mut spec, None);
        let on = json!({"zone": "east", "labels": {"disk": "nvme", "gpu": ""}, "preferred": true});
        let expected =
            json!({"on": on.clone(), "groups": ["db"], "numa": "strict", "pinned": true});
        assert_eq!(json!(spec), expected);
        serde_json::from_value::<novacron_model::compute::vm::VmSpec>(json!(spec)).unwrap();
        let mut patch = Partial::new();
        let args = PlacementArgs { zone: Some("east".into()), ..PlacementArgs::default() };
        args.apply(&mut patch, Some(&Partial::from_json(on)));
        assert_eq!(patch.as_json()["on"]["labels"], json!({"disk": null, "gpu": null}));
        let vm = json!({"spec": {"numa": "strict"}, "status": {"placement": {"cells": [
            {"cell": 0, "cpus": 4, "cpu": 4000, "memory": 4_u64 << 30, "pinned": "2-5"},
            {"cell": 1, "cpus": 0, "cpu": 0, "memory": 1 << 30, "pinned": ""}]}}});
        let expected = "strict: cell 0 with 4 GiB and CPUs 2-5 pinned, cell 1 with 1 GiB";
        assert_eq!(cells(&fixture(vm)), expected);
        assert!(label("disk").is_err() && label("=nvme").is_err());
    }
}
