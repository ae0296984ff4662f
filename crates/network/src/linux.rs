//! The network driver for the Linux kernel's data path. Each network has a namespace on each node
//! that needs it, so subnets may overlap and connection tracking is separate.
//!
//! ```text
//!   node                    namespace of a managed network
//!   ncuN ────── veth ────── up0 ── router ── br0 ──┬── taps of the guests
//!                                    │             └── vx0 ── VXLAN: the guests' frames
//!                                    ├── rt0 ───────────────── VXLAN: router to router
//!                                    └── netM ── veth ──────── a routed network on this node
//! ```
//!
//! Every node has the router's address. Outbound traffic crosses `rt0` to the gateway node.
//! The router maps the subnet to a block of host addresses on `up0`, and the node translates those
//! to floating IPs or to its own address.
//!
//! * `process`: the process that keeps a namespace alive.
//! * `overlay`, `bridged`: the links of the two transports.
//! * `router_links`: the links between routed networks.
//! * `port_rules`, `router_rules`, `host_rules`: the rulesets, which `nftables` changes atomically.
//! * `dnsmasq`: DHCP, router advertisements and DNS. `checksums` completes its replies.
//! * `host`: the node's rules, floating IPs and Docker's firewall.
//! * `wireguard`: the encryption of the overlay and of replication.
//! * `connections`: the tracked connections that outlive a change of those rules.
//! * `egress_rules`, `routing`: what guests may reach through the node, and the host's routes.
//! * `kernel_events`: notices when another program changes rules or routes.
//! * `outbound`, `resolvers`: the other firewalls and the DNS relay.
//! * `inspection`, `probe`: the test that those work.

mod br_netfilter;
mod bridged;
mod checksums;
mod connections;
mod dnsmasq;
mod egress_rules;
mod host;
mod host_rules;
mod inspection;
mod kernel_events;
mod nftables;
mod outbound;
mod overlay;
mod port_rules;
mod probe;
mod process;
mod resolvers;
mod router_links;
mod router_rules;
mod routing;
mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_model::network::addressing::RESERVED;
pub use novacron_model::network::addressing::VXLAN_PORT;
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::driver::{
    Failures, HostAddresses, HostRouting, Inspection, NetworkConfig, NetworkDriver, NodeNetworks,
    Overlay, Transport, Tunnels,
};
use crate::namespace::{self, Namespace};
use crate::uplinks::HostUplinks;
use host::Host;
pub(crate) use host::own_addresses;
pub use inspection::host_networks;
use nftables::Table;
use outbound::Outbound;
pub(crate) use overlay::UPLINK_PREFIX;
use process::Holder;
pub use resolvers::DNS_RELAY;
use resolvers::Resolvers;
pub(crate) use routing::default_links;
use wireguard::WireGuard;
pub use wireguard::check_requirements as check_wireguard;

/// Returns the user id of a VM's guest process.
pub type GuestUser = fn(Uuid) -> u32;

/// What the driver may do on its host.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostOptions {
    /// Without it, guests run as root.
    pub guest_user: Option<GuestUser>,
    /// Keep confined guests from the node's loopback addresses. It needs `guest_user`.
    pub block_loopback: bool,
    /// Add rules to ufw and firewalld.
    pub manage_firewall: bool,
}

pub struct LinuxNetworks {
    state: Arc<Mutex<State>>,
    guests_are_root: bool,
    /// Exists while the node may have a table.
    table_marker: PathBuf,
    uplinks: HostUplinks,
}

impl LinuxNetworks {
    /// Creates the driver for a data directory. The host's network is not changed yet.
    pub fn new(data_dir: &Path, options: HostOptions) -> Self {
        let dir = namespace::networks_dir(data_dir);

        // Distinguishes the tables and files of two daemons on one machine.
        let hash = dir.as_os_str().as_encoded_bytes().iter().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
        });
        let tag = format!("{hash:08x}");

        let public_dir = Path::new("/run").join(format!("novacron-{tag}"));
        let table_marker = dir.join("host");
        let state = State {
            wireguard: WireGuard::new(&dir, tag.clone()),
            host: Host::new(table_marker.clone(), tag, options.guest_user, options.block_loopback),
            outbound: Outbound::new(&dir, options.manage_firewall),
            resolvers: None,
            addresses: None,
            instances: BTreeMap::new(),
            refused: BTreeSet::new(),
            dir,
            public_dir,
        };

        Self {
            state: Arc::new(Mutex::new(state)),
            guests_are_root: options.guest_user.is_none(),
            table_marker,
            uplinks: HostUplinks::new(data_dir),
        }
    }

    /// Removes the processes, links and rules that a daemon has left for this data directory.
    pub fn remove_all(data_dir: &Path) -> Result<()> {
        let driver = Self::new(data_dir, HostOptions::default());
        let mut state = driver.state.lock();

        let nothing = NodeNetworks::default();
        let firewalls = state.outbound.apply_firewalls(&nothing, true);
        let failures = state.apply(nothing, true);

        let failure = failures.host.or(failures.encryption);
        failure.or(failures.networks.into_values().next()).map_or(firewalls, Err)
    }

    /// Whether this process can install nftables rules.
    pub fn can_filter() -> bool {
        is_privileged() && namespace::find_program("nft").is_some()
    }

    /// Checks that this process has the privileges and programs for networks with ports.
    pub fn check_requirements() -> Result<()> {
        if !is_privileged() {
            return Err(Error::unsupported("managed networks need root")
                .hint("run the server as root, or use a network of kind user"));
        }

        let programs = [
            ("ip", "iproute2"),
            ("nft", "nftables"),
            ("dnsmasq", "dnsmasq-base"),
            ("conntrack", "conntrack"),
        ];
        match programs.into_iter().find(|(program, _)| namespace::find_program(program).is_none()) {
            Some((program, package)) => {
                Err(Error::unsupported(format!("managed networks need the program {program}"))
                    .hint(format!("sudo apt install {package}")))
            }
            None => Ok(()),
        }
    }
}

fn is_privileged() -> bool {
    rustix::process::geteuid().is_root() && crate::privileges::missing_privilege().is_none()
}

/// The node's own addresses outside the reserved blocks, sorted.
fn unreserved_addresses() -> Result<Vec<Ipv4Addr>> {
    let mut addresses = own_addresses()?;
    addresses.retain(|address| !RESERVED.iter().any(|block| block.contains(*address)));
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

#[async_trait]
impl NetworkDriver for LinuxNetworks {
    fn check(&self) -> Result<()> {
        Self::check_requirements()
    }

    /// A table outlasts the removal of `nft`. If it is lost too, loading it fails, and no guest with
    /// a user-mode NIC starts.
    fn can_filter(&self) -> bool {
        Self::can_filter() || (is_privileged() && self.table_marker.exists())
    }

    async fn node_addresses(&self) -> Vec<Ipv4Addr> {
        let listed = spawn_blocking(unreserved_addresses).await;
        listed.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn host_bridges(&self) -> Vec<String> {
        crate::links::host_bridges().await.unwrap_or_default()
    }

    fn uplinks(&self) -> Option<&HostUplinks> {
        namespace::find_program("ip").map(|_| &self.uplinks)
    }

    async fn routing(&self) -> Result<HostRouting> {
        let read = spawn_blocking(routing::read).await;
        read.map_err(|error| Error::internal(format!("the network driver failed: {error}")))?
    }

    fn route_changes(&self) -> BoxStream<'static, ()> {
        kernel_events::route_changes().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot watch the routes; they are read periodically");
            Box::pin(futures::stream::pending())
        })
    }

    async fn apply(&self, desired: NodeNetworks, repair: bool) -> Failures {
        let state = Arc::clone(&self.state);
        let uids: Vec<Uuid> = desired.networks.iter().map(|network| network.uid).collect();

        let work = move || state.lock().apply(desired, repair);
        spawn_blocking(work).await.unwrap_or_else(|error| {
            let error = Error::internal(format!("the network driver failed: {error}"));
            let networks = uids.into_iter().map(|uid| (uid, error.clone())).collect();
            Failures { host: Some(error), encryption: None, networks }
        })
    }

    fn ruleset_changes(&self) -> BoxStream<'static, ()> {
        if !Self::can_filter() {
            return Box::pin(futures::stream::pending());
        }

        kernel_events::ruleset_changes().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot watch nftables; its rules are repaired periodically");
            Box::pin(futures::stream::pending())
        })
    }

    async fn restore_ruleset(&self) -> Result<()> {
        let state = Arc::clone(&self.state);
        let work = move || state.lock().host.restore_rules();
        let restored = spawn_blocking(work).await;
        restored.map_err(|error| Error::internal(format!("the network driver failed: {error}")))?
    }

    async fn inspect(&self) -> Option<Inspection> {
        let state = Arc::clone(&self.state);
        let work = move || {
            let inspector = state.lock().outbound.inspector.clone();
            inspector.map(|inspector| inspector.inspect())
        };
        spawn_blocking(work).await.ok().flatten()
    }

    async fn supports_wireguard(&self) -> bool {
        spawn_blocking(check_wireguard).await.is_ok_and(|checked| checked.is_ok())
    }

    async fn tunnels(&self) -> Tunnels {
        let state = Arc::clone(&self.state);
        let work = move || state.lock().wireguard.tunnels.clone();
        spawn_blocking(work).await.unwrap_or_default()
    }

    fn guests_are_root(&self) -> bool {
        self.guests_are_root
    }
}

struct State {
    dir: PathBuf,
    /// Holds the files that dnsmasq reads after it has dropped root.
    public_dir: PathBuf,
    host: Host,
    outbound: Outbound,
    wireguard: WireGuard,
    /// Read at each repair, while there are managed networks.
    resolvers: Option<Resolvers>,
    /// The node's own addresses; read when `resolvers` is.
    addresses: Option<Vec<Ipv4Addr>>,
    instances: BTreeMap<Uuid, Instance>,
    /// The floating IPs that are not in effect, because they are the node's own addresses.
    refused: BTreeSet<Ipv4Addr>,
}

/// One network on this node.
struct Instance {
    holder: Holder,
    /// The configuration that is in effect.
    applied: Option<NetworkConfig>,
    /// The overlay for which the links to routed networks are complete.
    linked: Option<Overlay>,
}

impl State {
    /// Makes the host and each network match `desired`. A network that fails does not hold up the
    /// others.
    fn apply(&mut self, mut desired: NodeNetworks, repair: bool) -> Failures {
        self.refuse_own_addresses(&mut desired);

        // An unreadable network that was never set up on this node needs no rules.
        desired.unreadable.retain(|network| self.existing().iter().any(|uid| network.may_be(*uid)));

        // A network that exists keeps its rules even if a program has been uninstalled since.
        let has_overlay = desired.networks.iter().any(|network| {
            network.overlay().is_some() && self.dir.join(network.uid.to_string()).exists()
        }) || desired.unreadable.iter().any(|network| network.number.is_some());
        desired.has_managed_networks = has_overlay
            || (desired.has_managed_networks && LinuxNetworks::check_requirements().is_ok());
        self.add_host_addresses(&mut desired, repair);
        let encryption = self.encrypt(&mut desired, repair).err();
        let desired = &desired;

        let known = self.resolvers.take().filter(|_| !repair);
        self.resolvers =
            desired.has_managed_networks.then(|| known.unwrap_or_else(Resolvers::read));

        let mut failures = Failures { encryption, ..Failures::default() };
        self.remove_unwanted(desired, &mut failures);

        // No uplink may exist before the node is protected from it.
        let protected = self.host.apply_rules(desired, repair);
        let outbound = protected
            .clone()
            .and_then(|()| self.outbound.apply(desired, self.resolvers.as_ref(), repair));

        for network in &desired.networks {
            let result = Self::require(&protected).and_then(|()| self.ensure(network, repair));
            if let Err(error) = result {
                failures.networks.insert(network.uid, error);
            }
        }

        // A second pass, because a link needs the rules of both its networks.
        for network in &desired.networks {
            let encryption_error = network.overlay().and(failures.encryption.clone());
            if let Some(error) = self.link(network).err().or(encryption_error) {
                failures.networks.insert(network.uid, error);
            }
        }

        // Without the host's rules, a floating IP would expose the node's services.
        failures.host =
            protected.and_then(|()| self.host.apply_addresses(desired, repair)).and(outbound).err();
        failures
    }

    /// Removes the networks that the node no longer needs. An unreadable one stays and counts as
    /// failed, so that no guest joins it without the rules for its port.
    fn remove_unwanted(&mut self, desired: &NodeNetworks, failures: &mut Failures) {
        for uid in self.existing() {
            if desired.networks.iter().any(|network| network.uid == uid) {
                continue;
            }

            if desired.unreadable.iter().any(|network| network.may_be(uid)) {
                let message = format!("network {uid} cannot be read by this version");
                failures.networks.insert(uid, Error::unavailable(message));
            } else if let Err(error) = self.remove(uid) {
                failures.networks.insert(uid, error);
            }
        }
    }

    /// If it fails, the traffic between nodes is dropped.
    fn encrypt(&mut self, desired: &mut NodeNetworks, repair: bool) -> Result<()> {
        let applied = self.wireguard.apply(desired.encryption.as_deref(), repair);
        for network in desired.networks.iter_mut().filter(|network| network.overlay().is_some()) {
            network.tunnel_payload = self.wireguard.payload;
        }
        applied
    }

    fn add_host_addresses(&mut self, desired: &mut NodeNetworks, repair: bool) {
        if !desired.has_managed_networks {
            self.addresses = None;
        } else if (repair || self.addresses.is_none())
            && let Ok(addresses) = unreserved_addresses()
        {
            self.addresses = Some(addresses);
        }

        let forwards = desired
            .forwards
            .iter()
            .filter(|forward| !forward.address.is_loopback() && forward.check_free().is_ok());
        let host = HostAddresses {
            addresses: self.addresses.clone().unwrap_or_default(),
            forwards: forwards.copied().collect(),
        };

        for network in desired.networks.iter_mut().filter(|network| network.overlay().is_some()) {
            network.host = host.clone();
        }
    }

    /// A floating IP on one of the node's own addresses would cut the node off. Admission rejects
    /// the addresses that nodes have reported, but a node can gain one later.
    fn refuse_own_addresses(&mut self, desired: &mut NodeNetworks) {
        let mut refused = host_rules::floating_addresses(desired);
        if !refused.is_empty() {
            // If `ip` fails here, adding the floating IPs fails too and reports the error.
            let own = own_addresses().unwrap_or_default();
            refused.retain(|address| own.contains(address));
        }

        for address in refused.difference(&self.refused) {
            tracing::warn!(%address, "ignoring a floating IP that is an address of this node");
        }

        desired.floating.retain(|translation| !refused.contains(&translation.address));
        desired.held.retain(|address, _| !refused.contains(address));
        self.refused = refused;
    }

    fn require(protected: &Result<()>) -> Result<()> {
        LinuxNetworks::check_requirements().and_then(|()| protected.clone())
    }

    /// The networks that this or an earlier daemon has set up.
    fn existing(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok()).collect()
    }

    fn files(&self, uid: Uuid) -> dnsmasq::Files {
        let name = uid.to_string();
        dnsmasq::Files { dir: self.dir.join(&name), public_dir: self.public_dir.join(name) }
    }

    fn ensure(&mut self, network: &NetworkConfig, repair: bool) -> Result<()> {
        let previous = self.instances.remove(&network.uid);
        let (holder, known) = previous.map(|old| (old.holder, (old.applied, old.linked))).unzip();

        let files = self.files(network.uid);
        let holder = match holder {
            Some(holder) if holder.is_alive() => holder,
            lost => Holder::adopt_or_start(&files.dir, lost, files.process().pid())?,
        };

        let (applied, linked) = known.filter(|_| !repair).unwrap_or_default();
        let result = self.configure(&holder, network, applied.as_ref());

        let applied = result.is_ok().then(|| network.clone());
        self.instances.insert(network.uid, Instance { holder, applied, linked });
        result
    }

    /// Connects a network to the others of its router, once the rules of both are in effect.
    fn link(&mut self, network: &NetworkConfig) -> Result<()> {
        let in_effect =
            |uid: Uuid| self.instances.get(&uid).filter(|found| found.applied.is_some());
        let Some((instance, overlay)) = in_effect(network.uid).zip(network.overlay()) else {
            return Ok(());
        };
        if instance.linked.as_ref() == Some(overlay) {
            return Ok(());
        }

        router_links::ensure(&instance.holder, overlay, |uid| Some(&in_effect(uid)?.holder))?;
        let is_complete = overlay.linked().iter().all(|routed| in_effect(routed.uid).is_some());
        if let Some(instance) = self.instances.get_mut(&network.uid) {
            instance.linked = is_complete.then(|| overlay.clone());
        }
        Ok(())
    }

    fn remove(&mut self, uid: Uuid) -> Result<()> {
        let files = self.files(uid);
        let known = self.instances.remove(&uid).map(|instance| instance.holder);
        let holder = known.or_else(|| Holder::adopt(&files.dir));

        if let Some(holder) = &holder {
            // A tap can keep the namespace alive, but must not keep its uplinks.
            let links = link_names(&holder.namespace)?;
            let present = links.iter().filter(|name| {
                ["vx0", "rt0", "up0", "lan0"].contains(&name.as_str())
                    || name.starts_with(router_links::LINK_PREFIX)
            });
            let deletions: Vec<_> = present.map(|name| format!("link delete {name}")).collect();
            holder.namespace.batch("ip", &[], &deletions)?;
        }

        files.remove();
        if let Some(holder) = holder {
            holder.stop();
        }
        fs::remove_dir_all(&files.dir).map_err(|error| io_failed(&files.dir, &error))
    }

    /// Applies the parts of a network that differ from `applied`. The rules come first, so that no link
    /// forwards without them.
    fn configure(
        &self,
        holder: &Holder,
        network: &NetworkConfig,
        applied: Option<&NetworkConfig>,
    ) -> Result<()> {
        if applied == Some(network) {
            return Ok(());
        }

        let namespace = &holder.namespace;
        if network.filtered {
            if applied.is_none() {
                br_netfilter::enable(namespace, &self.public_dir.with_extension("br_netfilter"))?;
            }
            apply_rules(namespace, network, applied)?;
        }

        match &network.transport {
            Transport::Bridge { bridge, vlan, .. } => {
                bridged::ensure(holder, network.uid, bridge, *vlan)
            }
            Transport::Overlay(config) => {
                let applied = applied.filter(|applied| applied.overlay() == Some(config));
                if applied.is_none() {
                    overlay::ensure_links(holder, network.uid, config)?;
                }
                if applied.is_none_or(|applied| applied.tunnel_payload != network.tunnel_payload) {
                    wireguard::gro::set_flush_timeout(namespace, network.tunnel_payload.is_some());
                }

                let entries = overlay::Entries::of(network, config);
                let before =
                    applied.and_then(|old| Some(overlay::Entries::of(old, old.overlay()?)));
                if before.as_ref() != Some(&entries) {
                    entries.apply(namespace)?;
                }

                let resolvers = self.resolvers.clone().unwrap_or_else(Resolvers::read);
                self.files(network.uid).ensure(namespace, network, config, &resolvers)
            }
        }
    }
}

fn apply_rules(
    namespace: &Namespace,
    network: &NetworkConfig,
    applied: Option<&NetworkConfig>,
) -> Result<()> {
    let load = |script: String| namespace.run("nft", &["-f", "-"], &script).map(drop);
    let tables = port_rules::tables(network);
    if let Some(before) = applied.map(port_rules::tables) {
        let script: String = tables.iter().zip(&before).map(|(new, old)| new.update(old)).collect();
        // An update fails as a whole if another program has changed the tables.
        if script.is_empty() || load(script).is_ok() {
            return Ok(());
        }
    }

    load(tables.iter().map(Table::replace).collect())
}

fn link_names(namespace: &Namespace) -> Result<Vec<String>> {
    let links = namespace.list("ip", &["link", "show"])?;
    Ok(links.iter().filter_map(|link| link["ifname"].as_str()).map(str::to_owned).collect())
}

/// Replaces a world-readable file if its content differs, and returns whether it did.
pub(crate) fn update_file(path: &Path, content: &[String]) -> Result<bool> {
    let text = content.join("\n") + "\n";
    if fs::read_to_string(path).is_ok_and(|current| current == text) {
        return Ok(false);
    }

    // The files are derived from the store, and written again after a restart.
    let file = AtomicFile::new(path).public().volatile();
    file.write(text).map_err(|error| io_failed(path, &error))?;
    Ok(true)
}

pub(crate) fn io_failed(path: &Path, error: &std::io::Error) -> Error {
    Error::unavailable(format!("cannot write {}: {error}", path.display())).with_io_source(error)
}

/// One rule or command per line of the text.
fn lines(text: &str) -> Vec<String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::UnreadableNetwork;

    #[test]
    fn an_unreadable_network_is_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let driver = LinuxNetworks::new(dir.path(), HostOptions::default());
        let mut state = driver.state.lock();
        state.public_dir = dir.path().join("public");
        let [kept, deleted] = [1, 2].map(Uuid::from_u128);
        for uid in [kept, deleted] {
            fs::create_dir_all(state.files(uid).dir).unwrap();
        }

        for uid in [None, Some(kept)] {
            let unreadable = vec![UnreadableNetwork { uid, number: None }];
            let desired = NodeNetworks { unreadable, ..NodeNetworks::default() };
            let mut failures = Failures::default();
            state.remove_unwanted(&desired, &mut failures);

            assert!(state.existing().contains(&kept));
            assert!(failures.networks.contains_key(&kept));
            assert_eq!(state.existing().contains(&deleted), uid.is_none());
        }
    }
}
