//! The `[network]` settings, the network driver of this host, and its part of `doctor`.

use std::path::Path;

use anyhow::{Context, Result};
use novacron_cluster::{clock, identity};
use novacron_driver_qemu::doctor::{Finding, Verdict};
use novacron_model::network::host_ports::{HostPortPolicy, PortRange};
use novacron_model::network::wireguard::{CLUSTER_PORT, DATA_PORT};
use novacron_model::network::{Cidr, NetworkKind, NetworkSpec};
use novacron_network::firewall::{self, Firewall};
use novacron_network::linux::{
    DNS_RELAY, GuestUser, HostOptions, LinuxNetworks, VXLAN_PORT, check_wireguard, host_networks,
};
use novacron_store::Store;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::data_dir::{self, DataDir};

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// Guests of organizations may reach the node's loopback addresses through `user` networks.
    pub allow_loopback: bool,
    /// The subnet of the managed network that a new installation gets as its default.
    pub default_subnet: Option<Cidr>,
    /// Add the rules that NovaCron needs to ufw and firewalld. Default: on new installations.
    pub manage_firewall: Option<bool>,
    /// The host ports that tenants may forward and listen on.
    pub tenant_ports: Option<Vec<PortRange>>,
    /// The host addresses on which they may do so.
    pub tenant_addresses: Option<Vec<Cidr>>,
}

impl Settings {
    pub fn manages_firewall(&self, data_dir: &Path) -> bool {
        self.manage_firewall.unwrap_or_else(|| !data_dir::is_from_0_2(data_dir))
    }

    pub fn check(&self) -> Result<()> {
        let Some(subnet) = self.default_subnet else { return Ok(()) };
        let spec = NetworkSpec {
            kind: NetworkKind::Managed,
            subnet: Some(subnet),
            ..NetworkSpec::default()
        };
        spec.check().context("[network] default_subnet")
    }
}

pub fn host_port_policy(config: &Config, data_dir: &Path) -> HostPortPolicy {
    HostPortPolicy {
        reserved_tcp: vec![
            config.api.listen.port(),
            config.cluster.listen.port(),
            config.sites.listen.port(),
            DNS_RELAY.port(),
        ],
        reserved_udp: vec![VXLAN_PORT, DNS_RELAY.port(), CLUSTER_PORT, DATA_PORT],
        tenant_ports: config.network.tenant_ports.clone(),
        tenant_addresses: config.network.tenant_addresses.clone(),
        is_upgraded: data_dir::is_from_0_2(data_dir),
    }
}

/// Creates the driver, and adds a remark if it cannot keep guests from loopback addresses.
pub fn driver(
    config: &Config,
    data: &DataDir,
    guest_user: Option<GuestUser>,
    remarks: &mut Vec<String>,
) -> LinuxNetworks {
    let can_filter = LinuxNetworks::can_filter();
    let block_loopback = !config.network.allow_loopback;
    let can_block = can_filter && guest_user.is_some();
    if block_loopback && !can_block {
        remarks.push(
            "guests on user networks can reach this node's loopback addresses: blocking that needs \
             root, nft, and either a dedicated user for each guest or restricted egress"
                .to_owned(),
        );
    }

    let options = HostOptions {
        guest_user,
        block_loopback: block_loopback && can_filter,
        manage_firewall: config.network.manages_firewall(data.path()),
    };
    LinuxNetworks::new(data.path(), options)
}

/// Gives a new installation its managed default network, if the settings name a subnet and this
/// host can run one.
pub async fn create_default(settings: &Settings, store: &dyn Store) -> Result<()> {
    let Some(subnet) = settings.default_subnet else { return Ok(()) };
    if let Err(error) = LinuxNetworks::check_requirements() {
        tracing::info!(%error, "the default network is the user-mode network");
        return Ok(());
    }

    let state = store.snapshot();
    let mut fresh_uid = identity::fresh_uid;
    let txn =
        novacron_control::network::default::create(&state, clock::now(), subnet, &mut fresh_uid)?;
    store.commit(txn).await.map(drop).context("cannot create the default network")
}

/// Whether managed networks work on this host, and which other firewalls are in their way.
pub fn findings(config: &Config, data_dir: &Path) -> Vec<Finding> {
    let ok = |check, sentence, todo| Finding { check, verdict: Verdict::Ok, sentence, todo };
    let warning = |check, sentence, todo| Finding { check, verdict: Verdict::Warn, sentence, todo };
    let mut findings = Vec::new();

    let port = config.cluster.listen.port();
    for closed in Firewall::active().into_iter().filter(|firewall| !firewall.names_port(port)) {
        let sentence =
            format!("{} is active; before other nodes join, open the cluster port", closed.name());
        findings.push(ok("firewall", sentence, Some(closed.open_port_command(port))));
    }

    // Encryption is optional, so its absence is no warning.
    findings.push(match check_wireguard() {
        Ok(()) => ok("wireguard", "an encrypted overlay is available".to_owned(), None),
        Err(error) => ok("wireguard", error.message, error.hint),
    });

    if let Err(error) = LinuxNetworks::check_requirements() {
        findings.push(warning("networks", error.message, error.hint));
        return findings;
    }

    let obstacles = firewall::find_obstacles(config.network.manages_firewall(data_dir)).into_iter();
    findings.extend(obstacles.map(|found| warning("firewall", found.problem, Some(found.advice))));

    let overlap = config.network.default_subnet.and_then(|subnet| {
        let other = host_networks().into_iter().find(|other| other.overlaps(subnet))?;
        Some(format!("default_subnet {subnet} overlaps this host's network {other}"))
    });
    findings.push(match overlap {
        Some(sentence) => {
            let todo = "give VMs that must reach its hosts a network with another subnet";
            warning("networks", sentence, Some(todo.to_owned()))
        }
        None => ok("networks", "managed networks are available".to_owned(), None),
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgraded_installation_keeps_its_firewall_until_the_setting_is_on() {
        let [new, upgraded] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::create_dir(upgraded.path().join("store")).unwrap();
        for dir in [new.path(), upgraded.path()] {
            DataDir::open(dir).unwrap();
            std::fs::create_dir_all(dir.join("store")).unwrap();
        }
        assert!(Settings::default().manages_firewall(new.path()));
        assert!(!Settings::default().manages_firewall(upgraded.path()));
        let adopted = Settings { manage_firewall: Some(true), ..Settings::default() };
        assert!(adopted.manages_firewall(upgraded.path()));
    }
}
