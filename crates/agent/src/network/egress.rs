//! Decides where guests may connect through this node, and reports it.

mod last_known;

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::future::join_all;
use novacron_model::cluster::settings::{self, ClusterSettings};
use novacron_model::network::egress::{
    self, DEFAULT_LINK, EgressReport, EgressRoute, ProtectedServices, REPORT_ITEMS_MAX, SECTION,
    ServerAddress,
};
use novacron_model::network::host_ports::PortRange;
use novacron_model::{Error, Member, Result, key};
use novacron_network::driver::{Egress, HostRouting, LinkNames};
use novacron_network::file_servers::FileServers;
use novacron_store::version::GUEST_EGRESS;
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use tokio::time::timeout;

use self::last_known::LastKnown;
use super::data_path::{self, RESOLVE_TIMEOUT};
use crate::node::Node;
use crate::report;

/// What the node has learned about its host and about the protected servers.
#[derive(Default)]
pub(super) struct EgressState {
    routing: HostRouting,
    /// Whether `routing` has been read since the host's routes last changed.
    pub is_routing_current: bool,
    known: LastKnown,
    /// What the file of `known` has; `None` until it has been read.
    stored: Option<LastKnown>,
    mounts: FileServers,
    services: ProtectedServices,
    /// The report on the latest rules.
    pub report: Option<EgressReport>,
}

impl EgressState {
    /// The rules for this state of the store; `None` if egress is not restricted. With `refresh`,
    /// it reads the routes and resolves all names again.
    pub async fn rules(&mut self, node: &Node, state: &Snapshot, refresh: bool) -> Option<Egress> {
        let Some(configured) = configured_links(state).filter(|_| can_restrict(node)) else {
            *self = Self::default();
            return None;
        };

        // After a failed read, the last known value stays in effect. Without routes, no link is
        // allowed.
        let mut errors = Vec::new();
        self.load(node).await;
        if refresh || !self.is_routing_current {
            errors.extend(self.read_routing(node).await.err().map(|error| error.message));
        }
        match FileServers::read() {
            Ok(mounts) => self.mounts = mounts,
            Err(error) => errors.push(format!("cannot read the mounts: {error}")),
        }
        match state.read::<ProtectedServices>(egress::KEY) {
            Ok(stored) => self.services = stored.unwrap_or_default(),
            Err(error) => errors.push(error.message),
        }

        // The node's own part applies before the planner has merged its report.
        let mut report = self.describe_host(node, self.mounts.clone());
        let mut services = self.services.clone();
        services.add_report(&report);
        self.resolve(&services.host_names(), refresh).await;
        self.store(node).await;
        let unresolved = self.known.resolved.iter().find(|(_, addresses)| addresses.is_empty());
        errors.extend(unresolved.map(|(name, _)| format!("cannot resolve \"{name}\"")));

        let links = allowed_links(&configured, &self.routing, &self.cluster_addresses(node, state));
        let routes: Vec<EgressRoute> = (self.routing.routes.iter())
            .map(|(destination, link)| EgressRoute {
                destination: *destination,
                allowed: links.for_address(destination.address()).contains(link),
            })
            .collect();
        let closed = (self.routing.addresses.iter())
            .filter(|(address, link)| link != "lo" && !links.for_address(*address).contains(link));

        let has_way_out = routes.iter().any(|route| route.allowed);
        if !has_way_out && configured.iter().any(|link| link != DEFAULT_LINK) {
            errors.push(format!("none of the links {} has a route", configured.join(", ")));
        }

        report.links = links.ipv4.union(&links.ipv6).cloned().collect();
        report.routes = routes.iter().take(REPORT_ITEMS_MAX).copied().collect();
        report.error = errors.into_iter().next();
        self.report = Some(report);

        Some(Egress {
            closed_addresses: closed.map(|(address, _)| *address).collect(),
            links,
            resolvers: self.routing.resolvers.clone(),
            blocklist: services.blocklist(&self.known.resolved, &routes),
            ceph_ports: PortRange::merge(services.ceph_ports),
            floating_ranges: services.floating_ranges,
        })
    }

    /// Continues with what the previous daemon knew.
    async fn load(&mut self, node: &Node) {
        let Some(path) = &node.config.egress_file else { return };
        if self.stored.is_some() {
            return;
        }

        match LastKnown::load(path).await {
            Ok(known) => self.known = known,
            Err(error) => tracing::warn!(path = %path.display(), %error, "cannot read the file"),
        }
        self.stored = Some(self.known.clone());
    }

    /// Stores what is known, if it has changed. After a failure, the next pass tries again.
    async fn store(&mut self, node: &Node) {
        let Some(path) = &node.config.egress_file else { return };
        if self.stored.as_ref() == Some(&self.known) {
            return;
        }

        match self.known.store(path).await {
            Ok(()) => self.stored = Some(self.known.clone()),
            Err(error) => tracing::debug!(path = %path.display(), %error, "cannot write the file"),
        }
    }

    async fn read_routing(&mut self, node: &Node) -> Result<()> {
        self.is_routing_current = false;
        let mut routing = node.config.network.routing().await?;

        // A default route that is lost for a while must not open the cluster's link instead, or
        // that of the other address family. So only a route through a new link changes anything.
        let known = &mut self.known;
        if is_new(&routing.default_links.ipv4, &known.ipv4_links)
            || is_new(&routing.default_links.ipv6, &known.ipv6_links)
        {
            known.ipv4_links = routing.default_links.ipv4;
            known.ipv6_links = routing.default_links.ipv6;
        }
        routing.default_links =
            LinkNames { ipv4: known.ipv4_links.clone(), ipv6: known.ipv6_links.clone() };

        self.routing = routing;
        self.is_routing_current = true;
        Ok(())
    }

    fn describe_host(&self, node: &Node, mounts: FileServers) -> EgressReport {
        let policy = node.config.host.ports.iter();
        let ports =
            policy.flat_map(|policy| policy.reserved_tcp.iter().chain(&policy.reserved_udp));
        let addresses = self.routing.addresses.iter().map(|(address, _)| *address);

        EgressReport {
            addresses: addresses.take(REPORT_ITEMS_MAX).collect(),
            ports: ports.copied().collect::<BTreeSet<u16>>().into_iter().collect(),
            file_servers: mounts.servers.into_iter().take(REPORT_ITEMS_MAX).collect(),
            mounts_ceph: mounts.has_ceph,
            ..EgressReport::default()
        }
    }

    /// Looks up the new names, or all with `refresh`. A name that fails keeps its last addresses.
    async fn resolve(&mut self, names: &BTreeSet<&str>, refresh: bool) {
        self.known.resolved.retain(|name, _| names.contains(name.as_str()));
        let mut due: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        due.retain(|name| refresh || !self.known.resolved.contains_key(name));

        let results = join_all(due.iter().cloned().map(look_up)).await;
        for (name, addresses) in due.into_iter().zip(results) {
            let known = self.known.resolved.entry(name).or_default();
            if !addresses.is_empty() {
                *known = addresses;
            }
        }
    }

    /// The addresses that this node advertises to the others.
    fn cluster_addresses(&self, node: &Node, state: &Snapshot) -> Vec<IpAddr> {
        let member = object::get::<Member>(state, None, node.name()).skip_undecodable();
        let host = member.map(|member| ServerAddress::parse(&member.spec.address).host);
        let host = host.unwrap_or_default();
        match host.parse() {
            Ok(address) => vec![address],
            Err(_) => self.known.resolved.get(&host).cloned().unwrap_or_default(),
        }
    }
}

fn is_new(default_links: &BTreeSet<String>, known: &BTreeSet<String>) -> bool {
    !default_links.is_empty() && default_links != known
}

async fn look_up(name: String) -> Vec<IpAddr> {
    match timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((name, 0))).await {
        Ok(Ok(sockets)) => sockets.map(|socket| socket.ip().to_canonical()).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

fn can_restrict(node: &Node) -> bool {
    !node.config.host.simulated && node.config.network.can_filter()
}

/// The setting `egress_links`; `None` if egress is not restricted. Settings that cannot be read
/// must not lift the restriction.
fn configured_links(state: &Snapshot) -> Option<Vec<String>> {
    match state.read::<ClusterSettings>(settings::KEY) {
        Ok(stored) => stored.filter(|it| it.restrict_egress).map(|it| it.egress_links),
        Err(_) => Some(Vec::new()),
    }
}

/// The configured links, with the default one replaced. An address family without a default route
/// follows the other. A host without any is on one network, which is that of its cluster address.
fn allowed_links(configured: &[String], routing: &HostRouting, cluster: &[IpAddr]) -> LinkNames {
    let mut named: BTreeSet<String> = configured.iter().cloned().collect();
    let has_default = named.remove(DEFAULT_LINK) || named.is_empty();
    if !has_default {
        return LinkNames { ipv4: named.clone(), ipv6: named };
    }

    let own = routing.addresses.iter().filter(|(address, _)| cluster.contains(address));
    let cluster_links: BTreeSet<String> = own.map(|(_, link)| link.clone()).collect();
    let with_default = |candidates: [&BTreeSet<String>; 3]| {
        let default = candidates.into_iter().find(|links| !links.is_empty());
        named.iter().chain(default.into_iter().flatten()).cloned().collect()
    };

    let LinkNames { ipv4, ipv6 } = &routing.default_links;
    LinkNames {
        ipv4: with_default([ipv4, ipv6, &cluster_links]),
        ipv6: with_default([ipv6, ipv4, &cluster_links]),
    }
}

/// Publishes the node's report, or withdraws it. `failure` is that of the node's table.
pub(super) async fn report(node: &Node, failure: Option<&Error>) -> Result<()> {
    let mut current = data_path::egress_report(node).await;
    if let (Some(report), Some(failure)) = (&mut current, failure) {
        report.error = Some(failure.message.clone());
    }

    let state = node.store.snapshot();
    let Some(member) = object::get::<Member>(&state, None, node.name())? else { return Ok(()) };
    if member.status.egress == current || !node.has_version(GUEST_EGRESS) {
        return Ok(());
    }

    let key = Key::from(key::object::<Member>(None, node.name()));
    let txn = match &current {
        Some(current) => report::section(&state, &key, SECTION, current)?,
        None => Txn::new().delete(key::section(key.as_str(), SECTION)),
    };
    node.commit(txn).await.map(drop).map_err(|error| Error::unavailable(error.to_string()))
}
