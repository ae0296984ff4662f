//! Finds the VMs that a plan selects in its hypervisor's inventory.

use std::collections::BTreeMap;

use novacron_model::compute::bulk_import::{BulkImportSpec, VMS_MAX};
use novacron_model::compute::hypervisor::discovered;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::text::excerpt;
use novacron_model::{Error, Name};
use novacron_store::Snapshot;

use crate::compute::hypervisor::inventory::stored_vms;

/// The paths by which the folder of each VM is known, by the VM's ID.
pub type Folders = BTreeMap<String, Vec<String>>;

pub(super) struct Selected {
    pub vm: VmInfo,
    pub name: Option<Name>,
    pub order: u32,
}

#[derive(Default)]
pub(super) struct Selection {
    /// In their order.
    pub vms: Vec<Selected>,
    /// One for each name, pattern and folder that selects nothing.
    pub errors: Vec<Error>,
}

/// The IDs of the VMs that a check must inspect.
pub fn wanted_sources(state: &Snapshot, spec: &BulkImportSpec, folders: &Folders) -> Vec<String> {
    select(state, spec, folders).vms.into_iter().map(|selected| selected.vm.id).collect()
}

/// Resolves the plan's names, patterns and folders to VMs, in the order of their cutovers. A VM
/// that is selected twice keeps its first name and order. A selector that finds nothing adds an
/// error to the result. Selecting more than `VMS_MAX` VMs is an error too, and returns none of
/// them. Patterns and folders skip templates.
pub(super) fn select(state: &Snapshot, spec: &BulkImportSpec, folders: &Folders) -> Selection {
    let hypervisor = spec.hypervisor.as_str();
    let mut inventory = stored_vms(state, hypervisor);
    inventory.sort_by(|left, right| (&left.name, &left.id).cmp(&(&right.name, &right.id)));

    let mut selection = Selection::default();
    for listed in &spec.vms {
        match discovered::find(&inventory, hypervisor, &listed.source) {
            Ok(vm) => selection.add(vm, listed.name.clone(), listed.order),
            Err(error) => selection.errors.push(error),
        }
    }

    // A VM that only a pattern or a folder selects comes after all named ones.
    let last_order = spec.vms.iter().map(|listed| listed.order + 1).max().unwrap_or(0);
    let mut add_all = |criterion: String, is_selected: &dyn Fn(&VmInfo) -> bool| {
        let found: Vec<_> = inventory.iter().filter(|vm| !vm.template && is_selected(vm)).collect();
        if found.is_empty() {
            let hint = format!("see `novacron hypervisor vms {hypervisor}`");
            selection.errors.push(Error::conflict(format!("no VM {criterion}")).hint(hint));
        }
        for vm in found {
            // Without a given name, the copy's name is derived from the source's.
            selection.add(vm, None, last_order);
        }
    };

    for pattern in &spec.patterns {
        add_all(format!("matches \"{}\"", excerpt(pattern)), &|vm| matches(pattern, &vm.name));
    }
    for folder in &spec.folders {
        let contains = |vm: &VmInfo| {
            let Some(paths) = folders.get(&vm.id) else { return false };
            paths.iter().any(|path| is_within(path, folder))
        };
        add_all(format!("is in folder \"{}\"", excerpt(folder)), &contains);
    }

    if selection.vms.len() > VMS_MAX {
        let message = format!("the plan selects more than {VMS_MAX} VMs");
        selection.errors.push(Error::conflict(message).hint("split it into several plans"));
        selection.vms.clear();
    }
    selection.vms.sort_by_key(|selected| selected.order);
    selection
}

impl Selection {
    /// Adds a VM unless it is selected already. The list stops growing one past the limit, which is
    /// enough to tell that the limit is exceeded.
    fn add(&mut self, vm: &VmInfo, name: Option<Name>, order: u32) {
        let is_new = || self.vms.iter().all(|selected| selected.vm.id != vm.id);
        if self.vms.len() <= VMS_MAX && is_new() {
            self.vms.push(Selected { vm: vm.clone(), name, order });
        }
    }
}

fn is_within(path: &str, folder: &str) -> bool {
    let mut names = path.split('/').filter(|name| !name.is_empty());
    folder.split('/').filter(|name| !name.is_empty()).all(|wanted| names.next() == Some(wanted))
}

/// Whether the whole name matches a glob pattern, in which `*` stands for any text and `?` for one
/// character. After a mismatch, only the latest `*` needs to take more text.
fn matches(pattern: &str, name: &str) -> bool {
    let pattern: Vec<char> = pattern.chars().collect();
    let name: Vec<char> = name.chars().collect();

    let mut in_pattern = 0;
    let mut in_name = 0;
    // The positions after the latest `*`, and after the text that it has taken so far.
    let mut latest_star = None;
    while in_name < name.len() {
        match (pattern.get(in_pattern), latest_star) {
            (Some('*'), _) => {
                in_pattern += 1;
                latest_star = Some((in_pattern, in_name));
            }
            (Some(&wanted), _) if wanted == '?' || wanted == name[in_name] => {
                in_pattern += 1;
                in_name += 1;
            }
            (_, Some((after_star, taken))) => {
                // Backtrack, with one more character for the `*`.
                in_pattern = after_star;
                in_name = taken + 1;
                latest_star = Some((in_pattern, in_name));
            }
            (_, None) => return false,
        }
    }

    pattern[in_pattern..].iter().all(|rest| *rest == '*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, name) in [("web-*", "web-01"), ("*b*-?", "abb-ü"), ("*", ""), ("a", "a")] {
            assert!(matches(pattern, name), "{pattern}");
        }
        for (pattern, name) in [("web-?", "web-01"), ("eb*", "web"), ("*a", "ab"), ("[a]", "a")] {
            assert!(!matches(pattern, name), "{pattern}");
        }
    }

    #[test]
    fn a_folder_contains_its_subfolders_but_not_its_namesakes() {
        assert!(is_within("/prod/web/eu", "prod/web/") && is_within("/prod", "/"));
        assert!(!is_within("/prod/web2", "/prod/web") && !is_within("/prod", "/prod/web"));
    }
}
