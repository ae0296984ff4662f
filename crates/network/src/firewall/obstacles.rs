//! Finds the firewalls that drop the traffic of managed networks, for `doctor`.

use serde_json::Value;

use super::{Firewall, ufw};
use crate::linux::{DNS_RELAY, UPLINK_PREFIX, VXLAN_PORT};
use crate::namespace::Namespace;

/// A firewall that is in the way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// What it drops.
    pub problem: String,
    /// A shell command that lets the traffic pass.
    pub advice: String,
}

/// Lists the obstacles in this process's network namespace. With `is_managed`, the daemon opens ufw
/// and firewalld itself. Changes nothing.
pub fn find(is_managed: bool) -> Vec<Obstacle> {
    let listed = Namespace::HOST.run("nft", &["-json", "list", "chains"], "").unwrap_or_default();
    let listed: Value = serde_json::from_str(&listed).unwrap_or_default();
    let items = listed["nftables"].as_array().into_iter().flatten();
    let chains: Vec<&Value> = items.map(|item| &item["chain"]).collect();

    let mut found = dropping_chains(&chains);
    if !is_managed {
        found.extend(Firewall::active().into_iter().map(unmanaged));
    }
    found
}

fn unmanaged(firewall: Firewall) -> Obstacle {
    let commands = match firewall {
        Firewall::Ufw => {
            let rules = ufw::uplink_rules().into_iter().chain([format!("allow {VXLAN_PORT}/udp")]);
            rules.map(|rule| format!("sudo ufw {rule}")).collect()
        }
        Firewall::Firewalld => vec![
            format!(
                "sudo firewall-cmd --permanent --zone=trusted --add-interface={UPLINK_PREFIX}+"
            ),
            format!("sudo firewall-cmd --permanent --add-port={VXLAN_PORT}/udp"),
            "sudo firewall-cmd --reload".to_owned(),
        ],
    };

    let name = firewall.name();
    let problem = format!(
        "{name} needs rules for managed networks, which the daemon adds only with \
         `manage_firewall = true` under [network]"
    );
    Obstacle { problem, advice: commands.join(" && ") }
}

/// The chains that drop by default and that no supported firewall owns.
fn dropping_chains(chains: &[&Value]) -> Vec<Obstacle> {
    let has_chain = |name: &str| chains.iter().any(|chain| chain["name"] == name);

    let mut found = Vec::new();
    for chain in chains.iter().filter(|chain| chain["policy"] == "drop") {
        let field = |name: &str| chain[name].as_str().unwrap_or_default();
        let [family, table, name] = ["family", "table", "name"].map(field);
        let is_iptables =
            family == "ip" && table == "filter" && ["INPUT", "FORWARD"].contains(&name);
        if !["ip", "inet"].contains(&family) || (is_iptables && has_chain("ufw-user-forward")) {
            continue;
        }

        let (traffic, matches) = match field("hook") {
            // The daemon adds its own rules to Docker's chain.
            "forward" if is_iptables && has_chain("DOCKER-USER") => continue,
            "forward" => ("the guests' routed traffic", forward_matches(is_iptables)),
            "input" => ("VXLAN and the guests' DNS queries", input_matches(is_iptables)),
            _ => continue,
        };

        let commands = matches.iter().map(|matcher| {
            if is_iptables {
                format!("sudo iptables -I {name} {matcher} -j ACCEPT")
            } else {
                format!("sudo nft 'insert rule {family} {table} {name} {matcher} accept'")
            }
        });
        found.push(Obstacle {
            problem: format!("chain {name} of table {family} {table} drops {traffic} by default"),
            advice: commands.collect::<Vec<_>>().join(" && "),
        });
    }
    found
}

fn forward_matches(is_iptables: bool) -> Vec<String> {
    if is_iptables {
        return ["-i", "-o"].map(|option| format!("{option} {UPLINK_PREFIX}+")).into();
    }
    ["iifname", "oifname"].map(|key| format!("{key} \"{UPLINK_PREFIX}*\"")).into()
}

fn input_matches(is_iptables: bool) -> Vec<String> {
    let relay = DNS_RELAY.ip();
    if is_iptables {
        return vec![
            format!("-p udp --dport {VXLAN_PORT}"),
            format!("-i {UPLINK_PREFIX}+ -d {relay}"),
        ];
    }
    vec![
        format!("udp dport {VXLAN_PORT}"),
        format!("iifname \"{UPLINK_PREFIX}*\" ip daddr {relay}"),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dropping_chain_is_named_unless_the_daemon_opens_it() {
        let forward = json!({
            "family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward",
            "policy": "drop",
        });
        let named = |name: &str| json!({"family": "ip", "table": "filter", "name": name});
        let found = dropping_chains(&[&forward]).pop().unwrap();
        assert!(found.problem.starts_with("chain FORWARD of table ip filter"));
        assert!(found.advice.starts_with("sudo iptables -I FORWARD -i ncu+ -j ACCEPT && "));
        assert_eq!(dropping_chains(&[&forward, &named("ufw-user-forward")]), []);
        assert_eq!(dropping_chains(&[&forward, &named("DOCKER-USER")]), []);
    }
}
