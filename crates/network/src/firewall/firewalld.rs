//! NovaCron's zone and policies in firewalld.
//!
//! firewalld loads new zones and policies only at a reload, which discards the operator's runtime
//! rules. So it is reloaded only when they are created or removed, and the list of peers changes
//! without one.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use novacron_model::Result;

use super::Openings;
use crate::linux::{DNS_RELAY, UPLINK_PREFIX, io_failed, update_file};
use crate::namespace::{Namespace, find_program};

const ZONE: &str = "novacron";
const VXLAN_POLICY: &str = "--policy=novacron-vxlan";
/// The start of the description in our files. An operator may have a zone of the same name.
const SIGNATURE: &str = "Created by NovaCron";
const ZONE_FILE: &str = "/etc/firewalld/zones/novacron.xml";
const OUTBOUND_FILE: &str = "/etc/firewalld/policies/novacron-out.xml";
const VXLAN_FILE: &str = "/etc/firewalld/policies/novacron-vxlan.xml";
/// A policy that names a missing zone is an error, so the zone is the last to be removed.
pub(super) const FILES: &[&str] = &[VXLAN_FILE, OUTBOUND_FILE, ZONE_FILE];

pub(super) fn is_active() -> bool {
    let tables = || Namespace::HOST.run("nft", &["list", "tables"], "").unwrap_or_default();
    find_program("firewall-cmd").is_some()
        && tables().lines().any(|line| line == "table inet firewalld")
}

pub(super) fn names_port(port: u16) -> bool {
    firewall_cmd(&[&format!("--query-port={port}/tcp")]).is_ok()
}

/// Makes NovaCron's zone and policies match `openings`, or with `None` removes them.
pub(super) fn apply(openings: Option<&Openings>) -> Result<()> {
    let Some(openings) = openings else { return remove() };

    // It reads the files when it starts.
    if !is_active() {
        return update_file(Path::new(VXLAN_FILE), &vxlan_policy(openings)).map(drop);
    }

    // The operator may edit these two, or have the uplinks in a zone of their own. A second zone
    // for the same interfaces would keep firewalld from starting.
    let query = format!("--get-zone-of-interface={UPLINK_PREFIX}+");
    let zone = firewall_cmd(&["--permanent", &query]).unwrap_or_else(|_| ZONE.to_owned());
    let has_own_zone = zone.trim() == ZONE;
    if has_own_zone {
        create(ZONE_FILE, &zone_definition())?;
        create(OUTBOUND_FILE, &outbound_policy())?;
    }

    create(VXLAN_FILE, &vxlan_policy(openings))?;
    update_file(Path::new(VXLAN_FILE), &vxlan_policy(openings))?;

    // firewalld logs an error for each query about a policy that it has not loaded.
    let policies = firewall_cmd(&["--get-policies"])?;
    let is_loaded = |policy: &str| policies.split_whitespace().any(|name| name == policy);
    if is_loaded("novacron-vxlan") && (is_loaded("novacron-out") || !has_own_zone) {
        update_peers(&firewall_cmd(&[VXLAN_POLICY, "--list-rich-rules"])?, openings)
    } else {
        firewall_cmd(&["--reload"]).map(drop)
    }
}

fn remove() -> Result<()> {
    // firewalld keeps the previous version of a file that it rewrites.
    let files = FILES.iter().flat_map(|file| [(*file).to_owned(), format!("{file}.old")]);
    for file in
        files.filter(|file| fs::read_to_string(file).is_ok_and(|text| text.contains(SIGNATURE)))
    {
        fs::remove_file(&file).map_err(|error| io_failed(Path::new(&file), &error))?;
    }

    if is_active() { firewall_cmd(&["--reload"]).map(drop) } else { Ok(()) }
}

fn create(file: &str, content: &[String]) -> Result<()> {
    let path = Path::new(file);
    if path.exists() {
        return Ok(());
    }

    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(|error| io_failed(path, &error))?;
    update_file(path, content).map(drop)
}

/// Changes the runtime rules of the VXLAN policy from `listed` to those for `openings`.
fn update_peers(listed: &str, openings: &Openings) -> Result<()> {
    let rule = |(peer, port): (Ipv4Addr, u16)| {
        format!(
            "rule family=\"ipv4\" source address=\"{peer}\" port port=\"{port}\" \
             protocol=\"udp\" accept"
        )
    };
    let wanted: BTreeSet<String> = openings.ports().map(rule).collect();
    let current: BTreeSet<String> =
        listed.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();

    for (verb, rules) in [("remove", &current - &wanted), ("add", &wanted - &current)] {
        let options: Vec<String> =
            rules.iter().map(|rule| format!("--{verb}-rich-rule={rule}")).collect();
        if !options.is_empty() {
            let options = options.iter().map(String::as_str);
            firewall_cmd(&[VXLAN_POLICY].into_iter().chain(options).collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

fn firewall_cmd(arguments: &[&str]) -> Result<String> {
    Namespace::HOST.run("firewall-cmd", arguments, "")
}

/// Guests reach nothing on the host but the DNS relay. firewalld itself accepts the inbound
/// connections that are translated to a guest.
fn zone_definition() -> Vec<String> {
    let port = DNS_RELAY.port();
    let elements = [
        description("the uplinks of managed networks"),
        format!("<interface name=\"{UPLINK_PREFIX}+\"/>"),
        format!("<port port=\"{port}\" protocol=\"udp\"/>"),
        format!("<port port=\"{port}\" protocol=\"tcp\"/>"),
    ];
    document("<zone>", elements, "</zone>")
}

fn outbound_policy() -> Vec<String> {
    let elements = [
        description("the guests' outbound traffic"),
        format!("<ingress-zone name=\"{ZONE}\"/>"),
        "<egress-zone name=\"ANY\"/>".to_owned(),
    ];
    document("<policy target=\"ACCEPT\">", elements, "</policy>")
}

fn vxlan_policy(openings: &Openings) -> Vec<String> {
    let header = [
        description("VXLAN from the other nodes; changes are overwritten"),
        "<ingress-zone name=\"ANY\"/>".to_owned(),
        "<egress-zone name=\"HOST\"/>".to_owned(),
    ];
    let rules = openings.ports().map(|(peer, port)| {
        format!(
            "<rule family=\"ipv4\"><source address=\"{peer}\"/>\
             <port port=\"{port}\" protocol=\"udp\"/><accept/></rule>"
        )
    });
    let elements = header.into_iter().chain(rules);
    document("<policy target=\"CONTINUE\">", elements, "</policy>")
}

fn description(purpose: &str) -> String {
    format!("<description>{SIGNATURE} for {purpose}.</description>")
}

fn document(start: &str, elements: impl IntoIterator<Item = String>, end: &str) -> Vec<String> {
    let mut lines = vec!["<?xml version=\"1.0\" encoding=\"utf-8\"?>".to_owned(), start.to_owned()];
    lines.extend(elements.into_iter().map(|element| format!("  {element}")));
    lines.push(end.to_owned());
    lines
}
