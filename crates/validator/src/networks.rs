//! Tests each chosen network: guests on neighbouring nodes exchange small and full-size packets.
//!
//! The guests are on a network of the temporary project that has the same bridge, uplink and VLAN,
//! or the same subnet. The nodes form a ring, so a fault of one node shows in two pairs.

use std::time::Duration;

use novacron_client::failure::{Failure, Result};
use novacron_model::network::{NetworkKind, NetworkSpec};
use novacron_model::{Network, Object};
use serde_json::json;

use crate::api::Wait;
use crate::guest::{Guest, GuestPlan};
use crate::report::{Report, list_names};
use crate::setup::{Inventory, qualified_name};
use crate::{Validator, cleanup};

/// How long the nodes may take to check a new network.
const READY_TIMEOUT: Duration = Duration::from_mins(1);
const SMALL_PACKET_BYTES: u32 = 84;
/// Outlasts the forwarding delay of a bridge with spanning tree.
const FIRST_PACKET_SECONDS: u32 = 35;
const FULL_PACKET_SECONDS: u32 = 5;

pub async fn check(
    validator: &Validator,
    inventory: &Inventory,
    nodes: &[String],
    report: &mut Report<'_>,
) -> Result<()> {
    let spec = validator.spec();
    let is_chosen = |network: &&Object<Network>| {
        network
            .meta
            .project
            .as_ref()
            .is_some_and(|project| project.as_str() == spec.source_project())
            && spec.networks.iter().any(|name| name.as_str() == network.name())
    };
    let (mut tested, others): (Vec<_>, Vec<_>) = inventory.networks.iter().partition(is_chosen);

    // All managed networks share the overlay, and no packet of a test leaves it.
    let is_managed = |network: &&Object<Network>| network.spec.kind == NetworkKind::Managed;
    if !tested.iter().any(is_managed) {
        tested.extend(others.iter().copied().find(is_managed));
    }

    let untested = others.iter().filter(|network| network.spec.kind == NetworkKind::Bridge);
    let untested: Vec<_> = untested.map(|network| qualified_name(network)).collect();
    if !untested.is_empty() {
        let message = format!("these LAN networks were not chosen: {}", list_names(&untested));
        report.skip("networks", message, "choose the networks to test (CLI: --network)");
    }

    for network in tested {
        let name = qualified_name(network);
        if nodes.len() < 2 {
            let message = format!("a test of network \"{name}\" needs two nodes");
            report.skip("networks", message, "test two nodes");
            continue;
        }

        report.begin(&format!("testing network \"{name}\"")).await?;
        let copy = validator.new_name("network");
        let test = NetworkTest { validator, name, spec: &network.spec, copy };
        if let Err(failure) = Box::pin(test.run(nodes, report)).await {
            let attempt = format!("network \"{}\" cannot be tested", test.name);
            report.fail_with(
                "networks",
                attempt,
                &failure,
                "check the network's state on each node",
            );
            cleanup::delete_vms(validator).await?;
        }
    }
    Ok(())
}

struct NetworkTest<'a> {
    validator: &'a Validator,
    /// The user's network, as the report names it.
    name: String,
    spec: &'a NetworkSpec,
    /// The network of the temporary project.
    copy: String,
}

/// A guest with an address on the network.
struct Endpoint<'a> {
    guest: Guest<'a>,
    node: &'a str,
    address: String,
    mtu: u32,
}

impl<'a> NetworkTest<'a> {
    async fn run(&self, nodes: &'a [String], report: &mut Report<'_>) -> Result<()> {
        self.create_copy().await?;
        let nodes = self.ready_nodes(nodes, report).await?;
        let [first_node, other_nodes @ ..] = &nodes[..] else { return Ok(()) };

        // The first guest stays to close the ring, so at most three run at a time.
        let first = self.start_endpoint(first_node, 0).await?;
        let mut previous: Option<Endpoint<'_>> = None;
        let mut all_pass = true;
        for (index, node) in other_nodes.iter().enumerate() {
            let current = self.start_endpoint(node, index + 1).await?;
            all_pass &=
                self.check_pair(previous.as_ref().unwrap_or(&first), &current, report).await?;
            if let Some(finished) = previous.replace(current) {
                finished.guest.discard().await;
            }
        }

        if let Some(last) = previous {
            if nodes.len() > 2 {
                all_pass &= self.check_pair(&last, &first, report).await?;
            }
            if all_pass {
                let message = format!(
                    "packets of {} bytes pass between {} on network \"{}\"",
                    first.mtu,
                    list_names(&nodes),
                    self.name
                );
                report.pass("networks", message);
            }
            last.guest.discard().await;
        }
        first.guest.discard().await;
        Ok(())
    }

    /// The copy has no filter, which would drop the guests' test addresses.
    async fn create_copy(&self) -> Result<()> {
        let NetworkSpec { kind, bridge, uplink, vlan, subnet, mtu, .. } = self.spec;
        let spec = json!({
            "kind": kind, "bridge": bridge, "uplink": uplink, "vlan": vlan, "subnet": subnet, "mtu": mtu,
        });
        let draft = self.validator.draft(&self.copy, &spec);
        self.validator.api.create::<Network>(self.validator.project(), &draft).await
    }

    /// The nodes that can connect a guest to the network. Reports the others.
    async fn ready_nodes(
        &self,
        nodes: &'a [String],
        report: &mut Report<'_>,
    ) -> Result<Vec<&'a str>> {
        let wait = Wait::new(READY_TIMEOUT);
        let checks = loop {
            let copy =
                self.validator.api.read::<Network>(self.validator.project(), &self.copy).await?;
            let checks = copy.status.nodes;
            let is_ready = |node: &String| {
                checks.iter().any(|check| check.node.as_str() == node && check.ready)
            };

            // A node is not ready until it has built the network's VLAN.
            if nodes.iter().all(is_ready) || wait.pause("the nodes").await.is_err() {
                break checks;
            }
        };

        let mut ready = Vec::new();
        for node in nodes {
            let check = checks.iter().find(|check| check.node.as_str() == node);
            if check.is_some_and(|check| check.ready) {
                ready.push(node.as_str());
                continue;
            }

            let reason =
                check.and_then(|check| check.reason.as_deref()).unwrap_or("it has not checked it");
            let message = format!("\"{node}\" cannot use network \"{}\": {reason}", self.name);
            report.fail("networks", message, "give that node the network's bridge or uplink");
        }
        Ok(ready)
    }

    async fn start_endpoint(&self, node: &'a str, position: usize) -> Result<Endpoint<'a>> {
        let plan = GuestPlan { node, network: Some(&self.copy), ..GuestPlan::default() };
        let guest = Guest::start(self.validator, &plan).await.map_err(|failure| Failure {
            message: format!("a guest did not start on \"{node}\": {}", failure.message),
            ..failure
        })?;

        let address = if self.spec.kind == NetworkKind::Managed {
            let addresses = guest.read().await?.status.addresses;
            addresses.first().cloned().unwrap_or_default()
        } else {
            // RFC 3927 reserves this block, so no other machine on the LAN picks an address in it.
            let address = format!("169.254.255.{}", position % 254 + 1);
            guest.run(&format!("add_address {address}/24")).await?;
            address
        };

        let mtu = guest.run("print_mtu").await?;
        let mtu =
            mtu.parse().map_err(|_| Failure::failed(format!("the guest's MTU is \"{mtu}\"")))?;
        Ok(Endpoint { guest, node, address, mtu })
    }

    /// Reports the fault between two guests, and returns whether there is none. An echo reply has
    /// the size of its request, so one ping tests both directions.
    async fn check_pair(
        &self,
        from: &Endpoint<'_>,
        to: &Endpoint<'_>,
        report: &mut Report<'_>,
    ) -> Result<bool> {
        let ends = format!("\"{}\" and \"{}\" on network \"{}\"", from.node, to.node, self.name);

        if !ping(from, to, SMALL_PACKET_BYTES, FIRST_PACKET_SECONDS).await? {
            report.fail(
                "networks",
                format!("no packet passes between {ends}"),
                &self.connection_remedy(),
            );
        } else if from.mtu != to.mtu {
            let message = format!("the MTU differs between {ends}: {} and {}", from.mtu, to.mtu);
            report.fail(
                "networks",
                message,
                "give the bridge or uplink the same MTU on every node",
            );
        } else if !ping(from, to, from.mtu, FULL_PACKET_SECONDS).await? {
            let message = format!(
                "small packets pass between {ends}, but those of {} bytes do not",
                from.mtu
            );
            let remedy =
                "raise the MTU of the switch ports on that path, or lower the network's MTU";
            report.fail("networks", message, remedy);
        } else {
            return Ok(true);
        }
        Ok(false)
    }

    fn connection_remedy(&self) -> String {
        match (self.spec.kind, self.spec.vlan) {
            (NetworkKind::Managed, _) => {
                "allow the overlay's UDP ports between the nodes".to_owned()
            }
            (_, Some(vlan)) => format!("add VLAN {vlan} to the switch ports of both nodes"),
            (_, None) => "check the cables and the switch ports of both nodes".to_owned(),
        }
    }
}

async fn ping(from: &Endpoint<'_>, to: &Endpoint<'_>, bytes: u32, seconds: u32) -> Result<bool> {
    let output = from.guest.run(&format!("is_reachable {} {bytes} {seconds}", to.address)).await?;
    Ok(output == "yes")
}
