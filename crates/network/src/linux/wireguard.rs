//! Encrypts VXLAN and replication traffic between nodes.
//!
//! Both keep their addresses and ports. Routing rules select them by port, and send them through a
//! WireGuard link whose endpoints are the same addresses. So connections survive when encryption is
//! turned on, and the cluster's own connections do not depend on it.
//!
//! Plain text is blocked twice: each peer has an `unreachable` route behind that of its link, and
//! the node's table drops this traffic on every other link.
//!
//! * `gro`: merges received segments behind `wireguard-go`.
//! * `link`: one WireGuard link and its peers.
//! * `routes`: the routing rules and their table.

pub(super) mod gro;
mod link;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use novacron_base::file::AtomicFile;
use novacron_model::network::wireguard::{CLUSTER_PORT, DATA_PORT, PublicKey};
use novacron_model::{Error, Result};

use super::inspection::link_mtu_towards;
use super::{io_failed, is_privileged};
use crate::driver::{TunnelPeer, Tunnels};
use crate::namespace::{Namespace, find_program};
use link::{Link, Peer};
use routes::Route;

/// The start of the names of the WireGuard links.
pub(super) const LINK_PREFIX: &str = "ncw";
/// The IPv4, UDP and WireGuard headers, and the authentication tag.
const OVERHEAD: u32 = 60;
/// WireGuard pads a packet to a multiple of this.
const BLOCK: u32 = 16;
const ETHERNET_MTU: u32 = 1500;
/// A peer that has learned our key late needs a second attempt, which follows after 5 seconds.
const HANDSHAKE_TIME: Duration = Duration::from_secs(15);

/// Checks that this process has the privileges and programs for WireGuard.
pub fn check_requirements() -> Result<()> {
    if !is_privileged() {
        return Err(Error::unsupported("an encrypted overlay needs root"));
    }

    for (program, package) in [("ip", "iproute2"), ("nft", "nftables"), ("wg", "wireguard-tools")] {
        if find_program(program).is_none() {
            let message = format!("an encrypted overlay needs the program {program}");
            return Err(Error::unsupported(message).hint(format!("sudo apt install {package}")));
        }
    }

    if is_module_loaded()
        || find_program(link::USER_SPACE).is_some()
        || Namespace::HOST.run("modprobe", &["--dry-run", "wireguard"], "").is_ok()
    {
        return Ok(());
    }
    Err(Error::unsupported("an encrypted overlay needs WireGuard, which this kernel lacks")
        .hint("sudo apt install wireguard-go"))
}

fn is_module_loaded() -> bool {
    Path::new("/sys/module/wireguard").exists()
}

pub(super) struct WireGuard {
    /// Holds the private key, or nothing yet. It exists while the node may have links or routing rules.
    key_file: PathBuf,
    tag: String,
    applied: Option<Vec<TunnelPeer>>,
    /// When each endpoint was first configured with its current key.
    added: BTreeMap<(SocketAddrV4, PublicKey), Instant>,
    pub tunnels: Tunnels,
    /// See [`crate::driver::NetworkConfig::tunnel_payload`].
    pub payload: Option<u32>,
}

impl WireGuard {
    pub fn new(dir: &Path, tag: String) -> Self {
        let key_file = dir.join("wireguard.key");
        let added = BTreeMap::new();
        Self { key_file, tag, applied: None, added, tunnels: Tunnels::default(), payload: None }
    }

    /// Makes the tunnels and their routes match `peers`, or with `None` removes them.
    pub fn apply(&mut self, peers: Option<&[TunnelPeer]>, repair: bool) -> Result<()> {
        let Some(peers) = peers else { return self.remove() };
        if !repair && self.applied.as_deref() == Some(peers) {
            return Ok(());
        }

        self.applied = None;
        // First, so that a failure below cannot let plain text through.
        self.block(peers)?;
        check_requirements()?;

        let private_key = self.private_key()?;
        let public_key = Namespace::HOST.run("wg", &["pubkey"], &private_key)?;
        let public_key = PublicKey::try_from(public_key.trim().to_owned())?;
        self.tunnels.public_key = Some(public_key.clone());

        let [cluster, data] = self.links(&unambiguous(peers, &public_key));
        self.payload = Some(payload(cluster.mtu));
        let mut without_session = cluster.apply(&private_key)?;
        without_session.extend(data.apply(&private_key)?);
        self.check_handshakes([&cluster, &data], &without_session);

        // While a peer has no route, the next call tries again.
        if routes::apply(&wanted_routes(peers, [&cluster, &data]))? {
            self.applied = Some(peers.to_vec());
        }
        Ok(())
    }

    /// Makes the peers unreachable except through a tunnel, even if none can be set up.
    fn block(&self, peers: &[TunnelPeer]) -> Result<()> {
        if !is_privileged() {
            return Ok(());
        }

        if !self.key_file.exists() {
            let created = self.key_file.parent().map_or(Ok(()), fs::create_dir_all);
            let written = created.and_then(|()| AtomicFile::new(&self.key_file).write(""));
            written.map_err(|error| io_failed(&self.key_file, &error))?;
        }

        routes::block(peers.iter().flat_map(addresses))
    }

    fn private_key(&self) -> Result<String> {
        let failed = |error| io_failed(&self.key_file, &error);
        let mut key = fs::read_to_string(&self.key_file).map_err(failed)?;
        if key.is_empty() {
            key = Namespace::HOST.run("wg", &["genkey"], "")?;
            AtomicFile::new(&self.key_file).write(key.clone()).map_err(failed)?;
        }
        Ok(key.trim().to_owned())
    }

    /// A peer has only one endpoint on a link, so the data network needs a link of its own.
    fn links(&self, peers: &[&TunnelPeer]) -> [Link; 2] {
        let link = |suffix: &str, port, endpoint: fn(&TunnelPeer) -> Option<Ipv4Addr>| {
            let on_link = |peer: &&TunnelPeer| {
                let endpoint = SocketAddrV4::new(endpoint(peer)?, port);
                Some((peer.key.clone()?, Peer { endpoint, allowed: addresses(peer) }))
            };
            let peers: BTreeMap<PublicKey, Peer> = peers.iter().filter_map(on_link).collect();
            let first = peers.values().map(|peer| *peer.endpoint.ip()).min();
            let mtu = first.and_then(|peer| link_mtu_towards(peer.into())).unwrap_or(ETHERNET_MTU);
            Link { name: format!("{LINK_PREFIX}{}{suffix}", self.tag), port, mtu, peers }
        };

        [
            link("", CLUSTER_PORT, |peer| Some(peer.address)),
            link("d", DATA_PORT, |peer| peer.data_address),
        ]
    }

    fn check_handshakes(&mut self, links: [&Link; 2], without_session: &BTreeSet<SocketAddrV4>) {
        let peers = links.iter().flat_map(|link| &link.peers);
        let before = std::mem::take(&mut self.added);
        for entry in peers.map(|(key, peer)| (peer.endpoint, key.clone())) {
            let added = before.get(&entry).copied().unwrap_or_else(Instant::now);
            self.added.insert(entry, added);
        }

        let endpoints = self.added.keys().map(|(endpoint, _)| *endpoint);
        self.tunnels.with_handshake =
            endpoints.filter(|it| !without_session.contains(it)).collect();

        let overdue = self.added.iter().filter(|(_, added)| added.elapsed() > HANDSHAKE_TIME);
        self.tunnels.without_handshake = overdue
            .map(|((endpoint, _), _)| *endpoint)
            .filter(|peer| without_session.contains(peer))
            .collect();
    }

    fn remove(&mut self) -> Result<()> {
        if self.tunnels.public_key.is_none() && !self.key_file.exists() {
            return Ok(());
        }

        self.applied = None;
        routes::remove()?;
        self.links(&[]).iter().try_for_each(Link::remove)?;
        // The key file goes last, because it tells the next daemon that links or rules may remain.
        if self.key_file.exists() {
            fs::remove_file(&self.key_file).map_err(|error| io_failed(&self.key_file, &error))?;
        }

        self.added.clear();
        self.tunnels = Tunnels::default();
        self.payload = None;
        Ok(())
    }
}

fn payload(mtu: u32) -> u32 {
    mtu.saturating_sub(OVERHEAD) / BLOCK * BLOCK
}

fn addresses(peer: &TunnelPeer) -> BTreeSet<Ipv4Addr> {
    [peer.address].into_iter().chain(peer.data_address).collect()
}

/// The peers whose key and addresses no other node claims. WireGuard would give an address to the
/// last of two peers, which could then read the other's traffic.
fn unambiguous<'a>(peers: &'a [TunnelPeer], own_key: &PublicKey) -> Vec<&'a TunnelPeer> {
    let mut claims: BTreeMap<String, usize> = [(own_key.to_string(), 1)].into();
    let claimed = |peer: &TunnelPeer| -> Vec<String> {
        let key = peer.key.iter().map(ToString::to_string);
        addresses(peer).iter().map(ToString::to_string).chain(key).collect()
    };
    for claim in peers.iter().flat_map(claimed) {
        *claims.entry(claim).or_default() += 1;
    }

    let is_unique = |claim: &String| claims.get(claim) == Some(&1);
    peers.iter().filter(|peer| claimed(peer).iter().all(is_unique)).collect()
}

/// An address that is on both links uses the first.
fn wanted_routes(peers: &[TunnelPeer], links: [&Link; 2]) -> BTreeMap<Ipv4Addr, Option<Route>> {
    let mut routes: BTreeMap<_, _> =
        peers.iter().flat_map(addresses).map(|address| (address, None)).collect();
    for link in links.into_iter().rev() {
        let route = Route { link: link.name.clone(), payload: payload(link.mtu) };
        routes.extend(link.peers.values().map(|peer| (*peer.endpoint.ip(), Some(route.clone()))));
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> PublicKey {
        PublicKey::try_from(format!("{}A=", digit.repeat(42))).unwrap()
    }

    fn peer(digit: &str, host: u8, data_host: Option<u8>) -> TunnelPeer {
        let address = |host| Ipv4Addr::new(192, 0, 2, host);
        let data_address = data_host.map(address);
        TunnelPeer { key: Some(key(digit)), address: address(host), data_address }
    }

    #[test]
    fn a_node_that_claims_the_key_or_address_of_another_gets_none_of_its_traffic() {
        let peers = [
            peer("b", 2, Some(2)),
            peer("c", 3, None),
            peer("d", 4, Some(3)),
            peer("e", 5, None),
            peer("e", 6, None),
            peer("a", 7, None),
        ];
        assert_eq!(unambiguous(&peers, &key("a")), [&peers[0]]);
    }

    #[test]
    fn the_payload_leaves_room_for_headers_and_padding() {
        assert_eq!([1500, 1490, 9000].map(payload), [1440, 1424, 8928]);
    }
}
