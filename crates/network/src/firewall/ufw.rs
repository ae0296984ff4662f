//! NovaCron's rules in ufw. A comment tells them from the operator's.

use novacron_model::Result;

use super::Openings;
use crate::linux::{DNS_RELAY, UPLINK_PREFIX};
use crate::namespace::{Namespace, find_program};

pub(super) const FILES: &[&str] = &["/etc/ufw/user.rules"];
const COMMENT: &str = "novacron";

/// `ufw disable` leaves its top-level chains in place, but not this one.
pub(super) fn is_active() -> bool {
    find_program("ufw").is_some()
        && Namespace::HOST.run("iptables", &["-w", "-S", "ufw-user-forward"], "").is_ok()
}

pub(super) fn names_port(port: u16) -> bool {
    let port = port.to_string();
    let listed = list().unwrap_or_default();
    listed.split([' ', '\n', '/', ',']).any(|word| word == port)
}

pub(super) fn apply(openings: Option<&Openings>) -> Result<()> {
    // Purging ufw deletes its rules.
    if find_program("ufw").is_none() {
        return Ok(());
    }

    for change in changes(&list()?, openings) {
        let arguments: Vec<&str> = change.split(' ').chain(["comment", COMMENT]).collect();
        Namespace::HOST.run("ufw", &arguments, "")?;
    }
    Ok(())
}

fn list() -> Result<String> {
    Namespace::HOST.run("ufw", &["show", "added"], "")
}

/// The rules for the uplinks, in the form that `ufw show added` prints.
pub(super) fn uplink_rules() -> [String; 3] {
    [
        format!("route allow in on {UPLINK_PREFIX}+"),
        format!("route allow out on {UPLINK_PREFIX}+"),
        format!("allow in on {UPLINK_PREFIX}+ to {} port {}", DNS_RELAY.ip(), DNS_RELAY.port()),
    ]
}

/// The commands that bring the listed rules in line with `openings`.
fn changes(listed: &str, openings: Option<&Openings>) -> Vec<String> {
    let own_suffix = format!(" comment '{COMMENT}'");
    let mut own = Vec::new();
    let mut foreign = Vec::new();
    for line in listed.lines().filter_map(|line| line.strip_prefix("ufw ")) {
        match line.strip_suffix(&own_suffix) {
            Some(rule) => own.push(rule),
            None => foreign.extend(line.split(" comment '").next()),
        }
    }

    let mut wanted = Vec::new();
    if let Some(openings) = openings {
        // An operator who has allowed some of the guests' traffic has decided against the rest.
        let uplink = format!(" on {UPLINK_PREFIX}");
        let is_restricted =
            foreign.iter().any(|rule| rule.starts_with("route allow") && rule.contains(&uplink));
        let is_own = |rule: &String| own.contains(&rule.as_str());
        let rules = uplink_rules().into_iter();
        wanted.extend(
            rules.filter(|rule| !is_restricted || !rule.starts_with("route") || is_own(rule)),
        );

        let peers = openings.ports();
        wanted.extend(
            peers.map(|(peer, port)| format!("allow from {peer} to any port {port} proto udp")),
        );
    }

    let stale = own.iter().filter(|rule| !wanted.iter().any(|wanted| wanted == *rule));
    let deletions = stale.map(|rule| rule.replacen("allow", "delete allow", 1));

    // ufw replaces a rule that differs only in its action or comment, which would take over the
    // operator's.
    let exists =
        |rule: &str| own.iter().chain(&foreign).any(|other| matcher(other) == matcher(rule));
    deletions.chain(wanted.iter().filter(|rule| !exists(rule)).cloned()).collect()
}

/// The words of a rule that select packets.
fn matcher(rule: &str) -> Vec<&str> {
    const ACTIONS: [&str; 6] = ["allow", "deny", "reject", "limit", "log", "log-all"];
    rule.split(' ').filter(|word| !ACTIONS.contains(word)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "Added user rules (see 'ufw status' for running firewall):\n";

    fn with_peers(peers: &[&str]) -> Openings {
        let peers = peers.iter().map(|peer| peer.parse().unwrap()).collect();
        Openings { peers, is_encrypted: false }
    }

    #[test]
    fn an_encrypted_overlay_opens_the_port_of_wireguard_too() {
        let openings = Openings { is_encrypted: true, ..with_peers(&["192.0.2.8"]) };
        let rule = "allow from 192.0.2.8 to any port 7602 proto udp".to_owned();
        assert!(changes(HEADER, Some(&openings)).contains(&rule));
    }

    #[test]
    fn only_the_difference_is_applied_and_only_our_rules_are_deleted() {
        let listed = format!(
            "{HEADER}ufw allow 22/tcp\n\
             ufw route allow in on ncu+ comment 'novacron'\n\
             ufw allow from 192.0.2.7 to any port 4789 proto udp comment 'novacron'\n"
        );
        assert_eq!(
            changes(&listed, Some(&with_peers(&["192.0.2.8"]))),
            [
                "delete allow from 192.0.2.7 to any port 4789 proto udp",
                "route allow out on ncu+",
                "allow in on ncu+ to 240.0.0.1 port 7653",
                "allow from 192.0.2.8 to any port 4789 proto udp",
            ]
        );
        assert_eq!(
            changes(&listed, None),
            [
                "route delete allow in on ncu+",
                "delete allow from 192.0.2.7 to any port 4789 proto udp"
            ]
        );
    }

    #[test]
    fn the_operators_rules_are_neither_replaced_nor_widened() {
        let relay = "allow in on ncu+ to 240.0.0.1 port 7653";
        let narrow = format!("{HEADER}ufw route allow in on ncu+ to any port 443\n");
        assert_eq!(changes(&narrow, Some(&with_peers(&[]))), [relay]);
        let denying = format!(
            "{HEADER}ufw route deny log in on ncu+\n\
             ufw allow from 192.0.2.8 to any port 4789 proto udp comment 'swarm'\n"
        );
        let changed = changes(&denying, Some(&with_peers(&["192.0.2.8"])));
        assert_eq!(changed, ["route allow out on ncu+", relay]);
    }
}
