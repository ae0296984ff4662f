//! Keeps port forwards and listeners off NovaCron's ports, and tenants off the operator's.
//!
//! A VM or load balancer may move to any node, so the settings of all nodes apply together.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};

use novacron_model::Pool;
use novacron_model::compute::vm::{PortForward, Protocol};
use novacron_model::network::Cidr;
use novacron_model::network::balancer::target::FORWARD_PORTS;
use novacron_model::network::host_ports::{DEFAULT_TENANT_PORTS, HostPortPolicy};
use novacron_model::storage::replication;
use novacron_model::tenancy::{organization, project};
use novacron_model::{Error, Member, Node, Object, Result};
use novacron_store::{Snapshot, object};

use crate::admission::ProjectRef;

const HINT: &str = "use a floating IP, or ask an administrator to change";

/// Checks a port that its VM or load balancer does not have yet.
pub(crate) fn check(state: &Snapshot, owner: &ProjectRef, port: &PortForward) -> Result<()> {
    let nodes = object::try_list::<Node>(state, None)?.into_iter();
    let policies: Vec<_> = nodes.filter_map(|node| policy_of(state, node)).collect();

    let is_reserved = |policy: &HostPortPolicy| match port.protocol {
        Protocol::Tcp => policy.reserved_tcp.contains(&port.host),
        Protocol::Udp => policy.reserved_udp.contains(&port.host),
    };
    let is_for_replication = port.protocol == Protocol::Tcp
        && replication::PORTS.contains(&port.host)
        && object::try_list::<Pool>(state, None)?
            .iter()
            .any(|pool| pool.spec.replication.is_some());
    let is_for_targets = FORWARD_PORTS.contains(&port.host);
    if policies.iter().any(is_reserved) || is_for_replication || is_for_targets {
        let message = format!("host port {} is reserved for NovaCron", port.host);
        return Err(Error::conflict(message).at("").hint("choose another host port"));
    }

    // The default organization is the operator's own.
    if project::organization_of(owner.name.as_str()) == organization::DEFAULT {
        return Ok(());
    }
    check_tenant_port(&policies, port.host)?;
    check_tenant_address(&policies, port.address)
}

/// A worker writes its own report, and must not lift the default for the whole cluster.
fn policy_of(state: &Snapshot, node: Object<Node>) -> Option<HostPortPolicy> {
    let member = object::get::<Member>(state, None, node.name());
    let mut policy = node.status.report?.host_ports?;
    policy.is_upgraded &=
        member.is_ok_and(|member| member.is_none_or(|member| member.spec.replica));
    Some(policy)
}

fn check_tenant_port(policies: &[HostPortPolicy], port: u16) -> Result<()> {
    let mut lists: Vec<_> =
        policies.iter().filter_map(|policy| policy.tenant_ports.as_deref()).collect();

    // The default does not apply to an upgraded cluster, whose tenants could use every port.
    let is_new_cluster = !policies.is_empty() && policies.iter().all(|policy| !policy.is_upgraded);
    if lists.is_empty() && is_new_cluster {
        lists.push(&[DEFAULT_TENANT_PORTS]);
    }

    let Some(allowed) = lists.iter().find(|list| !list.iter().any(|range| range.contains(port)))
    else {
        return Ok(());
    };
    let message = format!("organizations may not use host port {port}; allowed: {}", join(allowed));
    Err(Error::invalid("", message).hint(format!("{HINT} tenant_ports under [network]")))
}

fn check_tenant_address(policies: &[HostPortPolicy], address: IpAddr) -> Result<()> {
    let contains =
        |list: &[Cidr], address: IpAddr| list.iter().any(|block| block.contains(address));
    // A socket on `::` also has all IPv4 addresses.
    let allows = |list: &[Cidr]| {
        contains(list, address)
            && (!address.is_unspecified() || contains(list, Ipv4Addr::UNSPECIFIED.into()))
    };

    let mut lists = policies.iter().filter_map(|policy| policy.tenant_addresses.as_deref());
    let Some(allowed) = lists.find(|list| !allows(list)) else { return Ok(()) };
    let message =
        format!("organizations may not use host address {address}; allowed: {}", join(allowed));
    Err(Error::invalid(".address", message)
        .hint(format!("{HINT} tenant_addresses under [network]")))
}

fn join(items: &[impl Display]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}
