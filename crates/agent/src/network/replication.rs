//! The ports of this node's replicated volumes, which only their peers may reach.

use std::net::Ipv4Addr;

use novacron_model::network::wireguard::PublicKey;
use novacron_model::storage::replication::{INDEX, PORTS};
use novacron_model::storage::volume::VolumeStatus;
use novacron_model::{Member, Name, Volume};
use novacron_network::driver::ReplicationPorts;
use novacron_store::{ReadExt, Snapshot, object};

use super::desired::Resolved;

/// The two ends of one volume's connection.
pub(super) struct ReplicaLink {
    port: u16,
    pub peer: Name,
    pub peer_key: Option<PublicKey>,
    /// The peer's cluster address.
    pub peer_address: String,
    /// A connection stays on the network on which it was made, so both addresses may be in use.
    pub peer_data_address: Option<Ipv4Addr>,
    peer_port: u16,
}

/// The connections of this node's replicated volumes whose two ends have reported their ports.
pub(super) fn links(state: &Snapshot, node: &Name) -> Vec<ReplicaLink> {
    let link = |volume: VolumeStatus| {
        let port = |node| volume.replica_report(node)?.port.filter(|port| PORTS.contains(port));
        let (placement, _) = volume.replication()?;
        let peer = placement.peer_of(node)?;
        let member = object::get::<Member>(state, None, peer.as_str()).skip_undecodable()?;
        Some(ReplicaLink {
            port: port(node)?,
            peer: peer.clone(),
            peer_key: member.status.wireguard.and_then(|status| status.public_key),
            peer_address: member.spec.address,
            peer_data_address: member.status.data_address,
            peer_port: port(peer)?,
        })
    };

    replicated_volumes(state, node).filter_map(link).collect()
}

/// Reads only the status, so that a volume with a spec of another version keeps its firewall rules
/// and its encryption.
fn replicated_volumes(state: &Snapshot, node: &Name) -> impl Iterator<Item = VolumeStatus> {
    let volume_keys = state.indexed(INDEX, node.as_str(), "").into_iter();
    volume_keys
        .filter_map(|key| object::stored_status::<Volume>(state, &key).map(Some).skip_undecodable())
}

pub(super) fn ports(
    state: &Snapshot,
    node: &Name,
    links: &[ReplicaLink],
    resolved: &Resolved,
) -> ReplicationPorts {
    let own =
        replicated_volumes(state, node).filter_map(|volume| volume.replica_report(node)?.port);
    let own = own.filter(|port| PORTS.contains(port)).collect();
    let mut ports = ReplicationPorts { own, ..ReplicationPorts::default() };

    for link in links {
        for &peer in resolved.get(&link.peer_address).into_iter().chain(&link.peer_data_address) {
            ports.inbound.insert((peer, link.port));
            ports.outbound.insert((peer, link.peer_port));
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use novacron_model::key;
    use novacron_model::storage::replication::REPORTS;
    use novacron_store::{Key, MemStore, Put, Store, Txn};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn the_port_of_a_volume_whose_spec_cannot_be_decoded_stays_closed() {
        let (node, port) = (Name::new("a").unwrap(), *PORTS.start());
        let volume_key = key::object::<Volume>(Some(uuid::Uuid::nil()), "data");
        let mut spec = Put::json(Key::new(&volume_key), &json!("of another version")).unwrap();
        spec.index = vec![(INDEX.to_owned(), node.to_string())];
        let report = json!({
            "node": node, "boot_id": "1", "set_generation": 1, "disk": "consistent",
            "was_created": true, "size": 1 << 30, "is_primary": true,
            "allows_two_primaries": false, "has_peer_failed": false, "port": port,
        });
        let report_key = key::section(&volume_key, &format!("{REPORTS}/{node}"));
        let report = Put::json(Key::new(report_key), &report).unwrap();

        let store = MemStore::new();
        store.commit(Txn { puts: vec![spec, report], ..Txn::new() }).await.unwrap();

        let ports = ports(&store.snapshot(), &node, &[], &Resolved::new());
        assert!(ports.own.contains(&port) && ports.inbound.is_empty());
    }
}
