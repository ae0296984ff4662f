//! The built-in objects: the default organization, project, network and pool, and the built-in
//! roles and profiles.

use novacron_model::identity::role::{RoleSpec, RoleStatus};
use novacron_model::network;
use novacron_model::storage::pool;
use novacron_model::tenancy::{organization, project};
use novacron_model::{
    Kind, Meta, Network, Object, Organization, Pool, Project, ProjectName, Result, Role, Time,
};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::compute::profile;
use crate::identity::role;
use crate::tenancy::quota;

/// Creates the missing built-in objects. Call it on every start; the transaction is empty if all of
/// them exist.
pub fn bootstrap(state: &Snapshot, now: Time, fresh_uid: &mut dyn FnMut() -> Uuid) -> Result<Txn> {
    let mut txn = Txn::new();
    let project_uid = match object::get::<Project>(state, None, project::DEFAULT)? {
        Some(project) => project.meta.uid,
        None => create_default::<Project>(&mut txn, now, fresh_uid, project::DEFAULT, None)?,
    };
    if object::get::<Organization>(state, None, organization::DEFAULT)?.is_none() {
        create_default::<Organization>(&mut txn, now, fresh_uid, organization::DEFAULT, None)?;
    }

    for (name, description) in role::BUILT_IN {
        if object::get::<Role>(state, None, name)?.is_none() {
            // The permissions of built-in roles are defined in the `access` crate, and not stored.
            let spec = RoleSpec { description: description.to_owned(), permissions: Vec::new() };
            let meta = new_meta(now, fresh_uid(), name, None);
            let role = Object::<Role> { meta, spec, status: RoleStatus::default() };
            object::create(&mut txn, None, &role, Vec::new())?;
        }
    }

    if object::get::<Pool>(state, None, pool::DEFAULT)?.is_none() {
        create_default::<Pool>(&mut txn, now, fresh_uid, pool::DEFAULT, None)?;
    }
    if object::get::<Network>(state, Some(project_uid), network::DEFAULT)?.is_none() {
        let project = Some((project_uid, ProjectName::new(project::DEFAULT)?));
        create_default::<Network>(&mut txn, now, fresh_uid, network::DEFAULT, project)?;
    }

    // If the cluster version is too old for VM profiles, the built-in ones are created later, when
    // a version that supports them is activated.
    if profile::require_version(state).is_ok() {
        profile::create_built_in(&mut txn, state, now)?;
    }

    // The quota counters must include any built-in object of a kind that quotas limit.
    quota::charge(state, &mut txn, now)?;
    Ok(txn)
}

fn create_default<K: Kind>(
    txn: &mut Txn,
    now: Time,
    fresh_uid: &mut dyn FnMut() -> Uuid,
    name: &str,
    project: Option<(Uuid, ProjectName)>,
) -> Result<Uuid>
where
    K::Spec: Default,
{
    let uid = fresh_uid();
    let (scope, project) = project.unzip();
    let meta = new_meta(now, uid, name, project);
    let object = Object::<K> { meta, spec: K::Spec::default(), status: K::Status::default() };
    object::create(txn, scope, &object, Vec::new())?;
    Ok(uid)
}

pub(crate) fn new_meta(now: Time, uid: Uuid, name: &str, project: Option<ProjectName>) -> Meta {
    Meta {
        name: name.to_owned(),
        project,
        uid,
        owner: crate::events::CONTROL.to_owned(),
        revision: 0,
        generation: 1,
        created: now,
        deleting: None,
        labels: std::collections::BTreeMap::new(),
        annotations: std::collections::BTreeMap::new(),
    }
}
