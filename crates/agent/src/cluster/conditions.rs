//! Collects what the node's probes observe, and stores it as the node's conditions when it changes.
//!
//! ```text
//!  driver probe, pool queries, link events ──▶ Conditions ──▶ node#conditions
//! ```
//!
//! A new status is stored at once, but becomes *stable* only when it has lasted. VMs leave a node
//! only for a stable failure, and only for a node whose condition is stable too, so a condition that
//! flaps moves nothing back and forth. The node measures that time on its monotonic clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::cluster::condition::{
    CONDITIONS_MAX, ConditionId, ConditionStatus, ConditionType, NodeCondition, REASON_MAX, SECTION,
};
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Error, Level, Member, Node as NodeKind, Object, Result, Time, key};
use novacron_store::{Key, Selection, Snapshot, Txn, object, version};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use crate::node::Node;
use crate::report;

/// Longer than a bond needs to switch to another NIC, and than a link needs to renegotiate.
const LINK_FAILURE_DELAY: Duration = Duration::from_secs(10);
/// A restart is worse than a short stall, such as that of a file server's failover.
const POOL_FAILURE_DELAY: Duration = Duration::from_mins(1);
const RECOVERY_DELAY: Duration = Duration::from_mins(2);
/// Lets the first results of all probes share one commit.
const START_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Observation {
    /// See [`NodeCondition::name`].
    pub name: Option<String>,
    pub status: ConditionStatus,
    pub reason: Option<String>,
}

impl Observation {
    pub fn ok() -> Self {
        Self { name: None, status: ConditionStatus::Ok, reason: None }
    }

    pub fn failed(reason: &str) -> Self {
        let reason = reason.chars().take(REASON_MAX).collect();
        Self { name: None, status: ConditionStatus::Failed, reason: Some(reason) }
    }

    pub fn unknown(reason: &str) -> Self {
        Self { status: ConditionStatus::Unknown, ..Self::failed(reason) }
    }

    pub fn named(self, name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..self }
    }
}

/// The latest observations of this daemon.
#[derive(Default)]
pub(crate) struct Conditions {
    /// A type is missing until its probe has run.
    tracked: Mutex<BTreeMap<ConditionType, Vec<Tracked>>>,
    changed: Notify,
}

struct Tracked {
    observation: Observation,
    changed_at: Time,
    observed_at: Instant,
    stable_at: Instant,
    /// When the condition was last seen to have failed.
    failed_at: Option<Instant>,
}

impl Tracked {
    /// Continues `before`, which is the same condition as it was last observed.
    fn new(
        kind: ConditionType,
        observation: Observation,
        before: Option<&Self>,
        time: Time,
    ) -> Self {
        let now = Instant::now();
        let has_failed = |tracked: &&Self| tracked.observation.status == ConditionStatus::Failed;
        let failed_at =
            before.filter(has_failed).map(|_| now).or(before.and_then(|it| it.failed_at));
        if let Some(before) = before.filter(|it| it.observation.status == observation.status) {
            return Self { observation, observed_at: now, failed_at, ..*before };
        }

        let stable_at = match observation.status {
            ConditionStatus::Failed => now + failure_delay(kind),
            ConditionStatus::Ok => failed_at.map_or(now, |failed_at| failed_at + RECOVERY_DELAY),
            ConditionStatus::Unknown => now,
        };
        Self { observation, changed_at: time, observed_at: now, stable_at, failed_at }
    }

    fn condition(&self, kind: ConditionType, now: Instant) -> NodeCondition {
        let Observation { name, status, reason } = self.observation.clone();

        // The kernel reports each change of a link, but a pool is only known to have failed when it
        // was last queried. One error must not restart guests because the next query is late.
        let is_polled_failure = kind == ConditionType::Pool && status == ConditionStatus::Failed;
        let confirmed_until = if is_polled_failure { self.observed_at } else { now };
        let is_stable = confirmed_until >= self.stable_at;
        NodeCondition { kind, name, status, reason, changed_at: self.changed_at, is_stable }
    }

    fn is(&self, kind: ConditionType, id: &ConditionId) -> bool {
        id_of(kind, &self.observation) == *id
    }
}

fn id_of(kind: ConditionType, observation: &Observation) -> ConditionId {
    observation.name.as_ref().map_or(ConditionId::of(kind), |name| ConditionId::named(kind, name))
}

fn failure_delay(kind: ConditionType) -> Duration {
    match kind {
        ConditionType::Pool => POOL_FAILURE_DELAY,
        _ if kind.is_network() => LINK_FAILURE_DELAY,
        _ => Duration::ZERO,
    }
}

impl Conditions {
    /// Replaces all conditions of a type. `time` is the wall clock.
    pub fn set(&self, kind: ConditionType, observations: Vec<Observation>, time: Time) {
        let mut all = self.tracked.lock();
        let before = all.remove(&kind);
        let is_unchanged = before.as_ref().is_some_and(|before| {
            before.iter().map(|tracked| &tracked.observation).eq(&observations)
        });
        // A failure that is observed again may have become stable.
        let has_failure = observations.iter().any(|it| it.status == ConditionStatus::Failed);

        let track = |observation: Observation| {
            let id = id_of(kind, &observation);
            let before = before.iter().flatten().find(|tracked| tracked.is(kind, &id));
            Tracked::new(kind, observation, before, time)
        };
        all.insert(kind, observations.into_iter().map(track).collect());
        if !is_unchanged || has_failure {
            self.changed.notify_one();
        }
    }

    /// Counts a failure as new, because something still works that it should have stopped.
    pub fn restart_failure_delay(&self, id: &ConditionId) {
        let mut all = self.tracked.lock();
        let mut of_type = all.get_mut(&id.kind).into_iter().flatten();
        if let Some(tracked) = of_type.find(|tracked| tracked.is(id.kind, id)) {
            tracked.stable_at = Instant::now() + failure_delay(id.kind);
            self.changed.notify_one();
        }
    }

    /// The conditions to store, and when one of them next becomes stable. The `stored` ones stand
    /// in for those whose probe has not run yet, and keep their time across a restart of the daemon.
    fn current(&self, stored: &[NodeCondition]) -> (Vec<NodeCondition>, Option<Instant>) {
        let all = self.tracked.lock();
        let now = Instant::now();

        let mut conditions: Vec<NodeCondition> =
            stored.iter().filter(|old| !all.contains_key(&old.kind)).cloned().collect();
        for (kind, of_type) in all.iter() {
            for mut condition in of_type.iter().map(|tracked| tracked.condition(*kind, now)) {
                let id = condition.id();
                if let Some(old) = stored.iter().find(|old| id.matches(old))
                    && old.status == condition.status
                {
                    condition.changed_at = old.changed_at;
                }
                conditions.push(condition);
            }
        }
        conditions.sort_by_key(NodeCondition::id);
        conditions.truncate(CONDITIONS_MAX);

        let deadlines = all.values().flatten().map(|tracked| tracked.stable_at);
        (conditions, deadlines.filter(|deadline| *deadline > now).min())
    }
}

/// The node's conditions as they are stored.
pub(crate) fn stored(node: &Node, state: &Snapshot) -> Result<Vec<NodeCondition>> {
    let node_key = key::object::<NodeKind>(None, node.name());
    Ok(object::section(state, &node_key, SECTION)?.unwrap_or_default())
}

/// Keeps the stored conditions equal to the observed ones, until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    node.shutdown.run_until_cancelled(store_changes(&node)).await;
}

async fn store_changes(node: &Node) {
    sleep(START_DELAY).await;
    let section = key::section(&key::object::<NodeKind>(None, node.name()), SECTION);
    loop {
        let state = node.store.snapshot();
        let watch =
            |prefix: &str| node.store.watch(Selection::Prefix(prefix.to_owned()), state.revision());
        let mut own_node = watch(Key::new(&section).object_key());
        let mut cluster_version = watch(version::ACTIVE);

        let next_pass = store(node, &state).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the node's conditions are not stored yet");
            Some(Instant::now() + RETRY_DELAY)
        });
        // The wait has no limit, and a snapshot keeps replaced records in memory.
        drop(state);

        tokio::select! {
            () = node.conditions.changed.notified() => {}
            () = sleep_until(next_pass.unwrap_or_else(Instant::now)), if next_pass.is_some() => {}
            changes = own_node.next() => if changes.is_none() { return },
            changes = cluster_version.next() => if changes.is_none() { return },
        }
    }
}

/// Stores the conditions if they have changed. Returns when they will change next.
async fn store(node: &Node, state: &Snapshot) -> Result<Option<Instant>> {
    if version::active(state.state()) < version::NODE_CONDITIONS {
        return Ok(None);
    }

    // A witness needs no driver, pool or network.
    let member = object::get_spec::<Member>(state, &key::object::<Member>(None, node.name()))?;
    if member.is_some_and(|member| member.spec.role == MemberRole::Witness) {
        return Ok(None);
    }

    // The first report of a boot deletes the conditions of the previous one.
    let Some(own) = object::get::<NodeKind>(state, None, node.name())? else { return Ok(None) };
    if own.status.report.as_ref().is_none_or(|report| report.boot_id != node.config.host.boot_id) {
        return Ok(None);
    }

    let stored = stored(node, state)?;
    let (conditions, next_change) = node.conditions.current(&stored);
    if conditions == stored {
        return Ok(next_change);
    }

    // A full disk must not hide what else is wrong with the node.
    let node_key = Key::from(key::object::<NodeKind>(None, node.name()));
    let mut txn = report::section(state, &node_key, SECTION, &conditions)?
        .require(report::unchanged(state, &key::section(node_key.as_str(), SECTION)))
        .allow_when_store_full();
    add_events(&mut txn, node, &own, &stored, &conditions)?;

    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
    Ok(next_change)
}

/// Adds an event for each condition that has failed, or works again.
fn add_events(
    txn: &mut Txn,
    node: &Node,
    own: &Object<NodeKind>,
    before: &[NodeCondition],
    after: &[NodeCondition],
) -> Result<()> {
    let name = node.name();
    for condition in after {
        let id = condition.id();
        let had_failed = before.iter().any(|old| id.matches(old) && old.has_failed());
        let (level, kind, text) = match condition.status {
            ConditionStatus::Failed if !had_failed => {
                let text = format!("node \"{name}\" {}", condition.failure_with_reason());
                (Level::Warning, "node.impaired", text)
            }
            ConditionStatus::Ok if had_failed => {
                let text = format!("{} works again on node \"{name}\"", condition.subject());
                (Level::Info, "node.recovered", text)
            }
            _ => continue,
        };
        report::add_event(txn, node, own, level, kind, text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: ConditionType = ConditionType::DefaultRoute;

    async fn is_stable_after(conditions: &Conditions, status: Observation, seconds: u64) -> bool {
        conditions.set(LINK, vec![status], Time(0));
        sleep(Duration::from_secs(seconds)).await;
        conditions.current(&[]).0[0].is_stable
    }

    #[tokio::test(start_paused = true)]
    async fn a_flapping_condition_is_never_stable() {
        let conditions = Conditions::default();
        assert!(is_stable_after(&conditions, Observation::ok(), 0).await);

        for _ in 0..5 {
            assert!(!is_stable_after(&conditions, Observation::failed("down"), 9).await);
            conditions.set(LINK, vec![Observation::unknown("no route")], Time(0));
            assert!(!is_stable_after(&conditions, Observation::ok(), 100).await);
        }
        assert!(is_stable_after(&conditions, Observation::ok(), 20).await);
        assert!(is_stable_after(&conditions, Observation::failed("down"), 10).await);
    }

    #[tokio::test(start_paused = true)]
    async fn one_failed_query_of_a_pool_is_never_stable() {
        let conditions = Conditions::default();
        let fail =
            || conditions.set(ConditionType::Pool, vec![Observation::failed("EIO")], Time(0));
        let is_stable = || conditions.current(&[]).0[0].is_stable;

        fail();
        sleep(POOL_FAILURE_DELAY * 10).await;
        assert!(!is_stable());

        fail();
        assert!(is_stable());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_daemon_changes_no_stored_condition() {
        let first = Conditions::default();
        first.set(LINK, vec![Observation::ok().named("eth0")], Time(1));
        first.set(ConditionType::Pool, vec![Observation::ok().named("nfs")], Time(1));
        let (stored, _) = first.current(&[]);

        let second = Conditions::default();
        second.set(LINK, vec![Observation::ok().named("eth0")], Time(2));
        assert_eq!(second.current(&stored), (stored, None));
    }
}
