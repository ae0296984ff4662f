//! A backend: chooses among its targets, and ejects those that fail.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::target::{Lease, Target};
use super::target_state::TargetState;
use super::target_tls::TargetTls;
use super::{Server, health};
use crate::config::{self, Algorithm, TargetMode};

/// Weights are multiplied by this, so that slow start can raise them in small steps.
const WEIGHT_SCALE: u64 = 100;

pub(super) struct Backend {
    config: RefCell<Rc<config::Backend>>,
    tls: RefCell<Option<Rc<TargetTls>>>,
    targets: RefCell<Rc<[Rc<Target>]>>,
    /// A scratch buffer for [`Backend::choose`].
    candidates: RefCell<Vec<usize>>,
    /// Counts the choices; the input of `random`, and the tie-breaker of `least_connections`.
    choices: Cell<u64>,
}

/// What a choice may depend on.
pub(super) struct Choice<'a> {
    pub client: IpAddr,
    pub url: &'a str,
    /// The hash of the target that has the client's sign-in, or that its cookie names.
    pub sticky: Option<u64>,
    /// Targets that have already failed for this request.
    pub tried: &'a [u64],
}

/// Why no target can take a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unavailable {
    NoHealthyTarget,
    /// Every healthy target has reached `max_active`.
    Overloaded,
}

/// A hash that is the same in every process and release: FNV-1a, then mixed.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, step))
}

/// The finalizer of `SplitMix64`.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

fn hash_address(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => hash(&address.octets()),
        IpAddr::V6(address) => hash(&address.octets()),
    }
}

fn target_tls(config: &config::Backend) -> Option<Rc<TargetTls>> {
    config.tls.as_ref().map(|tls| Rc::new(TargetTls::new(tls, config.protocol)))
}

impl Backend {
    pub fn new(config: &config::Backend) -> Self {
        let tls = RefCell::new(target_tls(config));
        let config = RefCell::new(Rc::new(config.clone()));
        Self {
            config,
            tls,
            targets: RefCell::default(),
            candidates: RefCell::default(),
            choices: Cell::new(0),
        }
    }

    pub fn config(&self) -> Rc<config::Backend> {
        self.config.borrow().clone()
    }

    pub fn tls(&self) -> Option<Rc<TargetTls>> {
        self.tls.borrow().clone()
    }

    pub fn targets(&self) -> Rc<[Rc<Target>]> {
        self.targets.borrow().clone()
    }

    /// The state that a target of the next configuration continues.
    pub fn state_for(&self, wanted: &config::Target) -> Arc<TargetState> {
        match self.targets.borrow().iter().find(|target| target.id == wanted.id) {
            Some(target) if target.endpoint == wanted.endpoint => target.state.clone(),
            Some(moved) => Arc::new(moved.state.successor()),
            None => Arc::default(),
        }
    }

    /// Applies a configuration. Targets that keep their state also keep their health check.
    ///
    /// `states` has the state of each of the configuration's targets.
    pub fn update(
        self: &Rc<Self>,
        server: &Rc<Server>,
        config: &config::Backend,
        states: &[Arc<TargetState>],
    ) {
        let old_config = self.config.replace(Rc::new(config.clone()));
        let old_targets = self.targets();
        let is_transport_changed = old_config.protocol != config.protocol
            || old_config.proxy_protocol != config.proxy_protocol
            || old_config.tls != config.tls;
        if is_transport_changed {
            self.tls.replace(target_tls(config));
        }

        let update = |(wanted, state): (&config::Target, &Arc<TargetState>)| {
            if let Some(target) =
                old_targets.iter().find(|target| Arc::ptr_eq(&target.state, state))
            {
                target.update(wanted);
                if is_transport_changed {
                    target.pool().clear();
                    target.check_now.notify_one();
                }
                return target.clone();
            }

            let target = Rc::new(Target::new(wanted, state.clone(), server.is_main));
            if server.is_main {
                tokio::task::spawn_local(health::run(server.clone(), self.clone(), target.clone()));
            }
            target
        };

        self.replace_targets(config.targets.iter().zip(states).map(update).collect());
    }

    /// Removes all targets. Their open requests continue.
    pub fn clear(&self) {
        self.replace_targets(Rc::default());
    }

    fn replace_targets(&self, targets: Rc<[Rc<Target>]>) {
        for removed in self.targets.replace(targets).iter().filter(|old| !self.contains(old)) {
            removed.set_mode(TargetMode::Disabled);
            removed.check_now.notify_one();
        }
    }

    pub fn contains(&self, target: &Rc<Target>) -> bool {
        self.targets.borrow().iter().any(|listed| Rc::ptr_eq(listed, target))
    }

    /// Waits for a target after [`Backend::choose`] has found none, if one is expected.
    pub async fn wait_for_target(
        &self,
        server: &Server,
        choice: &Choice<'_>,
    ) -> Result<Lease, Unavailable> {
        let deadline = Instant::now() + Duration::from_secs(self.config().connect_timeout);
        loop {
            // In this order, no check that passes on the main thread meanwhile is missed.
            let changed = server.shared.targets_changed.notified();
            let is_expected = self.targets().iter().any(|target| target.is_expected());
            let result = self.choose(choice, server.now());
            let may_change = is_expected && matches!(result, Err(Unavailable::NoHealthyTarget));
            if !may_change || timeout_at(deadline, changed).await.is_err() {
                return result;
            }
        }
    }

    /// Prefers active targets to standby ones, and those that have not been tried to the others.
    pub fn choose(&self, choice: &Choice<'_>, now: u64) -> Result<Lease, Unavailable> {
        let config = self.config.borrow();
        let targets = self.targets.borrow();
        let mut candidates = self.candidates.borrow_mut();
        find_candidates(&targets, choice.tried, config.max_active, now, &mut candidates)?;

        loop {
            let usable = candidates.iter().map(|index| &targets[*index]);
            let sticky =
                choice.sticky.and_then(|hash| usable.clone().find(|target| target.hash == hash));
            let chosen = sticky.or_else(|| self.apply_algorithm(&config, usable, choice, now));
            let chosen = chosen.ok_or(Unavailable::Overloaded)?;

            if let Some(lease) = Lease::acquire(chosen, config.max_active) {
                return Ok(lease);
            }
            // Another thread has filled it.
            candidates.retain(|index| !Rc::ptr_eq(&targets[*index], chosen));
        }
    }

    /// Picks one of the candidates by the backend's algorithm; `None` if there are none.
    fn apply_algorithm<'a>(
        &self,
        config: &config::Backend,
        candidates: impl Iterator<Item = &'a Rc<Target>> + Clone,
        choice: &Choice<'_>,
        now: u64,
    ) -> Option<&'a Rc<Target>> {
        let number = self.choices.replace(self.choices.get().wrapping_add(1));
        let ramped = |target: &Target| ramped_weight(target, config.slow_start * 1000, now);
        // Slow start does not apply to hashes, whose clients would move at every step.
        let fixed = |target: &Target| u64::from(target.weight.get());

        match config.algorithm {
            Algorithm::RoundRobin => round_robin(candidates, ramped),
            Algorithm::LeastConnections => candidates.min_by_key(|target| {
                let load = (u64::from(target.state.active_requests()) + 1) << 24;
                (load / ramped(target), mix(target.hash ^ number))
            }),
            Algorithm::Random => by_position(candidates, mix(number ^ (now << 32)), ramped),
            Algorithm::SourceHash => by_position(candidates, hash_address(choice.client), fixed),
            Algorithm::UrlHash => by_position(candidates, hash(choice.url.as_bytes()), fixed),
            Algorithm::ConsistentHash => {
                let key = hash_address(choice.client);
                candidates.max_by(|left, right| score(left, key).total_cmp(&score(right, key)))
            }
        }
    }

    /// Records a failed request or connection. An ejected target is still used if no other is
    /// healthy.
    pub fn record_failure(&self, target: &Target, now: u64) {
        let config = self.config.borrow();
        let failures = target.state.record_failure();
        if config.eject_after > 0 && failures >= config.eject_after {
            target.state.eject(now + config.eject_for * 1000);
        }
    }
}

/// Lists the positions of the targets of the best rank that have capacity. It reads each target
/// once, because other threads change them.
fn find_candidates(
    targets: &[Rc<Target>],
    tried: &[u64],
    max_active: u32,
    now: u64,
    candidates: &mut Vec<usize>,
) -> Result<(), Unavailable> {
    let mut best = None;
    for (index, target) in targets.iter().enumerate() {
        if !target.state.passes_checks() || !target.is_enabled() {
            continue;
        }

        let is_standby = target.mode.get() == TargetMode::Standby;
        let rank = (tried.contains(&target.hash), !target.state.is_healthy(now), is_standby);
        if best.is_none_or(|best| rank < best) {
            best = Some(rank);
            candidates.clear();
        }
        if best == Some(rank) && (max_active == 0 || target.state.active_requests() < max_active) {
            candidates.push(index);
        }
    }
    best.map(drop).ok_or(Unavailable::NoHealthyTarget)
}

/// The weight, which starts at a tenth and rises linearly over `ramp` milliseconds.
fn ramped_weight(target: &Target, ramp: u64, now: u64) -> u64 {
    let full = u64::from(target.weight.get()) * WEIGHT_SCALE;
    let age = now.saturating_sub(target.state.available_since());
    if age >= ramp { full } else { (full * age / ramp).max(full / 10) }
}

/// Smooth weighted round robin, which interleaves the targets.
fn round_robin<'a>(
    candidates: impl Iterator<Item = &'a Rc<Target>>,
    weight: impl Fn(&Target) -> u64,
) -> Option<&'a Rc<Target>> {
    let mut total = 0;
    let credited = candidates.inspect(|target| {
        let weight = weight(target).cast_signed();
        target.credit.set(target.credit.get() + weight);
        total += weight;
    });

    let chosen = credited.min_by_key(|target| -target.credit.get())?;
    chosen.credit.set(chosen.credit.get() - total);
    Some(chosen)
}

/// The target at a position, modulo the total weight.
fn by_position<'a>(
    mut candidates: impl Iterator<Item = &'a Rc<Target>> + Clone,
    position: u64,
    weight: impl Fn(&Target) -> u64,
) -> Option<&'a Rc<Target>> {
    let position = position.checked_rem(candidates.clone().map(|target| weight(target)).sum())?;

    let mut end = 0;
    let found = candidates.clone().find(|target| {
        end += weight(target);
        position < end
    });
    // An ejection on another thread may have lowered a weight.
    found.or_else(|| candidates.next())
}

/// The score of weighted rendezvous hashing; the highest wins.
fn score(target: &Target, key: u64) -> f64 {
    let bits = u32::try_from(mix(target.hash ^ key) >> 32).unwrap_or_default();
    let uniform = (f64::from(bits) + 0.5) / (f64::from(u32::MAX) + 1.0);
    -f64::from(target.weight.get()) / uniform.ln()
}

#[cfg(test)]
mod tests;
