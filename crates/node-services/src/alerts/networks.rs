//! The source of the built-in rule `network-down`.
//!
//! A node stays ready while either its cluster network or its data network works, so nothing else
//! shows that one of them has failed. Each node therefore connects to a few others over both.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use novacron_alerting::{AlertSource, Finding};
use novacron_model::cluster::member::data_endpoint;
use novacron_model::{Member, Object, Result};
use novacron_store::{Snapshot, object};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::HostDirectory;

/// How many members each node probes. They are its successors by name, so every member is probed.
const PROBED_PEERS: usize = 2;
/// Allows for two lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Network {
    Cluster,
    Data,
}

/// A member that a node reaches over only one of its two networks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FailedPath {
    peer: String,
    network: Network,
}

/// Probes both networks of a node. Finds nothing if it has only one.
pub(super) async fn probe(state: &Snapshot, node: &str) -> Vec<FailedPath> {
    let mut members = object::list::<Member>(state, None);
    members.retain(|member| member.status.data_address.is_some());
    let Some(position) = members.iter().position(|member| member.name() == node) else {
        return Vec::new();
    };

    members.rotate_left(position);
    let probes = members[1..].iter().take(PROBED_PEERS).map(|peer| probe_peer(&members[0], peer));
    join_all(probes).await.into_iter().flatten().collect()
}

async fn probe_peer(own: &Object<Member>, peer: &Object<Member>) -> Option<FailedPath> {
    let data_address = data_endpoint(own, peer);
    let network = match tokio::join!(connects(&peer.spec.address), connects(&data_address)) {
        (false, true) => Network::Cluster,
        (true, false) => Network::Data,
        // A member that is down has an alert of its own.
        (true, true) | (false, false) => return None,
    };
    Some(FailedPath { peer: peer.name().to_owned(), network })
}

async fn connects(address: &str) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

pub struct DeadNetworks(pub Arc<HostDirectory>);

#[async_trait]
impl AlertSource for DeadNetworks {
    async fn findings(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for (node, facts) in self.0.current().await {
            // Workers are not trusted to keep to the limit.
            for path in facts.failed_paths.iter().take(PROBED_PEERS) {
                findings.push(path_finding(&node, path));
            }
        }

        for member in object::list::<Member>(&self.0.state()?, None) {
            let node = member.name();
            if let Some(error) = member.status.wireguard.as_ref().and_then(|end| end.error.as_ref())
            {
                let summary = format!("the overlay of node \"{node}\" drops traffic: {error}");
                findings
                    .push(Finding::new(summary).label("node", node).label("network", "overlay"));
            }
        }
        Ok(findings)
    }
}

fn path_finding(node: &str, path: &FailedPath) -> Finding {
    let (network, affected) = match path.network {
        Network::Cluster => ("cluster", "the overlay"),
        Network::Data => ("data", "migrations and replication"),
    };
    let summary = format!(
        "node \"{node}\" cannot reach node \"{}\" over the {network} network, which carries \
         {affected}",
        path.peer
    );
    Finding::new(summary).label("node", node).label("peer", &path.peer).label("network", network)
}
