//! Addresses that members have announced, which take precedence over those in the membership.
//!
//! A member at a new address cannot record that address until the leader reaches it. A wrong
//! announcement is harmless, because TLS verifies the member at the other end.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::peers::Peer;

/// How long an announcement is used. The member repeats it until its address is recorded.
const LIFETIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Redirects(Mutex<BTreeMap<u64, (String, Instant)>>);

impl Redirects {
    pub fn set(&self, peer: Peer) {
        let mut known = self.0.lock();
        known.insert(peer.number, (peer.address, Instant::now()));
    }

    /// The address at which to connect to a member.
    pub fn address(&self, peer: &Peer) -> String {
        let known = self.0.lock();
        match known.get(&peer.number) {
            Some((address, since)) if since.elapsed() < LIFETIME => address.clone(),
            _ => peer.address.clone(),
        }
    }
}
