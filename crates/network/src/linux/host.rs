//! Applies the node's own part: its nftables table, its floating IPs, and Docker's firewall.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use novacron_model::Result;
use novacron_model::compute::vm::Protocol;

use super::nftables::{Definition, Table};
use super::{GuestUser, host_rules, io_failed};
use crate::arp;
use crate::driver::{NodeNetworks, Translation};
use crate::firewall::docker;
use crate::namespace::Namespace;

/// The start of the name of the link that has the floating IPs.
const ADDRESS_LINK_PREFIX: &str = "ncv";

pub(super) struct Host {
    /// Exists while the node may have a table or floating IPs. Without it, a daemon that needs
    /// neither does not run `nft`.
    marker: PathBuf,
    tag: String,
    guest_user: Option<GuestUser>,
    block_loopback: bool,
    chains: Option<Vec<Definition>>,
    addresses: Option<BTreeSet<Ipv4Addr>>,
    translations: Option<Vec<Translation>>,
}

impl Host {
    pub fn new(
        marker: PathBuf,
        tag: String,
        guest_user: Option<GuestUser>,
        block_loopback: bool,
    ) -> Self {
        Self {
            marker,
            tag,
            guest_user,
            block_loopback,
            chains: None,
            addresses: None,
            translations: None,
        }
    }

    pub fn apply_rules(&mut self, desired: &NodeNetworks, repair: bool) -> Result<()> {
        let users = self.guest_user.filter(|_| self.block_loopback).into_iter();
        let confined = users.flat_map(|user| desired.confined.iter().copied().map(user)).collect();
        let block_root = self.guest_user.is_none() && desired.has_user_mode_guests;
        let chains = host_rules::chains(desired, &confined, block_root);
        let is_current = !repair && self.chains.as_ref() == Some(&chains);
        if is_current || (chains.is_empty() && !self.marker.exists()) {
            return Ok(());
        }
        self.chains = None;
        let created = self.marker.parent().map_or(Ok(()), fs::create_dir_all);
        let marked = created.and_then(|()| fs::write(&self.marker, ""));
        marked.map_err(|error| io_failed(&self.marker, &error))?;
        // An address must not outlast the rules that keep it from the node's services.
        self.remove_addresses(&host_rules::floating_addresses(desired))?;
        let table = Table { name: format!("inet novacron_{}", self.tag), objects: chains.clone() };
        Namespace::HOST.run("nft", &["-f", "-"], &table.replace())?;
        self.forget_connections(desired);
        if desired.has_managed_networks {
            Namespace::HOST.sysctl(&[("ipv4/ip_forward", "1")])?;
        }
        docker::apply(&format!("novacron_{}", self.tag), desired.has_managed_networks)?;
        if chains.is_empty() {
            fs::remove_file(&self.marker).map_err(|error| io_failed(&self.marker, &error))?;
        }
        self.chains = Some(chains);
        Ok(())
    }

    /// Adds the floating IPs to a link of their own; Linux replies to ARP for them on any link.
    pub fn apply_addresses(&mut self, desired: &NodeNetworks, repair: bool) -> Result<()> {
        let wanted = host_rules::floating_addresses(desired);
        let before = self.addresses.take().filter(|_| !repair).unwrap_or_default();
        if !wanted.is_subset(&before) {
            let link = self.address_link();
            let mut commands = Vec::new();
            if self.current_addresses()?.is_none() {
                commands.push(format!("link add {link} type bridge"));
            }
            commands.push(format!("link set {link} alias novacron:floating-ips up"));
            commands.extend(wanted.iter().map(|ip| format!("address replace {ip}/32 dev {link}")));
            Namespace::HOST.batch("ip", &[], &commands)?;
            arp::announce(&wanted.difference(&before).copied().collect::<Vec<_>>())?;
        }
        self.addresses = Some(wanted);
        Ok(())
    }

    fn address_link(&self) -> String {
        format!("{ADDRESS_LINK_PREFIX}{}", self.tag)
    }

    /// The floating IPs that the node has; `None` if their link does not exist.
    fn current_addresses(&self) -> Result<Option<Vec<Ipv4Addr>>> {
        let links = Namespace::HOST.list("ip", &["address", "show", "type", "bridge"])?;
        let name = self.address_link();
        Ok(links.iter().find(|link| link["ifname"] == name.as_str()).map(addresses_of))
    }

    fn remove_addresses(&self, keep: &BTreeSet<Ipv4Addr>) -> Result<()> {
        let Some(current) = self.current_addresses()? else { return Ok(()) };
        let link = self.address_link();
        let commands: Vec<String> = if keep.is_empty() {
            vec![format!("link delete {link}")]
        } else {
            let stale = current.iter().filter(|address| !keep.contains(*address));
            stale.map(|address| format!("address delete {address}/32 dev {link}")).collect()
        };
        Namespace::HOST.batch("ip", &[], &commands)
    }

    /// Deletes the tracked connections that would keep their old target after a change.
    fn forget_connections(&mut self, desired: &NodeNetworks) {
        let current = [&desired.floating[..], &desired.forwards[..]].concat();
        let Some(before) = self.translations.replace(current.clone()) else { return };
        for removed in before.iter().filter(|old| !current.contains(old)) {
            let Translation { address, target, .. } = removed;
            delete_connections(&format!("--dst-nat --reply-src {target} {}", selector(removed)));
            if removed.port.is_none() {
                delete_connections(&format!("--orig-src {target} --reply-dst {address}"));
            }
        }
        // A UDP client that keeps sending would keep its untranslated entry alive.
        for added in current.iter().filter(|new| !before.contains(new)) {
            if matches!(added.port, Some((Protocol::Udp, ..))) {
                delete_connections(&selector(added));
            }
        }
    }
}

/// The node's addresses other than its floating IPs.
pub(crate) fn own_addresses() -> Result<Vec<Ipv4Addr>> {
    let mut links = Namespace::HOST.list("ip", &["address", "show"])?;
    links.retain(|link| {
        link["ifname"].as_str().is_some_and(|it| !it.starts_with(ADDRESS_LINK_PREFIX))
    });
    Ok(links.iter().flat_map(addresses_of).collect())
}

fn addresses_of(link: &serde_json::Value) -> Vec<Ipv4Addr> {
    let addresses = link["addr_info"].as_array().into_iter().flatten();
    addresses.filter_map(|address| address["local"].as_str()?.parse().ok()).collect()
}

/// The options of `conntrack` that select the connections to a translation's external side.
fn selector(translation: &Translation) -> String {
    let Translation { address, port, .. } = translation;
    let address =
        if address.is_unspecified() { String::new() } else { format!("--orig-dst {address}") };
    match port {
        Some((Protocol::Tcp, port, _)) => format!("{address} -p tcp --orig-port-dst {port}"),
        Some((Protocol::Udp, port, _)) => format!("{address} -p udp --orig-port-dst {port}"),
        None => address,
    }
}

fn delete_connections(options: &str) {
    let arguments: Vec<&str> = ["-D"].into_iter().chain(options.split_whitespace()).collect();
    // The program also fails if no connection matches.
    let _ = Namespace::HOST.run("conntrack", &arguments, "");
}
