//! The isolated networks of a replication's test.
//!
//! Each network of the standbys gets a managed one that leads nowhere, so the copies keep their
//! addresses and reach each other. Where the hosts cannot run one, the copies have no NICs.

use novacron_model::backup::dr_plan::DrRun;
use novacron_model::backup::restore::NetworkMapping;
use novacron_model::compute::vm::Nic;
use novacron_model::network::{Cidr, NetworkKind, NetworkSpec, NetworkState};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Error, Name, Network, Object, Result, Seconds, Vm};
use novacron_store::ReadExt;

use crate::admission::{DeleteOptions, Resource};
use crate::controller::Controller;
use crate::network::port;

/// The subnet that stands in for a network whose own is unknown.
const SUBNET: &str = "10.255.0.0/16";
/// How long the nodes have to check a new network.
const CHECK_TIMEOUT: Seconds = Seconds(20);

/// Creates the next network. Returns whether the copies can be made.
pub(super) fn create(controller: &mut Controller<'_>, run: &mut DrRun) -> Result<bool> {
    if run.network_error.is_some() || run.vms.iter().any(|entry| entry.uid.is_some()) {
        return Ok(true);
    }

    for mapping in &run.networks {
        let Some(network) = controller.get::<Network>(&mapping.to)? else { continue };
        let is_new = controller.now < network.meta.created.plus(CHECK_TIMEOUT);
        match network.status.state {
            NetworkState::Pending if is_new => return Ok(false),
            NetworkState::Failed => {
                run.network_error = Some(network.status.reason.unwrap_or_default());
                return Ok(true);
            }
            NetworkState::Pending | NetworkState::Ready | NetworkState::Degraded => {}
        }
    }

    let standbys =
        run.vms.iter().filter_map(|entry| controller.get::<Vm>(&entry.name).skip_undecodable());
    let nics = standbys.flat_map(|vm| vm.spec.nics.unwrap_or_default());
    let mut used = nics.filter_map(|nic| nic.network);
    let next = used.find(|name| run.networks.iter().all(|mapping| mapping.from != *name));
    let Some(from) = next else { return Ok(true) };

    let suffix = &run.task.simple().to_string()[26..];
    let to = Name::new(format!("{:.40}-test-{suffix}-{}", from.as_str(), run.networks.len()))?;
    let spec = isolated_spec(controller.get::<Network>(&from)?, suffix)?;
    let draft = Draft { meta: DraftMeta { name: to.to_string(), ..DraftMeta::default() }, spec };
    match controller.submit(|request| Ok((Network::create(request, draft)?.txn, ()))) {
        Ok(()) => run.networks.push(NetworkMapping { from, to }),
        Err(error) => run.network_error = Some(error.message),
    }
    Ok(false)
}

fn isolated_spec(original: Option<Object<Network>>, suffix: &str) -> Result<NetworkSpec> {
    let Some(original) = original.filter(is_managed) else {
        let subnet = Some(parse_block(SUBNET)?);
        let kind = NetworkKind::Managed;
        return Ok(NetworkSpec { kind, subnet, isolated: true, ..NetworkSpec::default() });
    };

    // The copies of networks that share a router share another one.
    let rename = |router: &Name| Name::new(format!("{:.40}-test-{suffix}", router.as_str()));
    let router = original.spec.router.as_ref().map(rename).transpose()?;
    Ok(NetworkSpec { router, isolated: true, ..original.spec })
}

fn is_managed(network: &Object<Network>) -> bool {
    network.spec.kind == NetworkKind::Managed
}

fn parse_block(text: &str) -> Result<Cidr> {
    text.parse().map_err(|_| Error::internal(format!("{text} is not an address block")))
}

/// The NICs of a standby's copy.
pub(super) fn nics(controller: &Controller<'_>, run: &DrRun, standby: &Object<Vm>) -> Vec<Nic> {
    let ports = port::of_vm(controller.state, standby.meta.uid);
    let originals = standby.spec.nics.iter().flatten().filter(|_| run.network_error.is_none());

    let mut nics = Vec::new();
    for (position, original) in originals.enumerate() {
        let is_used = |mapping: &&NetworkMapping| Some(&mapping.from) == original.network.as_ref();
        let Some(mapping) = run.networks.iter().find(is_used) else { continue };

        let mac = original.mac_address(standby.meta.uid, position);
        let network = Some(mapping.to.clone());
        let mut nic = Nic { network, mac: Some(mac), ports: Vec::new(), ..original.clone() };
        // The copy is on an isolated network, whatever the original is.
        let from = controller.get::<Network>(&mapping.from).skip_undecodable();
        if from.is_some_and(|network| is_managed(&network)) {
            let port = ports.iter().find(|port| port.spec.mac == mac.to_string());
            nic.ip = port.and_then(|port| port.spec.ipv4);
        } else {
            // The guest may have static addresses of the LAN that it expects.
            nic.ip = None;
            nic.ip_config = None;
            nic.security_groups.clear();
            let everything = ["0.0.0.0/0", "::/0"].into_iter();
            nic.allowed_addresses =
                everything.filter_map(|block| parse_block(block).ok()).collect();
        }
        nics.push(nic);
    }
    nics
}

/// Deletes the next network. Returns whether none is left that can be deleted.
pub(super) fn delete(controller: &mut Controller<'_>, run: &DrRun) -> bool {
    for mapping in &run.networks {
        let Some(network) = controller.get::<Network>(&mapping.to).skip_undecodable() else {
            continue;
        };

        // A copy on a node that is down keeps its network.
        let options = DeleteOptions::default();
        let delete = |request: &mut crate::Request<'_>| Network::delete(request, &network, options);
        if controller.submit(|request| Ok((delete(request)?.txn, ()))).is_ok() {
            return false;
        }
    }
    true
}
