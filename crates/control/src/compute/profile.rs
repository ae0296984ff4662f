//! Admission of performance profiles, and their assignment to VMs.
//!
//! A VM holds a copy of its profile's settings, so changing or deleting a profile affects no VM,
//! and nodes never read profiles.

use novacron_model::compute::profile::{self, ProfileSpec, ProfileStatus};
use novacron_model::compute::vm::VmSpec;
use novacron_model::request::Draft;
use novacron_model::{Error, Name, Object, Profile, Result, Time, missing_object};
use novacron_store::version::PROFILES;
use novacron_store::{Snapshot, Txn, object};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, Request, Resource};
use crate::cluster::bootstrap::new_meta;
use crate::cluster::member::version;
use crate::kind::{Controlled, Hooks, QuotaUsage, Since};

const FEATURE: &str = "a performance profile";
/// The uid of the first built-in profile; the others follow.
const FIRST_UID: u128 = 0x0000_0000_0000_7000_8000_7072_6f66_0000;

impl Controlled for Profile {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(PROFILES, FEATURE),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

impl Resource for Profile {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        draft.spec.check()?;

        let created = Object::<Self> { meta, spec: draft.spec, status: ProfileStatus::default() };
        reject_built_in(&created)?;
        request.put_new(&mut txn, &created, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        reject_built_in(old)?;
        new.spec.check()
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        reject_built_in(old)?;
        let mut txn = Txn::new();
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

fn reject_built_in(stored: &Object<Profile>) -> Result<()> {
    if profile::built_in(stored.name()).is_none() {
        return Ok(());
    }
    let message = format!("built-in profile \"{}\" cannot be changed or deleted", stored.name());
    Err(Error::conflict(message).hint("create a custom profile"))
}

/// Fails while an older node could be a member.
pub(crate) fn require_version(state: &Snapshot) -> Result<()> {
    version::require(state, PROFILES, FEATURE)
}

/// Stores the built-in profiles that are missing, so that they are listed.
pub(crate) fn create_built_in(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    for ((name, spec), uid) in profile::BUILT_IN.into_iter().zip(FIRST_UID..) {
        if object::get::<Profile>(state, None, name)?.is_none() {
            let meta = new_meta(now, Uuid::from_u128(uid), name, None);
            let created = Object::<Profile> { meta, spec, status: ProfileStatus::default() };
            object::create(txn, None, &created, Vec::new())?;
        }
    }
    Ok(())
}

fn find_profile(state: &Snapshot, name: &str) -> Result<ProfileSpec> {
    require_version(state)?;
    if let Some(spec) = profile::built_in(name) {
        return Ok(spec);
    }

    let Some(stored) = object::get::<Profile>(state, None, name)? else {
        return Err(Error::invalid("spec.profile", missing_object::message("profile", name))
            .hint("`novacron profile list` shows the available profiles"));
    };
    Ok(stored.spec)
}

/// Fills the omitted `pinned` and `numa` of a VM's draft from its profile.
pub(crate) fn fill_draft(state: &Snapshot, draft: &mut Value) -> Result<()> {
    let name = draft["spec"]["profile"].as_str().and_then(|name| Name::new(name).ok());
    let Some(name) = name else { return Ok(()) };

    let tuning = find_profile(state, name.as_str())?;
    for (field, value) in [("pinned", json!(tuning.pinned)), ("numa", json!(tuning.numa))] {
        if draft["spec"][field].is_null() {
            draft["spec"][field] = value;
        }
    }
    Ok(())
}

/// Copies the profile's settings into a new VM. While an older node could be a member, VMs get no
/// default profile.
pub(crate) fn assign_to_new(state: &Snapshot, spec: &mut VmSpec) -> Result<()> {
    if spec.profile.is_none() && require_version(state).is_ok() {
        spec.profile = Some(Name::new(profile::DEFAULT)?);
    }

    spec.tuning = match &spec.profile {
        Some(name) => Some(find_profile(state, name.as_str())?),
        None => None,
    };
    Ok(())
}

/// Applies the performance profile to a VM's changed spec. `tuning` is the VM's copy of the
/// profile's settings. It is copied again if the request names another profile or omits `tuning`,
/// and cannot be edited. A request that omits the profile keeps both. `pinned` and `numa` follow
/// the profile unless the request changes them itself.
pub(crate) fn assign_to_changed(state: &Snapshot, old: &VmSpec, new: &mut VmSpec) -> Result<()> {
    let Some(name) = &new.profile else {
        new.profile.clone_from(&old.profile);
        new.tuning = old.tuning;
        return Ok(());
    };

    if new.tuning.is_some() && new.tuning != old.tuning {
        let message = "the tuning options are set by the VM's profile";
        return Err(Error::invalid("spec.tuning", message)
            .hint("choose another profile, or remove spec.tuning to copy them again"));
    }
    if new.tuning.is_some() && new.profile == old.profile {
        return Ok(());
    }

    // A setting on which both profiles agree is left alone, because the user may have overridden
    // it.
    let before = old.tuning.unwrap_or_default();
    let after = find_profile(state, name.as_str())?;
    if new.pinned == old.pinned && after.pinned != before.pinned {
        new.pinned = after.pinned;
    }
    if new.numa == old.numa && after.numa != before.numa {
        new.numa = after.numa;
    }
    new.tuning = Some(after);
    Ok(())
}
