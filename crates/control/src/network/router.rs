//! Admission of routed networks. A router is only a name that networks of one project share.

use novacron_model::network::{NetworkSpec, router_row};
use novacron_model::{Error, Name, Network, Object, Project, Result, key};
use novacron_store::{Put, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{ProjectRef, require_unchanged_record};

/// A node links every pair of them.
const NETWORKS_MAX: usize = 16;

/// The other networks that have the router of this one.
pub(super) fn siblings(
    state: &Snapshot,
    project: Uuid,
    network: &Object<Network>,
) -> Result<Vec<Object<Network>>> {
    let Some(router) = &network.spec.router else { return Ok(Vec::new()) };
    let (index, value) = router_row(project, router);
    let mut networks = object::try_indexed::<Network>(state, &index, &value)?;
    networks.retain(|other| other.meta.uid != network.meta.uid);
    Ok(networks)
}

/// Checks that the network's router has room for it, and that its subnets overlap none of the
/// router's other networks.
///
/// Also rewrites the project's record in `txn`, so that concurrent requests are checked one after
/// the other. Does nothing for a network without a router.
pub(super) fn admit(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    network: &Object<Network>,
) -> Result<()> {
    let Some(router) = &network.spec.router else { return Ok(()) };
    let others = siblings(state, project.uid, network)?;
    if others.len() >= NETWORKS_MAX {
        let message =
            format!("router \"{router}\" has {NETWORKS_MAX} networks, which is the limit");
        return Err(Error::conflict(message).at("spec.router"));
    }
    for other in &others {
        check_disjoint(router, &network.spec, other)?;
    }

    // A router is only a name, with no record that concurrent requests could conflict on. So the
    // project is written back unchanged: the later request then runs again, and sees the other.
    let project_key = key::object::<Project>(None, project.name.as_str());
    require_unchanged_record(txn, state, &project_key);
    if let Some(record) = state.get(&project_key) {
        txn.puts.push(Put {
            key: record.key.clone(),
            value: (*record.value).to_owned(),
            index: record.index.to_vec(),
        });
    }
    Ok(())
}

fn check_disjoint(router: &Name, spec: &NetworkSpec, other: &Object<Network>) -> Result<()> {
    let pairs = [
        ("spec.subnet", spec.subnet, other.spec.subnet),
        ("spec.subnet6", spec.subnet6, other.spec.subnet6),
    ];

    for (field, own, theirs) in pairs {
        if let Some(own) = own
            && let Some(theirs) = theirs
            && own.overlaps(theirs)
        {
            let message = format!(
                "subnet {own} overlaps {theirs} of network \"{}\" on router \"{router}\"",
                other.name()
            );
            return Err(Error::conflict(message).at(field).hint("use another subnet or router"));
        }
    }
    Ok(())
}
