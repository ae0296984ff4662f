//! The control plane's part of SAN pools: it ends the claims of nodes that are fenced or removed.
//! The nodes themselves take and release a pool's [`SanLock`]; see
//! `docs/decisions/0036-san-metadata-lock.md`.

use novacron_model::monitoring::alert::Severity;
use novacron_model::storage::pool::{PoolKind, SanLock};
use novacron_model::{Bmc, Name, Node, Object, Pool, Result, Seconds, Time, Vm, Volume, key};
use novacron_store::{Key, Put, ReadExt, Snapshot, Txn, object};

use crate::admission::{ProjectRef, require_unchanged_record};
use crate::cluster::fence::require_still_lost;
use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};
use crate::plan::Plan;

pub(crate) const DEGRADED: BuiltIn = BuiltIn {
    name: "san-degraded",
    description: "A path to a SAN pool has failed, or a lost node holds the pool's lock.",
    severity: Severity::Warning,
    pending: Seconds(60),
    check: Check::State(degraded),
};

fn read_lock(state: &Snapshot, pool: &str) -> Result<Option<SanLock>> {
    state.read(&SanLock::key(pool))
}

fn put_lock(txn: &mut Txn, pool: &str, lock: &SanLock) -> Result<()> {
    txn.puts.push(Put::json(Key::from(SanLock::key(pool)), lock)?);
    Ok(())
}

/// Adds the lock of a new pool.
pub(super) fn create_lock(txn: &mut Txn, pool: &Object<Pool>) -> Result<()> {
    let lock = SanLock { pool_uid: pool.meta.uid, ..SanLock::default() };
    put_lock(txn, pool.name(), &lock)
}

fn pool_names(state: &Snapshot) -> impl Iterator<Item = &str> {
    let records = state.scan(SanLock::PREFIX, SanLock::PREFIX);
    records.filter_map(|record| record.key.as_str().strip_prefix(SanLock::PREFIX))
}

pub(crate) fn pool_keys(state: &Snapshot) -> Vec<Key> {
    pool_names(state).map(|name| Key::from(key::object::<Pool>(None, name))).collect()
}

pub(crate) fn has_pool(state: &Snapshot) -> bool {
    pool_names(state).next().is_some()
}

pub(crate) fn is_san(state: &Snapshot, pool: &Name) -> bool {
    state.get(&SanLock::key(pool.as_str())).is_some()
}

/// The name of a volume of the VM that is in a SAN pool, or is moving to one.
pub(crate) fn volume_of_vm(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<Name>> {
    if !has_pool(state) {
        return Ok(None);
    }

    let project = Some(ProjectRef::of(state, vm)?.uid);
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let Some(volume) = object::get::<Volume>(state, project, name.as_str())? else { continue };
        let is_moving_there = volume.status.moving.is_some_and(|moving| is_san(state, &moving.to));
        if is_moving_there || is_san(state, &volume.spec.pool) {
            return Ok(Some(name.clone()));
        }
    }
    Ok(None)
}

/// The pool's planner: forgets a node that is fenced or removed, so that other nodes can take over
/// its metadata lock and its volumes. A node that returns adds itself again only once it is no
/// longer marked as fenced.
///
/// Each pass forgets one node. Only a SAN pool has a lock record, so other pools get an empty plan.
pub(crate) fn plan(state: &Snapshot, pool_key: &str) -> Result<Plan> {
    let pool = pool_key.rsplit('/').next().unwrap_or_default();
    let Some(lock) = read_lock(state, pool)? else { return Ok(Plan::default()) };

    // `boot_ids` lists the nodes that may have volumes open. One that is lost, but not confirmed to
    // be powered off, may still write to the LUN and stays listed.
    for listed in lock.boot_ids.keys() {
        let name = listed.as_str();
        let node = object::get::<Node>(state, None, name)?;
        if node.is_some_and(|node| !node.status.is_off()) {
            continue;
        }

        let mut txn = Txn::new().allow_when_store_full();
        // A node that returns meanwhile may write to the LUN again, and must stay listed.
        require_unchanged_record(&mut txn, state, &SanLock::key(pool));
        require_unchanged_record(&mut txn, state, &key::object::<Node>(None, name));
        require_still_lost(&mut txn, state, name);

        let mut new_lock = lock.without(name);
        // `ended_since_restore` exists only after a restore of the cluster's state. A node may then
        // have volumes open without being in `boot_ids`, so the nodes that can no longer write to
        // the LUN are recorded explicitly.
        if let Some(ended) = &mut new_lock.ended_since_restore {
            ended.insert(listed.clone());
        }
        put_lock(&mut txn, pool, &new_lock)?;
        return Ok(Plan::commit(txn));
    }
    Ok(Plan::default())
}

/// Marks every node's boot as unknown after a restore of the state: any node may have joined or
/// booted again since, and have volumes open.
pub(super) fn forget_boot_ids(txn: &mut Txn, state: &Snapshot) -> Result<()> {
    for pool in pool_names(state) {
        let Some(mut lock) = read_lock(state, pool)? else { continue };
        lock.boot_ids.values_mut().for_each(|boot_id| *boot_id = None);
        for node in
            object::try_list::<Node>(state, None)?.iter().filter(|node| !node.status.is_off())
        {
            lock.boot_ids.insert(Name::new(node.name())?, None);
        }
        lock.ended_since_restore = Some([].into());
        put_lock(txn, pool, &lock)?;
    }
    Ok(())
}

/// Whether a worker's write of a lock changes only what the lock says about that worker.
pub(crate) fn is_own_change(state: &Snapshot, node: &str, put: &Put) -> bool {
    let pool = put.key.as_str().strip_prefix(SanLock::PREFIX);
    let Some(old) = pool.and_then(|pool| read_lock(state, pool).skip_undecodable()) else {
        return false;
    };
    let Ok(new) = serde_json::from_str::<SanLock>(put.value.get()) else { return false };

    let is_listed = new.boot_ids.keys().any(|name| name.as_str() == node);
    is_listed && put.index.is_empty() && new.without(node) == old.without(node)
}

/// Why no volume of the pool can be created or can grow.
fn stuck_lock(state: &Snapshot, pool: &str) -> Option<String> {
    let owner = read_lock(state, pool).for_display()?.owner?;
    let node = object::get::<Node>(state, None, owner.as_str()).for_display()?;
    node.status.is_lost().then(|| {
        format!(
            "node \"{owner}\" holds the lock and is lost; volumes cannot grow until it is fenced"
        )
    })
}

fn failed_paths(pool: &Object<Pool>) -> impl Iterator<Item = (&Name, String)> {
    pool.status.nodes.iter().filter_map(|report| {
        let path = report.usage.paths.iter().find(|path| path.error.is_some())?;
        Some((&report.node, format!("path {} of node \"{}\" is down", path.name, report.node)))
    })
}

/// What an operator should know about a SAN pool, most urgent first.
pub(super) fn reason(state: &Snapshot, pool: &Object<Pool>) -> Option<String> {
    let can_be_fenced = |node: &Name| {
        let bmc = object::get::<Bmc>(state, None, node.as_str()).for_display();
        bmc.is_some_and(|bmc| bmc.spec.fencing)
    };
    let lacks_fencing = || {
        let mut nodes = pool.status.nodes.iter().map(|report| &report.node);
        let node = nodes.find(|node| pool.status.nodes.len() > 1 && !can_be_fenced(node))?;
        Some(format!("node \"{node}\" has no power fencing, so a failover needs `node fence`"))
    };

    stuck_lock(state, pool.name())
        .or_else(|| failed_paths(pool).next().map(|(_, text)| text))
        .or_else(|| pool.status.reason.clone())
        .or_else(lacks_fencing)
}

fn degraded(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    let pools = object::list::<Pool>(state, None);
    for pool in pools.iter().filter(|pool| pool.spec.kind == PoolKind::San) {
        let name = pool.name();
        let finding =
            |text: String| Finding::new(format!("pool \"{name}\": {text}")).label("pool", name);
        findings.extend(stuck_lock(state, name).map(finding));
        findings.extend(failed_paths(pool).map(|(node, text)| finding(text).label("node", node)));
    }
    findings
}
