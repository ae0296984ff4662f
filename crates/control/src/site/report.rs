//! Builds what this site tells another one.

use std::collections::BTreeMap;

use novacron_model::backup::dr_plan::DrMode;
use novacron_model::compute::vm::{CopyKind, Run};
use novacron_model::site::replication::{Handover, ReplicationOwnership, ReplicationRole};
use novacron_model::site::report::{
    EndedReplication, ReportedDisk, ReportedReplication, ReportedVm, ReportedVolume, SiteReport,
};
use novacron_model::{Name, Object, Replication, Result, Site, Task, Volume, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::definition::{self, Mappings};
use super::readiness::{CHECKS, Services};
use super::replication::{self, ReplicatedVm, ownership, plan_of};
use super::{former_standbys, key_of, own_addresses};
use crate::admission::{ProjectRef, require_unchanged_record};

/// The hidden sections of a site that its report repeats.
const ENDED: &str = "ended";
pub(super) const REFUSALS: &str = "refusals";
pub(super) const REPLICATIONS_MAX: usize = 64;

pub fn build(state: &Snapshot, site: &Object<Site>) -> Result<SiteReport> {
    let mut replications = Vec::new();
    for replication in replication::of_site(state, site)? {
        replications.push(report_replication(state, &replication)?);
    }

    let mut ended = ended(state, site)?;
    for entry in &mut ended {
        *entry = former_standbys::as_reported(state, site.meta.uid, *entry)?;
    }

    let refusals = object::section(state, &key_of(state, site)?, REFUSALS)?.unwrap_or_default();
    let addresses = own_addresses(state, site);
    Ok(SiteReport { addresses, replications, ended, refusals })
}

pub(super) fn ended(state: &Snapshot, site: &Object<Site>) -> Result<Vec<EndedReplication>> {
    Ok(object::section(state, &key_of(state, site)?, ENDED)?.unwrap_or_default())
}

pub(super) fn record_ended(
    txn: &mut Txn,
    state: &Snapshot,
    site: &Object<Site>,
    replication: EndedReplication,
) -> Result<()> {
    let mut all = ended(state, site)?;
    all.insert(0, replication);
    all.truncate(REPLICATIONS_MAX);

    let site_key = key_of(state, site)?;
    require_unchanged_record(txn, state, &site_key);
    require_unchanged_record(txn, state, &key::section(&site_key, ENDED));
    object::put_section(txn, state, &site_key, ENDED, &all, Vec::new())
}

fn report_replication(
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<ReportedReplication> {
    let ownership = ownership(replication)?;
    let is_source = ownership.role == ReplicationRole::Source;
    let project = ProjectRef::of(state, replication)?.uid;

    // The VMs of a deleted replication leave it one by one. The standby keeps them all. It would
    // also treat a VM that cannot be decoded as removed.
    let lists_vms = (is_source || ownership.has_handed_over())
        && replication.meta.deleting.is_none()
        && replication::check_vms_decodable(state, replication).is_ok();
    let mut vms = None;
    if lists_vms {
        let mappings = Mappings::read(state, replication)?;
        let mut members = replication::vms_of(state, replication);
        members.retain(ReplicatedVm::is_recoverable);
        let services = Services::read(state, project);
        let reported = members.iter().map(|member| report_vm(state, member, &mappings, &services));
        vms = Some(reported.collect::<Result<Vec<ReportedVm>>>()?);
    }

    let vm_errors = match &replication.status.peer {
        Some(peer) if !is_source => peer.vm_errors.clone(),
        _ => BTreeMap::new(),
    };
    let replication_key = key::object::<Replication>(Some(project), replication.name());
    let checks = object::section(state, &replication_key, CHECKS)?.filter(|_| !is_source);

    // A deletion can wait for one VM's node while the other copies already run.
    let ReplicationOwnership { id, site_uid, mut epoch, mut role, .. } = *ownership;
    if replication.meta.deleting.is_some() {
        let ended = EndedReplication { id, epoch, role };
        EndedReplication { epoch, role, .. } =
            former_standbys::as_reported(state, site_uid, ended)?;
    }

    Ok(ReportedReplication {
        id,
        name: Name::new(replication.name())?,
        epoch,
        role,
        selector: replication.spec.selector.clone(),
        named_vms: replication.spec.vms.clone(),
        exclude_disks: replication.spec.exclude_disks.clone(),
        rpo: replication.spec.rpo,
        bandwidth: replication.spec.bandwidth,
        takeover: requested_takeover(state, replication)?.filter(|_| !is_source),
        handover: ownership.handover.clone(),
        vms,
        vm_errors,
        checks: checks.unwrap_or_default(),
    })
}

/// The request that a planned failover makes for as long as it runs.
fn requested_takeover(
    state: &Snapshot,
    replication: &Object<Replication>,
) -> Result<Option<Handover>> {
    let run = plan_of(state, replication)?.and_then(|plan| plan.status.run);
    let Some(run) = run.filter(|run| run.mode == DrMode::Failover) else { return Ok(None) };

    let scope = Some(ProjectRef::of(state, replication)?.uid);
    let task = object::get::<Task>(state, scope, &run.task.to_string())?;
    let is_open = run.finished.is_none() && task.is_some_and(|task| !task.spec.cancel);
    let request = Handover { task: run.task, force: run.force, error: None };
    Ok((run.planned && is_open).then_some(request))
}

fn report_vm(
    state: &Snapshot,
    member: &ReplicatedVm,
    mappings: &Mappings,
    services: &Services,
) -> Result<ReportedVm> {
    let ReplicatedVm { vm, section } = member;
    let project = ProjectRef::of(state, vm)?.uid;
    let dropped = vm.spec.copy_for(CopyKind::Standby).dropped;
    Ok(ReportedVm {
        id: section.vm_id,
        uid: Some(vm.meta.uid),
        name: Name::new(vm.name())?,
        is_running: section.was_running || vm.spec.run != Run::Stopped,
        services: services.of(vm),
        dropped_settings: dropped.into_iter().map(str::to_owned).collect(),
        disks: disks_of(state, project, vm)?,
        definition: definition::shared(state, vm, mappings)?,
    })
}

/// The disks that both sites have. A view of a backup is none of them.
pub(super) fn disks_of(
    state: &Snapshot,
    project: Uuid,
    vm: &Object<novacron_model::Vm>,
) -> Result<Vec<ReportedDisk>> {
    let mut disks = Vec::new();
    for disk in vm.spec.guest_disks() {
        let Some(name) = &disk.volume else { continue };
        let volume = object::expect::<Volume>(state, Some(project), name.as_str())?;
        if volume.status.is_read_only() {
            continue;
        }

        // A pool may have rounded the size up.
        let actual = volume.status.data.as_ref().and_then(|data| data.size);
        disks.push(ReportedDisk {
            name: disk.name.clone(),
            size: actual.unwrap_or_default().max(volume.spec.size),
            bus: disk.bus,
            is_encrypted: volume.spec.is_encrypted(),
            is_excluded: vm.status.excludes_disk(&disk.name),
            volume: Some(ReportedVolume {
                is_owned: disk.owned,
                labels: volume.meta.labels,
                limits: volume.spec.limits,
            }),
        });
    }
    Ok(disks)
}
