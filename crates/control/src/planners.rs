//! Dispatches each object to its planner, and finds the related objects to reconcile after a
//! change.

use novacron_model::{
    Group, Image, JoinToken, Kind, Level, Member, Node, Pool, Result, Seconds, Snapshot, Task,
    Time, Token, Vm, Volume, key,
};
use novacron_store::{Key, Precondition, Snapshot as At, Txn, object};

use crate::admission::ProjectRef;
use crate::cluster::{join_token, maintenance};
use crate::compute::scheduler::NodeCache;
use crate::compute::{capacity, failover, vm};
use crate::events::{self, CONTROL, EventDraft};
use crate::identity::token;
use crate::index::{self, OPEN};
use crate::plan::Plan;
use crate::storage::storage_placement::{self, LOCATION};
use crate::storage::{image, snapshot, volume};
use crate::task;
use crate::tenancy::quota;

/// How many pending VMs are woken when capacity is freed. The others retry on their timers.
const WOKEN: usize = 64;
const AUDIT_EVERY: Seconds = Seconds(3600);
/// Retry delay for a plan that exceeds a quota.
const PUT_OFF: Seconds = Seconds(60);

/// The keys of all objects, for the first round after startup.
pub fn object_keys(at: &At) -> Vec<Key> {
    let mut families: Vec<Key> = Vec::new();
    for record in at.scan("", "") {
        let family = record.key.object_key();
        if families.last().is_none_or(|last| last.as_str() != family) {
            families.push(Key::new(family));
        }
    }
    families
}

/// Reconciles many objects against one snapshot. Each placement accounts for the earlier ones in
/// the round, so all plans of a round can be committed concurrently. Data cached between rounds
/// saves work and never changes a plan.
#[derive(Debug, Default)]
pub struct Planners {
    fleet: NodeCache,
}

impl Planners {
    /// Returns a plan for each object. If one is rejected, reconcile all of them again: the other
    /// plans, even idle ones, may have depended on it.
    pub fn round(&mut self, at: &At, families: &[Key], now: Time) -> Vec<Plan> {
        self.fleet.turn();
        families.iter().map(|family| plan(at, family, now, &mut self.fleet)).collect()
    }
}

/// Reconciles one object once. Repeatedly committing the plan and reconciling again converges to a
/// plan without a transaction.
pub fn plan_all(at: &At, family: &Key, now: Time) -> Plan {
    plan(at, family, now, &mut NodeCache::default())
}

fn plan(at: &At, family: &Key, now: Time, fleet: &mut NodeCache) -> Plan {
    let name = family.as_str();
    if at.get(name).is_none() {
        return orphans(at, family);
    }
    let plan = match kind(name) {
        Vm::KIND => vm::plan(at, name, now, fleet),
        Volume::KIND => volume::plan(at, name),
        Node::KIND => node(at, name, now, fleet),
        Image::KIND => image::plan(at, name),
        Snapshot::KIND => snapshot::plan(at, name, now),
        Task::KIND => task::plan(at, name, now),
        Token::KIND => object::by_key::<Token>(at, name)
            .map(|token| token.map(|token| token::plan(at, &token, now)).unwrap_or_default()),
        JoinToken::KIND => object::by_key::<JoinToken>(at, name)
            .map(|token| token.map(|it| join_token::plan(at, &it, now)).unwrap_or_default()),
        _ => Ok(Plan::default()),
    };
    counted(at, name, Plan::or_idle(name, plan), now)
}

/// Charges a plan's changes to quotas. A plan that exceeds a quota is postponed.
fn counted(at: &At, family: &str, mut plan: Plan, now: Time) -> Plan {
    let Some(txn) = &mut plan.txn else { return plan };
    match quota::charge(at, txn, now) {
        Ok(()) => plan,
        Err(error) => {
            tracing::warn!(%error, family, "plan postponed");
            Plan::wake(now.plus(PUT_OFF))
        }
    }
}

/// Plans failover for a node first, then maintenance.
fn node(at: &At, name: &str, now: Time, fleet: &mut NodeCache) -> Result<Plan> {
    let plan = failover::plan(at, name, now, fleet)?;
    if plan.is_idle() { maintenance::plan(at, name, now) } else { Ok(plan) }
}

/// The other objects to reconcile when this object has changed or been deleted.
pub fn related(at: &At, family: &Key) -> Vec<Key> {
    let name = family.as_str();
    let mut related = at.indexed(index::WAITS_ON, name, "");
    let copies = related.iter().filter(|waiting| kind(waiting.as_str()) == Volume::KIND);
    let around: Vec<Key> = copies.flat_map(|copy| around(at, copy.as_str())).collect();
    related.extend(around);
    if matches!(kind(name), Vm::KIND | Node::KIND) {
        related.extend(maintenance::concerned(at));
    }
    match kind(name) {
        // Objects no longer need to wait for cleanup on a removed node.
        Node::KIND if at.get(name).is_none() => {
            let node = name.rsplit('/').next().unwrap_or_default();
            related.extend(at.indexed(index::NODE, node, ""));
        }
        Node::KIND => {
            let node = name.rsplit('/').next().unwrap_or_default();
            related.extend(at.indexed(index::NODE, node, ""));
            related.extend(at.indexed(index::PENDING, OPEN, ""));
            related.extend(storage_placement::object_keys_without::<Volume>(at, LOCATION));
            related.extend(storage_placement::object_keys_without::<Image>(at, LOCATION));
            related.extend(at.indexed(index::LOST, OPEN, ""));
        }
        // A member awaited after a recovery may have returned.
        Member::KIND => related.extend(at.indexed(index::PENDING, OPEN, "")),
        // More nodes may be able to access the pool now.
        Pool::KIND => {
            related.extend(at.indexed(index::LOST, OPEN, ""));
            let pool = object::get_spec::<Pool>(at, name).ok().flatten();
            if let Some(pool) = pool.filter(|pool| pool.spec.shared) {
                related.extend(at.indexed(index::PENDING, OPEN, ""));
                related.extend(at.indexed(index::POOL, pool.name(), ""));
            }
        }
        Group::KIND => {
            let group = object::by_key::<Group>(at, name).ok().flatten();
            let vms = group.map(|group| at.indexed(index::GROUP, &group.meta.uid.to_string(), ""));
            related.extend(vms.into_iter().flatten());
        }
        Task::KIND => related.extend(task::oldest(at, name)),
        Volume::KIND => related.extend(waiting_vm(at, name)),
        // The objects that wait for the image, and their tasks.
        Image::KIND => {
            let image = object::by_key::<Image>(at, name).ok().flatten();
            let users =
                image.map(|image| at.indexed(index::IMAGE, &image.meta.uid.to_string(), ""));
            for user in users.into_iter().flatten() {
                related.extend(at.indexed(index::WAITS_ON, user.as_str(), ""));
                related.push(user);
            }
        }
        // The VM's snapshot schedule may be waiting for it.
        Snapshot::KIND => related.extend(snapshot::vm_of(name)),
        Vm::KIND if at.get(name).is_none() => {
            related.extend(at.indexed(index::PENDING, OPEN, "").into_iter().take(WOKEN));
            related.extend(at.indexed(index::LOST, OPEN, ""));
        }
        Vm::KIND => related.extend(waiting_peers(at, name)),
        _ => {}
    }
    related
}

/// The objects to reconcile when a copy's source becomes ready or fails: its VM and its tasks.
fn around(at: &At, copy: &str) -> Vec<Key> {
    let mut around = at.indexed(index::WAITS_ON, copy, "");
    around.extend(waiting_vm(at, copy));
    around
}

/// Pending VMs that share a group with this VM, which may have blocked their placement.
fn waiting_peers(at: &At, vm: &str) -> Vec<Key> {
    let rows = at.get(vm).into_iter().flat_map(|record| record.index.iter());
    let groups = rows.filter(|(name, _)| name == index::GROUP);
    let peers = groups.flat_map(|(_, group)| at.indexed(index::GROUP, group, ""));
    let waits = |peer: &Key| {
        let placement = at.get(&key::section(peer.as_str(), vm::PLACEMENT));
        placement.is_some_and(|record| record.index.iter().any(|(name, _)| name == index::PENDING))
    };
    peers.filter(waits).collect()
}

/// The VM that waits for a volume which has no node.
fn waiting_vm(at: &At, family: &str) -> Option<Key> {
    let volume = object::by_key::<Volume>(at, family).ok()??;
    let attachment = volume.status.attachment.as_ref().filter(|_| volume.status.location.is_none());
    let home = ProjectRef::of(at, &volume).ok()?;
    Some(Key::from(key::object::<Vm>(Some(home.uid), attachment?.vm.as_str())))
}

/// Compares every node's counters with its VMs' allocations and reports differences as events. Also
/// corrects the quota counters. Run it at startup and at the plan's `wake` time.
pub fn audit(at: &At, now: Time) -> Plan {
    let mut txn = Txn::new();
    let noted: Result<()> = object::list::<Node>(at, None).iter().try_for_each(|node| {
        capacity::recount(at, node.name()).into_iter().try_for_each(|(name, counted, held)| {
            let text = format!("counter {name} is {counted}, but VM allocations total {held}");
            let (level, kind, object) = (Level::Error, "node.miscounted", Some(node.reference()));
            events::note(&mut txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
        })
    });
    let counted = noted.and_then(|()| quota::recount(at, &mut txn, now));
    let plan = Plan::or_idle("", counted.map(|()| Plan::commit(txn)));
    Plan { wake: Some(now.plus(AUDIT_EVERY)), ..plan }
}

/// Deletes sections that were written after their object was deleted.
fn orphans(at: &At, family: &Key) -> Plan {
    let left = at.object_records(family.as_str());
    let mut txn = Txn { frees: true, ..Txn::new() };
    txn.deletes.extend(left.into_iter().map(|record| record.key.clone()));
    txn.preconditions.push(Precondition::Absent(family.clone()));
    Plan::commit(txn)
}

fn kind(family: &str) -> &str {
    family.split_once('/').map_or("", |(kind, _)| kind)
}
