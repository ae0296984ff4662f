//! Chooses between a member's two addresses, so that Raft and leases survive the loss of one network.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::peers::Peer;

/// The other address is tried once a member has not responded for this long.
const SILENCE: Duration = Duration::from_secs(1);
/// How long the second address is used before the first is tried again.
const LIFETIME: Duration = Duration::from_secs(30);

/// Finds a member's address on the data network, by its number.
pub type SecondAddress = Box<dyn Fn(u64) -> Option<String> + Send + Sync>;

#[derive(Default)]
pub(super) struct Fallback {
    second_address: OnceLock<SecondAddress>,
    paths: Mutex<BTreeMap<u64, Path>>,
}

#[derive(Default)]
struct Path {
    /// The second address while it is in use, and since when.
    second: Option<(String, Instant)>,
    /// When the oldest request without a response was sent.
    waiting_since: Option<Instant>,
}

impl Fallback {
    pub fn set_lookup(&self, second_address: SecondAddress) {
        // Set once, by the server that opened the store.
        let _ = self.second_address.set(second_address);
    }

    /// The member, with the address that is in use.
    pub fn route(&self, peer: &Peer) -> Peer {
        let paths = self.lock();
        let second = paths.get(&peer.number).and_then(|path| path.second.as_ref());
        let address = match second {
            Some((address, since)) if since.elapsed() < LIFETIME => address.clone(),
            _ => peer.address.clone(),
        };
        Peer { number: peer.number, address }
    }

    /// Like [`Self::route`], for a request that a healthy member answers at once. The caller passes
    /// the result to [`Self::record_response`] if it does.
    pub fn route_probe(&self, peer: &Peer) -> Peer {
        let now = Instant::now();
        let waiting_since =
            *self.lock().entry(peer.number).or_default().waiting_since.get_or_insert(now);
        let current = self.route(peer);
        if now - waiting_since < SILENCE {
            return current;
        }

        // The two addresses take turns for as long as the member is silent.
        tracing::debug!(peer = %current, "a member is silent at this address");
        let uses_first_address = current == *peer;
        let second = match self.second_address.get() {
            Some(lookup) if uses_first_address => lookup(peer.number).map(|address| (address, now)),
            _ => None,
        };
        self.lock().insert(peer.number, Path { second, waiting_since: Some(now) });
        self.route(peer)
    }

    pub fn record_response(&self, routed: &Peer) {
        self.lock().entry(routed.number).or_default().waiting_since = None;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Path>> {
        self.paths.lock()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_member_is_tried_at_its_other_address() {
        let fallback = Fallback::default();
        fallback.set_lookup(Box::new(|_| Some("data".to_owned())));
        let peer = Peer { number: 2, address: "cluster".to_owned() };

        let mut tried = Vec::new();
        for _ in 0..4 {
            tried.push(fallback.route_probe(&peer).address);
            sleep(SILENCE).await;
        }
        assert_eq!(tried, ["cluster", "data", "cluster", "data"]);

        fallback.record_response(&peer);
        assert_eq!(fallback.route_probe(&peer).address, "data");
        sleep(LIFETIME).await;
        assert_eq!(fallback.route(&peer).address, "cluster");
    }
}
