//! What all managed networks of a node share on their way out: the openings in the host's firewall,
//! the DNS relay, and the probe that tests both.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use novacron_model::Result;

use super::inspection::Inspector;
use super::probe::{self, Probe};
use super::resolvers::{self, Resolvers};
use crate::driver::{NetworkConfig, NodeNetworks};
use crate::firewall::{ManagedRules, Openings};

pub(super) struct Outbound {
    relay_dir: PathBuf,
    manage_firewall: bool,
    firewalls: Vec<ManagedRules>,
    /// Set while the node has managed networks.
    pub inspector: Option<Inspector>,
}

impl Outbound {
    pub fn new(dir: &Path, manage_firewall: bool) -> Self {
        let firewalls = ManagedRules::for_all(dir);
        Self { relay_dir: dir.join("dns-relay"), manage_firewall, firewalls, inspector: None }
    }

    /// Sets up or removes the firewall openings, the probe and the DNS relay.
    ///
    /// Call it only while the node's table is in effect. `resolvers` is `None` without managed
    /// networks.
    pub fn apply(
        &mut self,
        desired: &NodeNetworks,
        resolvers: Option<&Resolvers>,
        repair: bool,
    ) -> Result<()> {
        // Guests still start if this fails, and the inspection reports what they lack.
        if let Err(error) = self.apply_firewalls(desired, repair) {
            tracing::warn!(%error, "cannot change the host's firewall for managed networks");
        }

        let Some(resolvers) = resolvers else {
            if self.inspector.take().is_some() {
                probe::disconnect();
            }
            resolvers::remove_relay(&self.relay_dir);
            return Ok(());
        };

        let known = self.inspector.take().map(|inspector| inspector.probe);
        let is_connected = known.is_some() && !repair;
        let probe = known.map_or_else(|| Probe::create().map(Arc::new), Ok)?;
        if !is_connected {
            probe.connect()?;
        }

        let mut overlays = desired.networks.iter().filter_map(NetworkConfig::overlay);
        let mut relay_error = None;
        if resolvers.need_relay()
            || overlays.any(|overlay| resolvers.need_relay_for(&overlay.subnets()))
        {
            relay_error = resolvers.ensure_relay(&self.relay_dir).err();
        } else if desired.unreadable.is_empty() {
            // An unreadable network might still use the relay.
            resolvers::remove_relay(&self.relay_dir);
        }

        let peer = desired.peers.first().copied();
        self.inspector = Some(Inspector { probe, resolvers: resolvers.clone(), peer, relay_error });
        Ok(())
    }

    pub fn apply_firewalls(&mut self, desired: &NodeNetworks, repair: bool) -> Result<()> {
        let is_needed = self.manage_firewall && desired.has_managed_networks;
        let is_encrypted = desired.encryption.is_some();
        let openings = is_needed.then(|| Openings { peers: desired.peers.clone(), is_encrypted });

        let results = self.firewalls.iter_mut().map(|rules| rules.apply(openings.as_ref(), repair));
        results.fold(Ok(()), Result::and)
    }
}
