//! One WireGuard link and its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use novacron_model::network::wireguard::PublicKey;
use novacron_model::{Error, Result};

use crate::linux::{lines, link_names};
use crate::namespace::{Namespace, find_program};

/// The implementation for kernels without WireGuard. It exits when its link is deleted.
pub(super) const USER_SPACE: &str = "wireguard-go";
/// Loose reverse path filtering drops everything on a link without an address.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 2);
/// Keepalives cause a handshake every two minutes, so that an idle tunnel is known to work.
const KEEPALIVE_SECONDS: u32 = 25;
/// WireGuard rejects the keys of an older handshake.
const SESSION_LIFETIME: Duration = Duration::from_mins(3);

pub(super) struct Link {
    pub name: String,
    pub port: u16,
    /// That of the underlay, so that guests keep theirs. WireGuard fragments what does not fit.
    pub mtu: u32,
    pub peers: BTreeMap<PublicKey, Peer>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub endpoint: SocketAddrV4,
    /// The source addresses that it may use.
    pub allowed: BTreeSet<Ipv4Addr>,
}

/// What `wg show LINK dump` prints.
#[derive(Default)]
struct Dump {
    private_key: String,
    port: u16,
    peers: BTreeMap<PublicKey, Peer>,
    with_session: BTreeSet<SocketAddrV4>,
}

impl Link {
    /// Creates and configures the link, and returns the endpoints that have no session. A link
    /// without peers is removed.
    pub fn apply(&self, private_key: &str) -> Result<BTreeSet<SocketAddrV4>> {
        if self.peers.is_empty() {
            return self.remove().map(|()| BTreeSet::new());
        }

        let Self { name, mtu, .. } = self;
        if !self.exists()? {
            self.create()?;
        }

        let dump = Namespace::HOST.run("wg", &["show", name, "dump"], "")?;
        let current = Dump::parse(&dump, SystemTime::now()).unwrap_or_default();
        // Setting the port reopens the socket of wireguard-go, which loses packets.
        if (current.private_key.as_str(), current.port, &current.peers)
            != (private_key, self.port, &self.peers)
        {
            let configuration = self.configuration(private_key);
            Namespace::HOST.run("wg", &["syncconf", name, "/dev/stdin"], &configuration)?;
        }

        // The main table routes a peer's address through another link.
        Namespace::HOST.sysctl(&[(format!("ipv4/conf/{name}/rp_filter").as_str(), "2")])?;
        let commands = format!(
            "link set {name} alias novacron:wireguard mtu {mtu} up
             address replace {ADDRESS}/32 dev {name} scope link"
        );
        Namespace::HOST.batch("ip", &[], &lines(&commands))?;

        let endpoints = self.peers.values().map(|peer| peer.endpoint);
        Ok(endpoints.filter(|endpoint| !current.with_session.contains(endpoint)).collect())
    }

    pub fn remove(&self) -> Result<()> {
        if self.exists()? {
            Namespace::HOST.run("ip", &["link", "delete", &self.name], "")?;
        }
        Ok(())
    }

    fn exists(&self) -> Result<bool> {
        Ok(link_names(&Namespace::HOST)?.contains(&self.name))
    }

    fn create(&self) -> Result<()> {
        let created =
            Namespace::HOST.run("ip", &["link", "add", &self.name, "type", "wireguard"], "");
        if created.is_ok() || find_program(USER_SPACE).is_none() {
            return created.map(drop);
        }

        // It returns once the link exists, and leaves a process that outlives the daemon.
        let mut command = Namespace::HOST.command(USER_SPACE);
        command.arg(&self.name).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());

        let failed = |reason: String| Error::unavailable(format!("{USER_SPACE} failed: {reason}"));
        let status = command.status().map_err(|error| failed(error.to_string()))?;
        if status.success() { Ok(()) } else { Err(failed(status.to_string())) }
    }

    fn configuration(&self, private_key: &str) -> String {
        let interface =
            format!("[Interface]\nPrivateKey = {private_key}\nListenPort = {}\n", self.port);
        let peers = self.peers.iter().map(|(key, Peer { endpoint, allowed })| {
            let allowed: Vec<String> =
                allowed.iter().map(|address| format!("{address}/32")).collect();
            format!(
                "[Peer]\nPublicKey = {key}\nEndpoint = {endpoint}\nAllowedIPs = {}\n\
                 PersistentKeepalive = {KEEPALIVE_SECONDS}\n",
                allowed.join(", ")
            )
        });
        [interface].into_iter().chain(peers).collect()
    }
}

impl Dump {
    /// `None` if the link has a peer that [`Link::configuration`] cannot have made.
    fn parse(text: &str, now: SystemTime) -> Option<Self> {
        let mut rows = text.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let [private_key, _, port, ..] = rows.next()?[..] else { return None };
        let mut dump = Self {
            private_key: private_key.to_owned(),
            port: port.parse().ok()?,
            ..Self::default()
        };

        for row in rows {
            let [key, _, endpoint, allowed, handshake, ..] = row[..] else { return None };
            let address = |block: &str| block.strip_suffix("/32")?.parse().ok();
            let allowed = allowed.split(',').map(address).collect::<Option<_>>()?;
            let endpoint = endpoint.parse().ok()?;

            let handshake = SystemTime::UNIX_EPOCH + Duration::from_secs(handshake.parse().ok()?);
            if handshake + SESSION_LIFETIME > now {
                dump.with_session.insert(endpoint);
            }
            dump.peers.insert(key.to_owned().try_into().ok()?, Peer { endpoint, allowed });
        }
        Some(dump)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_handshake_counts_as_a_session() {
        let row = |digit: &str, host: u8, handshake: u64| {
            let (key, address) = (digit.repeat(42), format!("192.0.2.{host}"));
            format!("{key}A=\t(none)\t{address}:7602\t{address}/32\t{handshake}\t0\t0\t25\n")
        };
        let rows = [row("a", 1, 990), row("b", 2, 800), row("c", 3, 0)].concat();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        let dump = Dump::parse(&format!("private\tpublic\t7602\toff\n{rows}"), now).unwrap();
        assert_eq!((dump.port, dump.peers.len()), (7602, 3));
        assert_eq!(dump.with_session, ["192.0.2.1:7602".parse().unwrap()].into());
    }
}
