//! Admission of storage pools. A pool can be deleted once it contains no volumes or images.

mod backend;
mod san_settings;

use novacron_model::request::Draft;
use novacron_model::storage::pool::{self, SanLock};
use novacron_model::{Bytes, Error, Kind, Name, Object, Pool, Result, Secret, Volume};
use novacron_store::{Precondition, ReadExt, Snapshot, Txn, object};

pub use self::san_settings::check_san_discovery;
use super::san;
use crate::admission::{Admitted, DeleteOptions, Request, Resource, check_immutable, display_keys};
use crate::index::{self, row};

const PATH_BYTES_MAX: usize = 1024;

impl Resource for Pool {
    fn create(request: &mut Request<'_>, mut draft: Draft<Self>) -> Result<Admitted> {
        backend::resolve(request, &mut draft.spec, None)?;
        match &draft.spec.path {
            Some(path) => check_path(request.state, path)?,
            None if draft.spec.shared && !draft.spec.kind.is_block() => {
                let message = "a shared pool requires the path at which all nodes mount it";
                return Err(Error::invalid("spec.path", message));
            }
            None => {}
        }

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let pool = Object::<Self> { meta, spec: draft.spec, status: pool::PoolStatus::default() };
        request.put_new(&mut txn, &pool, Vec::new())?;
        if pool.spec.san.is_some() {
            san::create_lock(&mut txn, &pool)?;
        }
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, pool: &mut Object<Self>) {
        let volumes = object::indexed::<Volume>(state, index::POOL, pool.name());
        let sizes = volumes.iter().map(|volume| volume.spec.size.0);
        pool.status.provisioned = Some(Bytes(sizes.fold(0, u64::saturating_add)));
        if pool.spec.san.is_some() {
            pool.status.reason = san::reason(state, pool);
        }
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_immutable(old, new)?;
        Ok(())
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        backend::resolve(request, &mut new.spec, Some(&old.spec))?;
        Self::check_change(old, &new)?;

        if let (Some(before), Some(after)) = (&old.spec.san, &new.spec.san)
            && san_settings::needs_other_device(before, after)
            && !request.state.indexed(index::POOL, old.name(), "").is_empty()
        {
            let message = "a second iSCSI portal can be added only while the pool is empty";
            return Err(Error::conflict(message).at("spec.san.portals"));
        }

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// Deletes an empty pool and, for a SAN pool, the record of its metadata lock.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let name = old.name();
        if name == pool::DEFAULT {
            return Err(Error::conflict(format!("built-in pool \"{name}\" cannot be deleted")));
        }

        let contents = request.state.indexed(index::POOL, name, "");
        if !contents.is_empty() {
            let list = display_keys(&contents);
            return Err(Error::conflict(format!("pool \"{name}\" holds {list}"))
                .hint("move its volumes to another pool; only an empty pool can be deleted"));
        }

        // A volume or an image may be added before this commits.
        let (key, value) = row(index::POOL, name);
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        if old.spec.san.is_some() {
            txn = txn.delete(SanLock::key(name));
        }
        Ok(Admitted::done(txn))
    }
}

/// The encrypted cephx key or CHAP password of the pool `object_key`. Every node may decrypt it.
pub fn credential(state: &Snapshot, object_key: &str) -> Option<Secret> {
    let name = object_key.strip_prefix(Pool::KIND)?.rsplit('/').next()?;
    object::get::<Pool>(state, None, name).skip_undecodable()?.spec.credential_mut().cloned()
}

pub(crate) fn check_holds_images(state: &Snapshot, pool: &Name) -> Result<()> {
    if super::storage_placement::is_block(state, pool)? {
        return Err(Error::invalid("spec.pool", format!("pool \"{pool}\" holds only volumes"))
            .hint("store the image in a directory pool; volumes in any pool can use it"));
    }
    Ok(())
}

fn check_path(state: &Snapshot, path: &str) -> Result<()> {
    let field = "spec.path";
    let is_relative = |part: &str| part == ".." || part == ".";
    let is_invalid = path.chars().any(char::is_control) || path.len() > PATH_BYTES_MAX;
    if is_invalid
        || !path.starts_with('/')
        || path.split('/').any(is_relative)
        || path.trim_matches('/').is_empty()
    {
        return Err(Error::invalid(field, "the pool path must be an absolute directory path")
            .hint("write it without \".\" and \"..\", such as /srv/novacron"));
    }

    let has_same_path = |pool: &Object<Pool>| {
        let other = pool.spec.path.as_deref();
        other.is_some_and(|other| other.trim_end_matches('/') == path.trim_end_matches('/'))
    };
    if let Some(pool) =
        object::try_list::<Pool>(state, None)?.iter().find(|pool| has_same_path(pool))
    {
        let message = format!("the directory belongs to pool \"{}\"", pool.name());
        return Err(Error::conflict(message).at(field));
    }
    Ok(())
}
