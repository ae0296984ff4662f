//! Reports whether this node has applied the changed rules of its NICs' security groups.

use std::collections::BTreeMap;

use novacron_model::network::security_group::{NODES, SecurityGroupNode};
use novacron_model::{Error, Network, Result, SecurityGroup, key};
use novacron_network::driver::Failures;
use novacron_store::{Key, ReadExt, Snapshot, object, version};

use super::{data_path, network_keys};
use crate::node::{Node, project_of};
use crate::report;

/// `applied` is the store's snapshot from before the data path was applied.
pub(super) async fn report(node: &Node, applied: &Snapshot, failures: &Failures) -> Result<()> {
    let groups_by_network = data_path::local_groups(node).await;
    if groups_by_network.is_empty() || !node.has_version(version::RULE_REPORTS) {
        return Ok(());
    }

    // A group is in effect only if it is on each of its networks.
    let mut errors: BTreeMap<Key, Option<&Error>> = BTreeMap::new();
    for network_key in network_keys(applied) {
        // A network that cannot be read has no rules applied, so its groups stay pending.
        let Some(network) =
            object::get_spec::<Network>(applied, network_key.as_str()).skip_undecodable()
        else {
            continue;
        };
        let project = Some(project_of(&network_key)?);
        for name in groups_by_network.get(&network.meta.uid).into_iter().flatten() {
            let group_key = Key::from(key::object::<SecurityGroup>(project, name.as_str()));
            let error = errors.entry(group_key).or_default();
            *error = error.or(failures.networks.get(&network.meta.uid));
        }
    }

    for (group_key, error) in errors {
        report_group(node, applied, &group_key, error).await?;
    }
    Ok(())
}

async fn report_group(
    node: &Node,
    applied: &Snapshot,
    group_key: &Key,
    error: Option<&Error>,
) -> Result<()> {
    let group = object::get_spec::<SecurityGroup>(applied, group_key.as_str())?;
    let Some(group) = group.filter(|group| SecurityGroup::has_changed(&group.meta)) else {
        return Ok(());
    };

    let current = SecurityGroupNode {
        node: node.config.node.clone(),
        generation: group.meta.generation,
        error: error.map(|error| error.message.clone()),
    };
    let state = node.store.snapshot();
    let section = format!("{NODES}/{}", node.name());
    if object::section(&state, group_key.as_str(), &section)?.as_ref() == Some(&current) {
        return Ok(());
    }

    // A group that was created again under this name has generations of its own.
    let txn = report::section(&state, group_key, &section, &current)?
        .require(report::unchanged(applied, group_key.as_str()));
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
