//! Applies the node's own part: its nftables table, its floating IPs, and Docker's firewall.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use novacron_model::Result;

use super::nftables::{Definition, Table};
use super::{GuestUser, connections, host_rules, io_failed};
use crate::arp;
use crate::driver::{NodeNetworks, Translation};
use crate::firewall::docker;
use crate::namespace::Namespace;

/// The start of the name of the link that has the floating IPs.
pub(super) const ADDRESS_LINK_PREFIX: &str = "ncv";

pub(super) struct Host {
    /// Exists while the node may have a table or floating IPs. Without it, a daemon that needs
    /// neither does not run `nft`.
    marker: PathBuf,
    tag: String,
    guest_user: Option<GuestUser>,
    block_loopback: bool,
    /// What the table should be, even if loading it has failed.
    wanted: Rules,
    /// Whether `wanted` was loaded.
    is_applied: bool,
    /// How `nft` listed the table after it was loaded.
    listing: Option<String>,
    addresses: Option<BTreeSet<Ipv4Addr>>,
    translations: Option<Vec<Translation>>,
}

#[derive(Default, PartialEq)]
struct Rules {
    chains: Vec<Definition>,
    floating: Vec<Translation>,
    has_managed_networks: bool,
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
            wanted: Rules::default(),
            is_applied: false,
            listing: None,
            addresses: None,
            translations: None,
        }
    }

    /// Loads the node's table, or removes it if none is needed, and deletes the floating IPs and
    /// tracked connections that no longer match it.
    pub fn apply_rules(&mut self, desired: &NodeNetworks, repair: bool) -> Result<()> {
        let users = self.guest_user.filter(|_| self.block_loopback).into_iter();
        let confined = users
            .flat_map(|user| desired.confined.iter().map(move |guest| user(guest.uid)))
            .collect();
        let block_root = self.guest_user.is_none() && desired.has_user_mode_guests;
        let rules = Rules {
            chains: host_rules::chains(desired, &confined, block_root, self.block_loopback),
            floating: desired.floating.clone(),
            has_managed_networks: desired.has_managed_networks,
        };

        let is_current = !repair && self.is_applied && self.wanted == rules;
        if is_current || (rules.chains.is_empty() && !self.marker.exists()) {
            return Ok(());
        }

        self.is_applied = false;
        // The marker precedes the table, so that the next daemon finds it after a crash.
        let created = self.marker.parent().map_or(Ok(()), fs::create_dir_all);
        let marked = created.and_then(|()| fs::write(&self.marker, ""));
        marked.map_err(|error| io_failed(&self.marker, &error))?;

        // An address must not outlast the rules that keep it from the node's services.
        self.remove_addresses(&host_rules::floating_addresses(desired))?;
        self.wanted = rules;
        self.load(!self.is_intact())?;

        let current = [&desired.floating[..], &desired.forwards[..]].concat();
        if let Some(before) = self.translations.replace(current.clone()) {
            connections::forget_changed(&before, &current);
        }

        self.allow_forwarding()?;
        if self.wanted.chains.is_empty() {
            fs::remove_file(&self.marker).map_err(|error| io_failed(&self.marker, &error))?;
        }
        self.is_applied = true;
        Ok(())
    }

    /// Loads the table again if another program has changed or removed it.
    pub fn restore_rules(&mut self) -> Result<()> {
        if self.wanted.chains.is_empty() || self.is_intact() {
            return Ok(());
        }
        tracing::info!("restoring the nftables table, which another program has changed");
        self.load(true).and_then(|()| self.allow_forwarding())
    }

    fn table_name(&self) -> String {
        format!("novacron_{}", self.tag)
    }

    fn list(&self) -> Option<String> {
        let arguments = ["--handle", "--stateless", "list", "table", "inet", &self.table_name()];
        Namespace::HOST.run("nft", &arguments, "").ok()
    }

    fn is_intact(&self) -> bool {
        self.listing.is_some() && self.list() == self.listing
    }

    /// With `was_missing`, connections may have begun without the table.
    fn load(&mut self, was_missing: bool) -> Result<()> {
        let name = format!("inet {}", self.table_name());
        let table = Table { name, objects: self.wanted.chains.clone() };
        Namespace::HOST.run("nft", &["-f", "-"], &table.replace())?;

        // Another program may have changed it already. Its notification then causes a new attempt.
        self.listing = self.list().filter(|listing| table.is_fully_listed(listing));
        if was_missing && self.wanted.has_managed_networks {
            connections::forget_untranslated(&self.wanted.floating);
        }
        Ok(())
    }

    fn allow_forwarding(&self) -> Result<()> {
        if self.wanted.has_managed_networks {
            Namespace::HOST.sysctl(&[("ipv4/ip_forward", "1")])?;
        }
        docker::apply(&self.table_name(), self.wanted.has_managed_networks)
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
}

/// The node's addresses other than its floating IPs.
pub(crate) fn own_addresses() -> Result<Vec<Ipv4Addr>> {
    let mut links = Namespace::HOST.list("ip", &["address", "show"])?;
    links.retain(|link| {
        link["ifname"].as_str().is_some_and(|name| !name.starts_with(ADDRESS_LINK_PREFIX))
    });
    Ok(links.iter().flat_map(addresses_of).collect())
}

fn addresses_of(link: &serde_json::Value) -> Vec<Ipv4Addr> {
    let addresses = link["addr_info"].as_array().into_iter().flatten();
    addresses.filter_map(|address| address["local"].as_str()?.parse().ok()).collect()
}
