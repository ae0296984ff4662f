//! Replications: their admission, the changes of ownership that a person makes, and what their
//! planner and the exchange with the other site share.

mod departures;
mod handover;
mod health;
pub(crate) mod kept_points;
mod members;
mod planner;

use novacron_model::backup::dr_plan::{DrPlanSpec, DrPlanStatus};
use novacron_model::meta::check_labels;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::site::SiteLink;
use novacron_model::site::replicated_vm::{
    self, JOURNAL_DISK, ReplicatedVmRole, VmReplication, VmServices,
};
use novacron_model::site::replication::{
    ReplicationOwnership, ReplicationRole, ReplicationSpec, ReplicationStatus, VMS_MAX,
};
use novacron_model::task::Action;
use novacron_model::{
    Bytes, DrPlan, Error, KindId, Name, Object, Replication, Result, Seconds, Site, Time, Vm, key,
};
use novacron_store::version::REPLICATION_SELECTION;
use novacron_store::{Key, Snapshot, Txn, object};

pub use self::departures::acknowledge;
pub(super) use self::handover::check_can_hand_over;
pub(super) use self::members::is_settled;
pub(crate) use self::planner::plan;
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, check_not_deleting,
    require_unchanged, require_unchanged_record,
};
use crate::backup::dr_plan;
use crate::cluster::member::version;
use crate::controller::check_count;
use crate::index::{self, row};
use crate::storage::storage_placement;
use crate::{reference, task};

pub(super) const OWNERSHIP: &str = "ownership";
/// How far a takeover raises the epoch. The other site may have handed over with the next one.
pub(super) const TAKEOVER_STEP: u64 = 2;
const RPO_MIN: Seconds = Seconds(5);
const RPO_MAX: Seconds = Seconds(24 * 3600);
const BANDWIDTH_MIN: Bytes = Bytes(64 << 10);
/// How long a planned failover waits for a site that does not answer.
const LINK_TIMEOUT: Seconds = Seconds(60);

impl Resource for Replication {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check_selection(request.state, &draft.spec)?;
        kept_points::check_change(request.state, None, &draft.spec, ReplicationRole::Source)?;

        let mut txn = Txn::new();
        let scope = request.scope::<Site>();
        let site_name = draft.spec.site.as_str();
        let site = reference::find::<Site>(request.state, &mut txn, scope, site_name, "spec.site")?;

        let ownership = ReplicationOwnership {
            id: (request.fresh_uid)(),
            site_uid: site.meta.uid,
            epoch: 1,
            role: ReplicationRole::Source,
            origin: true,
            handover: None,
        };
        txn.merge(create_with_plan(request, draft, &ownership)?);
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_not_deleting(old)?;
        check_immutable(old, new)?;
        check_spec(&new.spec)?;

        // Each site decides for itself which points it keeps.
        let ReplicationSpec { keep_hourly, keep_daily, .. } = old.spec;
        let shared = ReplicationSpec { keep_hourly, keep_daily, ..new.spec.clone() };
        if old.spec != shared && ownership(old)?.role != ReplicationRole::Source {
            let message = format!("the VMs of replication \"{}\" do not run here", old.name());
            return Err(
                Error::conflict(message).hint(format!("change it at site \"{}\"", old.spec.site))
            );
        }
        Ok(())
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        Self::check_change(old, &new)?;
        let role = ownership(old)?.role;
        if role == ReplicationRole::Source {
            check_selection(request.state, &new.spec)?;
        }
        kept_points::check_change(request.state, Some(&old.spec), &new.spec, role)?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// The VMs stay at both sites, as ordinary ones.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.meta.deleting.is_some() {
            return task::find_or_start(request, old, Action::Delete);
        }

        let mut txn = Txn::new();
        if let Some(plan) = plan_of(request.state, old)? {
            dr_plan::require_idle(request, &mut txn, &plan)?;
        }
        let task = storage_placement::start_deletion(request, &mut txn, old)?;
        Ok(Admitted::task(txn, task))
    }
}

/// Creates a replication, and the DR plan of the same name that tests it and fails it over.
pub(super) fn create_with_plan(
    request: &mut Request<'_>,
    draft: Draft<Replication>,
    ownership: &ReplicationOwnership,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let meta = request.new_meta::<Replication>(&mut txn, draft.meta)?;
    check_count::<Replication>(request)?;
    check_spec(&draft.spec)?;

    let plan_draft = DraftMeta { name: meta.name.clone(), ..DraftMeta::default() };
    let plan = Object::<DrPlan> {
        meta: request.new_meta::<DrPlan>(&mut txn, plan_draft)?,
        spec: DrPlanSpec::for_replication(Name::new(meta.name.as_str())?),
        status: DrPlanStatus::default(),
    };
    let replication_key = key::object::<Replication>(request.scope::<Replication>(), &meta.name);
    request.put_new(&mut txn, &plan, Vec::new())?;

    let status = ReplicationStatus::default();
    let replication = Object::<Replication> { meta, spec: draft.spec, status };
    request.put_new(&mut txn, &replication, Vec::new())?;
    object::put_section(&mut txn, request.state, &replication_key, OWNERSHIP, ownership, vec![])?;
    Ok(txn)
}

/// Checks what a person has chosen. The other site may report a replication that selects nothing.
fn check_selection(state: &Snapshot, spec: &ReplicationSpec) -> Result<()> {
    if spec.selector.is_empty() && spec.vms.is_empty() {
        return Err(Error::invalid("spec.selector", "a replication needs a selector or VMs")
            .hint("select VMs by label or by name (CLI: --selector app=shop or --vm db)"));
    }
    for (field, names) in [("spec.vms", &spec.vms), ("spec.exclude_disks", &spec.exclude_disks)] {
        if !names.is_empty() {
            version::require(state, REPLICATION_SELECTION, "this setting")
                .map_err(|error| error.at(field))?;
        }
    }
    Ok(())
}

pub(super) fn check_spec(spec: &ReplicationSpec) -> Result<()> {
    if spec.vms.len() > VMS_MAX {
        return Err(Error::invalid("spec.vms", format!("a replication has at most {VMS_MAX} VMs")));
    }
    if spec.exclude_disks.len() > ReplicationSpec::EXCLUDED_DISKS_MAX {
        let message =
            format!("at most {} disks can be excluded", ReplicationSpec::EXCLUDED_DISKS_MAX);
        return Err(Error::invalid("spec.exclude_disks", message));
    }
    if spec.exclude_disks.iter().any(|disk| disk.as_str() == JOURNAL_DISK) {
        let message = format!("the disk name \"{JOURNAL_DISK}\" is reserved");
        return Err(Error::invalid("spec.exclude_disks", message));
    }
    check_labels(&spec.selector).map_err(|error| error.at("spec.selector"))?;

    if !(RPO_MIN..=RPO_MAX).contains(&spec.rpo) {
        return Err(Error::invalid("spec.rpo", "the RPO must be between 5 seconds and a day"));
    }
    if spec.bandwidth.is_some_and(|bandwidth| bandwidth < BANDWIDTH_MIN) {
        let message = format!("the bandwidth must be at least {BANDWIDTH_MIN} per second");
        return Err(Error::invalid("spec.bandwidth", message));
    }
    Ok(())
}

/// Makes a former source the standby. The next cycles overwrite what it has not sent.
pub fn discard(request: &mut Request<'_>, replication: &Object<Replication>) -> Result<Admitted> {
    check_not_deleting(replication)?;
    let name = replication.name();
    let old = ownership(replication)?;
    if old.role != ReplicationRole::Diverged {
        return Err(Error::conflict(format!("replication \"{name}\" has no writes to discard")));
    }

    let mut txn = Txn::new();
    let new = ReplicationOwnership { role: ReplicationRole::Standby, ..old.clone() };
    put_ownership(&mut txn, request.state, replication, &new)?;

    let text = format!("the unsent writes of replication \"{name}\" were discarded");
    request.record_event(&mut txn, "replication.discarded", &replication.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// Takes the VMs over without the other site's consent.
pub(crate) fn take_over(state: &Snapshot, replication: &Object<Replication>) -> Result<Txn> {
    let old = ownership(replication)?;
    let new = ReplicationOwnership {
        epoch: old.epoch + TAKEOVER_STEP,
        role: ReplicationRole::Source,
        handover: None,
        ..old.clone()
    };

    let mut txn = Txn::new();
    put_ownership(&mut txn, state, replication, &new)?;
    let Some(site) = site_of(state, replication)? else { return Ok(txn) };

    // After a cold start, the VMs of the site's other replications must keep waiting.
    let is_source = |other: &Object<Replication>| {
        ownership(other).is_ok_and(|ownership| ownership.role == ReplicationRole::Source)
    };
    if !of_site(state, &site)?.iter().any(is_source) {
        txn.merge(super::admit_boots(state, &site)?);
    }
    Ok(txn)
}

pub(crate) fn ownership(replication: &Object<Replication>) -> Result<&ReplicationOwnership> {
    let missing =
        || Error::internal(format!("replication \"{}\" has no owner", replication.name()));
    replication.status.ownership.as_ref().ok_or_else(missing)
}

/// The commit fails if the ownership has changed, or the replication is gone.
pub(super) fn put_ownership(
    txn: &mut Txn,
    state: &Snapshot,
    replication: &Object<Replication>,
    ownership: &ReplicationOwnership,
) -> Result<()> {
    let replication_key = require_same_ownership(txn, state, replication)?;
    object::put_section(txn, state, &replication_key, OWNERSHIP, ownership, Vec::new())
}

/// Returns the replication's key.
pub(super) fn require_same_ownership(
    txn: &mut Txn,
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<String> {
    let scope = Some(ProjectRef::of(state, replication)?.uid);
    let replication_key = key::object::<Replication>(scope, replication.name());
    require_unchanged(txn, scope, replication);
    require_unchanged_record(txn, state, &key::section(&replication_key, OWNERSHIP));
    Ok(replication_key)
}

/// `None` after the pairing was revoked here.
pub(crate) fn site_of(
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<Option<Object<Site>>> {
    let scope = Some(ProjectRef::of(state, replication)?.uid);
    let site = object::get::<Site>(state, scope, replication.spec.site.as_str())?;
    let uid = ownership(replication)?.site_uid;
    Ok(site.filter(|site| site.meta.uid == uid))
}

pub(super) fn of_site(state: &Snapshot, site: &Object<Site>) -> Result<Vec<Object<Replication>>> {
    let mut found = object::list::<Replication>(state, Some(ProjectRef::of(state, site)?.uid));
    found.retain(|replication| {
        ownership(replication).is_ok_and(|ownership| ownership.site_uid == site.meta.uid)
    });
    Ok(found)
}

pub(super) fn plan_of(
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<Option<Object<DrPlan>>> {
    let scope = Some(ProjectRef::of(state, replication)?.uid);
    let plan = object::get::<DrPlan>(state, scope, replication.name())?;
    Ok(plan.filter(|plan| plan.spec.replication.is_some()))
}

/// Fails if a planned failover must give up on the other site.
pub(crate) fn check_link(
    state: &Snapshot,
    replication: &Object<Replication>,
    now: Time,
) -> Result<()> {
    let name = &replication.spec.site;
    let Some(site) = site_of(state, replication)? else {
        return Err(Error::conflict(format!("site \"{name}\" was deleted")));
    };

    match site.status.link {
        Some(SiteLink { changed_at, error: Some(error) })
            if now >= changed_at.plus(LINK_TIMEOUT) || now < changed_at =>
        {
            Err(Error::unavailable(format!("site \"{name}\" does not answer: {error}")))
        }
        _ => Ok(()),
    }
}

/// A VM of a replication, with its section.
#[derive(Debug, Clone)]
pub(crate) struct ReplicatedVm {
    pub vm: Object<Vm>,
    pub section: VmReplication,
}

impl ReplicatedVm {
    /// Whether a test or a failover starts it.
    pub fn is_recoverable(&self) -> bool {
        let has_role = self.section.role != ReplicatedVmRole::Ending;
        has_role && !self.section.orphaned && self.vm.meta.deleting.is_none()
    }
}

/// Whether the object is a VM whose role [`ReplicatedVmRole::is_copy`], or cannot be read.
pub fn is_site_copy(state: &Snapshot, object_key: &str) -> bool {
    KindId::of_key(object_key) == Some(KindId::Vm)
        && match object::section::<VmReplication>(state, object_key, replicated_vm::SECTION) {
            Ok(section) => section.is_some_and(|section| section.role.is_copy()),
            Err(_) => true,
        }
}

/// Fails if [`vms_of`] leaves a VM out. A decision about the replication as a whole needs them all.
pub(crate) fn check_vms_decodable(
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<()> {
    let uid = replication.meta.uid.to_string();
    object::try_indexed::<Vm>(state, index::REPLICATION, &uid).map(drop)
}

/// The VMs of a replication that can be decoded, by name.
pub(crate) fn vms_of(state: &Snapshot, replication: &Object<Replication>) -> Vec<ReplicatedVm> {
    let vms = object::indexed::<Vm>(state, index::REPLICATION, &replication.meta.uid.to_string());
    let with_section = |vm: Object<Vm>| {
        let section = vm.status.replication.clone()?;
        Some(ReplicatedVm { vm, section })
    };
    vms.into_iter().filter_map(with_section).collect()
}

/// The section of a VM that joins a replication.
pub(super) fn new_section(
    replication: &Object<Replication>,
    vm_id: uuid::Uuid,
    role: ReplicatedVmRole,
) -> Result<VmReplication> {
    let ownership = ownership(replication)?;
    Ok(VmReplication {
        replication: Name::new(replication.name())?,
        replication_id: ownership.id,
        site: replication.spec.site.clone(),
        site_uid: ownership.site_uid,
        vm_id,
        role,
        epoch: ownership.epoch,
        generation: 1,
        rpo: replication.spec.rpo,
        bandwidth: None,
        excluded_disks: replication.spec.exclude_disks.clone(),
        held: false,
        orphaned: false,
        was_running: false,
        source_services: VmServices::default(),
        dropped_settings: Vec::new(),
        stop_task: None,
        failover_point: None,
    })
}

/// Writes a VM's section. The commit fails if that or the VM has changed.
pub(super) fn put_vm_section(
    txn: &mut Txn,
    state: &Snapshot,
    replication: &Object<Replication>,
    vm_name: &str,
    section: &VmReplication,
) -> Result<()> {
    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, replication)?.uid), vm_name);
    require_unchanged_record(txn, state, &vm_key);
    require_unchanged_record(txn, state, &key::section(&vm_key, replicated_vm::SECTION));

    let rows = vec![
        row(index::REPLICATION, &replication.meta.uid),
        replicated_vm::index_row(section.site_uid, section.replication_id, section.vm_id),
    ];
    object::put_section(txn, state, &vm_key, replicated_vm::SECTION, section, rows)
}

/// Keeps the replication's planner from starting a VM after its failover.
pub(crate) fn leave_stopped(
    txn: &mut Txn,
    state: &Snapshot,
    replication: &Object<Replication>,
    member: &ReplicatedVm,
) -> Result<()> {
    let section = VmReplication { was_running: false, ..member.section.clone() };
    put_vm_section(txn, state, replication, member.vm.name(), &section)
}

/// The replications in the project of an object, and their DR plans.
pub(crate) fn in_project_of(state: &Snapshot, object_key: &str) -> Vec<Key> {
    let project = object_key.split('/').nth(1).and_then(|uid| uid.parse().ok());
    let prefix = key::prefix::<Replication>(project);

    let mut keys = Vec::new();
    for record in state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none()) {
        let name = &record.key.as_str()[prefix.len()..];
        keys.push(Key::from(key::object::<DrPlan>(project, name)));
        keys.push(record.key.clone());
    }
    keys.retain(|found| found.as_str() != object_key);
    keys
}
