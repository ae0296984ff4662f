//! `novacron network …`

pub(crate) mod balancer;

use clap::Args;
use novacron_model::network::NetworkKind;
use novacron_model::{Network, Object};
use serde::Serialize;
use serde_json::{Value, json};

use crate::failure::Result;
use crate::table::{Column, labels, lines, text};
use crate::verbs::{Help, NoFlags, Resource};

impl Resource for Network {
    const HELP: Help = Help {
        placeholder: "NETWORK",
        create: "Create a user-mode (NAT) network with port forwarding, or a bridged network",
        list: "List networks",
        set: "Change the labels of a network",
        delete: "Delete unused networks",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |network| text(&network.status.state)),
        Column::detail("Reason", |network| text(&network.status.reason)),
        Column::new("Kind", |network| text(&network.spec.kind)),
        Column::new("Bridge", |network| text(&network.spec.bridge)),
        Column::new("Nodes ready", ready),
        Column::detail("Nodes", nodes),
        Column::new("Labels", labels),
        Column::AGE,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = NoFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Value> {
        Ok(match &flags.bridge {
            Some(bridge) => json!({"kind": "bridge", "bridge": bridge}),
            None => json!({"kind": "user"}),
        })
    }
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct CreateFlags {
    /// Linux bridge on the nodes to attach guests to (br0); the daemon must run as root
    #[arg(long)]
    bridge: Option<String>,
}

/// Counts the nodes where the network is ready, out of those that have reported.
fn ready(network: &Object<Network>) -> String {
    if network.spec.kind == NetworkKind::User {
        return "all".to_owned();
    }
    let nodes = &network.status.nodes;
    format!("{} of {}", nodes.iter().filter(|node| node.ready).count(), nodes.len())
}

/// The status reported by each node, one per line.
fn nodes(network: &Object<Network>) -> String {
    lines(network.status.nodes.iter().map(|report| {
        let state = if report.ready { "ready".to_owned() } else { text(&report.reason) };
        format!("{}: {state}", report.node)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::fixture;

    #[test]
    fn a_bridge_counts_the_nodes_that_have_it() {
        let network =
            fixture(json!({"spec": {"kind": "bridge", "bridge": "br0"}, "status": {"nodes": [
            {"node": "a", "ready": false, "reason": "bridge \"br0\" does not exist on node \"a\""},
            {"node": "b", "ready": true}]}}));
        assert_eq!(ready(&network), "1 of 2");
        assert_eq!(nodes(&network), "a: bridge \"br0\" does not exist on node \"a\"\nb: ready");
        assert_eq!(ready(&fixture(json!({"spec": {"kind": "bridge"}}))), "0 of 0");
        assert_eq!(ready(&fixture(json!({"spec": {"kind": "user"}}))), "all");
    }
}
