//! `list`: the VMs of one project or of all, filtered by node and state.

use std::collections::BTreeMap;

use clap::Args;
use novacron_model::compute::vm::{ObservedState, VmState};
use novacron_model::{Object, Vm};

use super::NOUN;
use super::endpoints::{node_of, note_private_address, replace_addresses};
use crate::failure::Result;
use crate::session::Session;
use crate::verbs::list::{by_project, merge, print};
use crate::verbs::{ListArgs, ProjectListArgs};

#[derive(Debug, Clone, Args)]
pub struct VmListArgs {
    /// Show only the VMs on this node; may be repeated
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Show only the VMs in this state, such as running, stopped or failed; may be repeated
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', value_parser = parse_state)]
    states: Vec<String>,
    #[command(flatten)]
    list: ProjectListArgs,
}

impl VmListArgs {
    fn matches(&self, vm: &Object<Vm>) -> bool {
        let is_on_node = self.nodes.iter().any(|node| node_of(vm) == Some(node.as_str()));
        (self.nodes.is_empty() || is_on_node)
            && (self.states.is_empty() || self.states.contains(&vm.status.shown_state()))
    }
}

fn parse_state(text: &str) -> serde_json::Result<String> {
    let state = text.to_ascii_lowercase();
    if state != ObservedState::Frozen.to_string() {
        serde_json::from_value::<VmState>(state.as_str().into())?;
    }
    Ok(state)
}

/// Prints the VMs. A table shows the endpoints that answer here in place of `status.addresses`.
pub async fn list(session: &Session, flags: &VmListArgs) -> Result<()> {
    let args = ListArgs::from(flags.list.clone());
    let is_filtered = !flags.nodes.is_empty() || !flags.states.is_empty();
    let filter = is_filtered.then_some(|vm: &Object<Vm>| flags.matches(vm));
    let mut projects = by_project(session, &NOUN, &args, filter).await?;

    let mut endpoints = BTreeMap::new();
    if session.has_columns() {
        for vms in &mut projects {
            endpoints = replace_addresses(session, vms).await;
        }
    }
    print(session, &NOUN, &args, merge(session, &NOUN, &args, projects))?;

    // The suggested command works only in the VM's own project.
    if !args.all_projects {
        note_private_address(&endpoints);
    }
    Ok(())
}
