//! Opens a pool. The directory or LUN of a shared pool is marked once for all nodes. The first node
//! that finds it empty (the founder) records that in the store, then writes the marker. Otherwise a
//! node with an empty mount point, or with another LUN, would turn that into a separate pool.

use std::sync::Arc;

use novacron_model::storage::pool::PoolInitializer;
use novacron_model::{Error, Node as NodeKind, Object, Pool as PoolKind, Result, Secret, key};
use novacron_storage::san::Coordinator;
use novacron_store::{CommitError, Key, ReadExt, Snapshot, object};
use parking_lot::Mutex;
use tracing::{Instrument, info};

use super::san_coordinator::StoreCoordinator;
use super::{Opening, Pool};
use crate::node::Node;
use crate::report;

const SECTION: &str = "founder";

/// How far the founder has come with the pool's marker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Marker {
    Pending,
    Written,
}

/// Opens a pool with its decrypted credentials, after initializing its shared storage if necessary.
pub(crate) async fn open(node: &Node, pool: &Object<PoolKind>) -> Result<Arc<dyn Pool>> {
    let name = pool.name();
    let mut spec = pool.spec.clone();
    if let Some(secret) = spec.credential_mut() {
        let owner = Key::from(key::object::<PoolKind>(None, name));
        *secret = Secret::Plain(node.config.secrets.open(&owner, secret).await?);
    }

    // The list lets the driver tell the storage of another existing pool from what a deleted pool
    // has left behind.
    let state = node.store.snapshot();
    let pool_keys = object::keys::<PoolKind>(&state, None);
    let all_pools: Vec<_> = pool_keys
        .iter()
        .filter_map(|key| object::uid(&state, key.as_str()).skip_undecodable())
        .collect();
    drop(state);
    // The nodes of a SAN pool share one LUN, and coordinate their access through the store.
    let coordinator = if spec.san.is_some() { Some(join_san(node, pool).await?) } else { None };
    let opening = Opening {
        name,
        uid: pool.meta.uid,
        spec: &spec,
        node: node.name(),
        // Storage that this node has opened before must not be initialized again.
        was_opened: pool.status.was_opened_on(node.name()),
        all_pools: &all_pools,
        coordinator: coordinator.as_ref(),
    };

    // A shared directory or LUN gets a marker once, by which every node recognizes the same
    // storage. A Ceph pool is neither.
    if spec.shared && spec.rbd.is_none() {
        initialize_pool(node, &opening).await?;
    }

    // The pool's background tasks must not log in the span of whichever actor opens it first.
    node.config.pools.open(&opening).instrument(node.span().clone()).await
}

/// Registers this boot with a SAN pool. That happens before any login, so that a reboot releases
/// the volumes of a node that has lost the LUN.
async fn join_san(node: &Node, pool: &Object<PoolKind>) -> Result<Arc<dyn Coordinator>> {
    let coordinator = StoreCoordinator {
        store: node.store.clone(),
        node: node.config.node.clone(),
        boot_id: node.config.host.boot_id.clone(),
        pool: pool.name().to_owned(),
        pool_uid: pool.meta.uid,
        volume_locks: node.volume_locks.clone(),
        assignments: Mutex::default(),
    };
    coordinator.register().await?;
    Ok(Arc::new(coordinator))
}

/// Writes the marker that identifies a shared pool's storage, if this node is or can become the
/// founder: the one node that the store allows to do so. Otherwise a node with an empty mount point
/// could turn that into a separate pool.
///
/// `Ok` does not mean that the marker exists, since another founder may still be writing it.
async fn initialize_pool(node: &Node, opening: &Opening<'_>) -> Result<()> {
    let state = node.store.snapshot();
    let pool = object::expect::<PoolKind>(&state, None, opening.name)?;
    match &pool.status.founder {
        Some(founder) if founder.done => return Ok(()),
        // An earlier attempt of this node was interrupted.
        Some(founder) if founder.node == node.config.node => {}
        Some(founder) if founder_exists(&state, founder)? => return Ok(()),
        // There is no founder, or it has left the cluster. This node claims the role only if it can
        // reach the directory or LUN, and finds it free for this pool.
        _ => {
            node.config.pools.check_vacant(opening).await?;
            if !record_founder(node, &state, opening.name, Marker::Pending).await? {
                // Another node won the race, or the commit failed. Either way, this one must not
                // write.
                return Ok(());
            }
        }
    }

    node.config.pools.mark(opening).await?;
    if record_founder(node, &node.store.snapshot(), opening.name, Marker::Written).await? {
        info!(pool = opening.name, "initialized the storage of a shared pool");
        return Ok(());
    }
    Err(Error::unavailable("cannot report the pool's new marker to the other nodes"))
}

fn founder_exists(state: &Snapshot, founder: &PoolInitializer) -> Result<bool> {
    Ok(object::get::<NodeKind>(state, None, founder.node.as_str())?.is_some())
}

/// Records this node as the founder; returns `false` if the record has changed since `state`.
async fn record_founder(node: &Node, state: &Snapshot, pool: &str, marker: Marker) -> Result<bool> {
    let done = marker == Marker::Written;
    let key = Key::from(key::object::<PoolKind>(None, pool));
    let founder = PoolInitializer { node: node.config.node.clone(), done };
    let unchanged = report::unchanged(state, &key::section(key.as_str(), SECTION));
    let txn = report::section(state, &key, SECTION, &founder)?.require(unchanged);

    let committed = node.commit(txn).await;
    match &committed {
        // A worker that has lost the race for the first claim is refused.
        Err(CommitError::Refused(_)) if !done => {}
        Err(error) => report::warn(&key, error),
        Ok(()) => {}
    }
    Ok(committed.is_ok())
}
