//! Whether nodes are there, as the leader finds out: every node asks it for a further lease twice a
//! second.
//!
//! ```text
//!  ready ── silent ──▶ suspect ── silent for longer than its lease ──▶ lost
//!    ▲                    │                                              │
//!    └───── it asks ──────┴────── it asks: first the store says so ──────┘
//! ```
//!
//! A node that the store calls lost has no lease, and gets none before the store says otherwise. So
//! whoever moves its VMs need only require that this record stays as it is.
//!
//! A node whose daemon is being started anew says so before (`node#absence`), and is not lost until
//! that time has run out, too.
//!
//! Every leader begins with an empty [`Roster`] and a record of its *tenure*, which each verdict
//! requires: those of a leader that was deposed die on it. Nobody is lost before a whole lease has
//! passed under the new one, because the former may have answered up to the end.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_model::lease::{LEASE, SUSPICION, outlasted};
use novacron_model::node::{Health, NodeState};
use novacron_model::{Error, Level, Member, Node, Object, Result, Time, key};
use novacron_store::{Key, Precondition, Put, Record, Revision, Snapshot, Txn, object};
use serde_json::value::to_raw_value;

use crate::admission::unchanged_record;
use crate::index::{self, OPEN, row};
use crate::journal::{self, CONTROL, Note};

/// Who leads, and since when; written by each leader before it judges anybody.
const TENURE: &str = "leader/tenure";

/// Status section of a node.
pub(crate) const HEALTH: &str = "health";
/// Status section in which a node's agent announces its absence.
const ABSENCE: &str = "absence";

/// Begins a tenure. To be committed by the leader itself, never by way of another.
pub fn begin(leader: &str, now: Time) -> Result<Txn> {
    let tenure = serde_json::json!({"leader": leader, "since": now});
    let value = to_raw_value(&tenure).map_err(|error| Error::internal(error.to_string()))?;
    let mut txn = Txn::new();
    txn.puts.push(Put { key: Key::new(TENURE), value, index: Vec::new() });
    Ok(txn)
}

/// Whether the tenure that began with this revision is the newest.
pub fn is_current(at: &Snapshot, tenure: Revision) -> bool {
    at.get(TENURE).is_some_and(|record| record.revision == tenure)
}

/// What one leader has heard from the nodes. Times are by its own clock, which never jumps.
#[derive(Debug)]
pub struct Roster {
    tenure: Revision,
    begun: Duration,
    nodes: BTreeMap<String, Heard>,
}

#[derive(Debug, Default)]
struct Heard {
    /// When it was last answered.
    last: Option<Duration>,
    /// Which record of its absence was seen first at what time.
    absent: Option<(Revision, Duration)>,
    /// It was called lost, which may not have reached the store yet.
    condemned: bool,
}

/// What is to be committed about one node.
#[derive(Debug)]
pub struct Verdict {
    pub node: String,
    pub state: NodeState,
    pub txn: Txn,
}

impl Roster {
    /// Of the tenure that began with this revision.
    pub fn new(tenure: Revision, now: Duration) -> Self {
        Self { tenure, begun: now, nodes: BTreeMap::new() }
    }

    pub fn tenure(&self) -> Revision {
        self.tenure
    }

    /// A node asks for a further lease. To be called only after a majority has confirmed, since the
    /// question came, that this leader leads. Returns the number under which the node has its
    /// rights; `None`: the store has to say first that it is back.
    pub fn ask(&mut self, at: &Snapshot, node: &str, now: Duration) -> Option<u64> {
        let heard = self.nodes.entry(node.to_owned()).or_default();
        heard.last = Some(now);
        let family = key::object::<Node>(None, node);
        at.get(&family)?;
        let health: Option<Health> = object::section(at, &family, HEALTH).ok()?;
        let lost = health.as_ref().is_some_and(|health| health.state == NodeState::Lost);
        (!lost && !heard.condemned).then(|| health.map_or(0, |health| health.losses))
    }

    /// What has to be said of the nodes now. `own`: the leader's, which is there as long as it leads.
    pub fn judge(&mut self, at: &Snapshot, own: &str, now: Duration, time: Time) -> Vec<Verdict> {
        let prefix = key::prefix::<Node>(None);
        let records: Vec<&Record> = at.scan(&prefix, &prefix).collect();
        let nodes: Vec<Object<Node>> = records
            .chunk_by(|one, next| one.key.family() == next.key.family())
            .filter(|family| {
                !self.is_well(at, &family[0].key.family()[prefix.len()..], family, now)
            })
            .filter_map(|family| object::assemble(family).ok()?)
            .collect();
        let reported = nodes.iter().filter(|node| node.status.report.is_some());
        reported.filter_map(|node| self.verdict(at, node, own, now, time)).collect()
    }

    /// Whether a member is ready and has just asked, as nearly all of a thousand: nobody need read its reports.
    fn is_well(&self, at: &Snapshot, node: &str, family: &[&Record], now: Duration) -> bool {
        let last =
            self.nodes.get(node).filter(|heard| !heard.condemned).and_then(|heard| heard.last);
        let is_calm = |record: &&Record| match record.key.section() {
            Some(HEALTH) => serde_json::from_str::<Health>(record.value.get())
                .is_ok_and(|health| health.state == NodeState::Ready),
            section => section != Some(ABSENCE),
        };
        last.is_some_and(|last| now.saturating_sub(last) < SUSPICION)
            && family.iter().all(is_calm)
            && at.get(&key::object::<Member>(None, node)).is_some()
    }

    fn verdict(
        &mut self,
        at: &Snapshot,
        node: &Object<Node>,
        own: &str,
        now: Duration,
        time: Time,
    ) -> Option<Verdict> {
        let before = node.status.health.clone();
        let was = before.as_ref().map_or(NodeState::Ready, |health| health.state);
        let state = if node.name() == own {
            NodeState::Ready
        } else if object::get::<Member>(at, None, node.name()).ok()?.is_some() {
            let deadline = self.deadline(at, node, now);
            self.state(node.name(), was, now, deadline)
        } else if node.status.report.as_ref().is_some_and(|report| report.simulated) {
            return None;
        } else {
            // Of a cluster that a backup was made of: nobody here knows what it does.
            NodeState::Unknown
        };
        let heard = self.nodes.entry(node.name().to_owned()).or_default();
        // Said again where a sentence of death may still be on its way.
        if state == was && !(heard.condemned && state == NodeState::Ready) {
            return None;
        }
        heard.condemned |= state == NodeState::Lost;
        let losses = before.map_or(0, |health| health.losses);
        let losses = losses + u64::from(state == NodeState::Lost);
        let health = Health { state, since: time, losses };
        let txn = self.txn(at, node, &health, time).inspect_err(|error| {
            tracing::warn!(%error, node = node.name(), "not judged");
        });
        Some(Verdict { node: node.name().to_owned(), state, txn: txn.ok()? })
    }

    /// When a node that stays silent is lost.
    fn deadline(&mut self, at: &Snapshot, node: &Object<Node>, now: Duration) -> Duration {
        let record = at.get(&key::section(&key::object::<Node>(None, node.name()), ABSENCE));
        let heard = self.nodes.entry(node.name().to_owned()).or_default();
        let deadline = heard.last.unwrap_or(self.begun) + outlasted(LEASE);
        let Some((absence, record)) = node.status.absence.zip(record) else { return deadline };
        let known = heard.absent.filter(|(revision, _)| *revision == record.revision);
        let (_, since) = *heard.absent.insert(known.unwrap_or((record.revision, now)));
        deadline.max(since + outlasted(Duration::from_secs(absence.seconds.0)))
    }

    fn state(&self, node: &str, was: NodeState, now: Duration, deadline: Duration) -> NodeState {
        let last = self.nodes.get(node).and_then(|heard| heard.last);
        let silence = now.saturating_sub(last.unwrap_or(self.begun));
        match was {
            _ if last.is_some() && silence < SUSPICION => NodeState::Ready,
            _ if now >= deadline => NodeState::Lost,
            NodeState::Ready if silence >= SUSPICION => NodeState::Suspect,
            was => was,
        }
    }

    fn txn(&self, at: &Snapshot, node: &Object<Node>, health: &Health, now: Time) -> Result<Txn> {
        let family = key::object::<Node>(None, node.name());
        let mut txn = Txn::new()
            .require(Precondition::At(Key::new(TENURE), self.tenure))
            .require(Precondition::Present(Key::new(&family)));
        for section in [HEALTH, ABSENCE] {
            unchanged_record(&mut txn, at, &key::section(&family, section));
        }
        let lost = (health.state == NodeState::Lost).then(|| row(index::LOST, OPEN));
        let rows = lost.into_iter().collect();
        object::put_section(&mut txn, at, &family, HEALTH, health, rows)?;
        let name = node.name();
        let (level, kind, text) = match health.state {
            NodeState::Ready | NodeState::Fenced | NodeState::Maintenance => {
                (Level::Info, "node.ready", format!("node \"{name}\" answers again"))
            }
            NodeState::Suspect => {
                (Level::Warning, "node.suspect", format!("node \"{name}\" does not answer"))
            }
            NodeState::Lost => {
                let text = format!("node \"{name}\" is lost: it has not answered for its lease");
                (Level::Error, "node.lost", text)
            }
            NodeState::Unknown => {
                let text = format!("node \"{name}\" is no member of this cluster");
                (Level::Warning, "node.unknown", text)
            }
        };
        let object = Some(node.reference());
        journal::note(&mut txn, now, Note { actor: CONTROL, level, kind, object, text })?;
        Ok(txn)
    }

    /// A verdict is in the store: what was on its way before it comes too late.
    pub fn stored(&mut self, verdict: &Verdict) {
        if verdict.state == NodeState::Ready
            && let Some(heard) = self.nodes.get_mut(&verdict.node)
        {
            heard.condemned = false;
        }
    }
}
