//! Applies another site's report to this cluster.

use std::collections::BTreeMap;

use novacron_model::request::{Draft, DraftMeta};
use novacron_model::site::replicated_vm::{ReplicatedVmRole, VmReplication};
use novacron_model::site::replication::{
    EPOCH_MAX, Handover, ReplicationOwnership, ReplicationPeer, ReplicationRole as Role,
    ReplicationSpec, VMS_MAX,
};
use novacron_model::site::report::{ReportedReplication, ReportedVm, SiteReport, shorten};
use novacron_model::{Code, Error, Level, Name, Object, Replication, Result, Site, Time};
use novacron_store::version::REPLICATION_SELECTION;
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::definition::Mappings;
use super::replication::{self, OWNERSHIP, ownership, put_vm_section};
use super::report::{self, REFUSALS, REPLICATIONS_MAX};
use super::{PeerIdentity, admit_boots, authenticate, readiness, standby};
use crate::admission::{self, rewrite};
use crate::cluster::member::version;
use crate::controller::Controller;

/// The next step that a report calls for; `None` when all of it is applied. The report must be the
/// answer to a request that was sent after the hosts in `state` had booted.
pub fn plan(
    state: &Snapshot,
    site: &Object<Site>,
    report: &SiteReport,
    now: Time,
) -> Result<Option<Txn>> {
    check_limits(report)?;
    let Some(mut txn) = next_step(state, site, report, now)? else { return Ok(None) };
    admission::finalize(state, &mut txn, now)?;
    Ok(Some(txn))
}

/// Admits the hosts that were running in `before`, if the report that was requested then is applied.
pub fn admit_after_report(
    before: &Snapshot,
    state: &Snapshot,
    site: &Object<Site>,
) -> Result<Option<Txn>> {
    let replications = replication::of_site(state, site)?;
    if !replications.iter().all(|found| replication::is_settled(state, found)) {
        return Ok(None);
    }
    Ok(Some(admit_boots(before, site)?).filter(|txn| !txn.is_empty()))
}

fn check_limits(report: &SiteReport) -> Result<()> {
    let is_valid = |replication: &ReportedReplication| {
        replication.epoch <= EPOCH_MAX
            && replication.vms.as_ref().is_none_or(|vms| vms.len() <= VMS_MAX)
            && replication.vm_errors.len() <= VMS_MAX
            && replication.checks.len() <= VMS_MAX
            && replication.named_vms.len() <= VMS_MAX
    };
    if report.replications.len() <= REPLICATIONS_MAX
        && report.replications.iter().all(is_valid)
        && report.ended.iter().all(|ended| ended.epoch <= EPOCH_MAX)
    {
        return Ok(());
    }
    Err(Error::new(Code::TooLarge, "its report exceeds the limits of a site"))
}

fn next_step(
    state: &Snapshot,
    site: &Object<Site>,
    report: &SiteReport,
    now: Time,
) -> Result<Option<Txn>> {
    let fingerprint = site.status.peer_fingerprint().unwrap_or_default();
    let peer = PeerIdentity { fingerprint, secret_hash: None, addresses: &report.addresses };
    if let Some(changed_addresses) = authenticate(state, site, &peer, now)? {
        return Ok(Some(changed_addresses));
    }

    let replications = replication::of_site(state, site)?;
    let mut known = Vec::new();
    for replication in &replications {
        let ownership = ownership(replication)?;
        known.push(ownership.id);

        let controller = Controller::new(state, replication, now)?;
        let mut mirror = Mirror { controller, replication, ownership };
        match report.replications.iter().find(|peer| peer.id == ownership.id) {
            Some(peer) => mirror.apply_report(peer)?,
            None => mirror.apply_absence(report)?,
        }
        if let Some(txn) = mirror.controller.finish(&[OWNERSHIP]) {
            return Ok(Some(txn));
        }
    }

    known.extend(report::ended(state, site)?.iter().map(|ended| ended.id));
    let mut controller = Controller::new(state, site, now)?;
    let mut refusals: BTreeMap<Uuid, String> = BTreeMap::new();
    for peer in &report.replications {
        if peer.role != Role::Source || peer.vms.is_none() || known.contains(&peer.id) {
            continue;
        }
        match create_standby(&mut controller, site, peer) {
            Ok(()) => return Ok(controller.finish(&[])),
            Err(error) => refusals.insert(peer.id, error.message),
        };
    }

    controller.store(REFUSALS, Some(&refusals).filter(|all| !all.is_empty()), Vec::new())?;
    Ok(controller.finish(&[REFUSALS]))
}

fn create_standby(
    controller: &mut Controller<'_>,
    site: &Object<Site>,
    peer: &ReportedReplication,
) -> Result<()> {
    let meta = DraftMeta { name: peer.name.to_string(), ..DraftMeta::default() };
    let draft = Draft { meta, spec: spec_from(controller.state, Name::new(site.name())?, peer) };
    let ownership = ReplicationOwnership {
        id: peer.id,
        site_uid: site.meta.uid,
        epoch: peer.epoch,
        role: Role::Standby,
        origin: false,
        handover: None,
    };
    controller
        .submit(|request| Ok((replication::create_with_plan(request, draft, &ownership)?, ())))
}

fn spec_from(state: &Snapshot, site: Name, peer: &ReportedReplication) -> ReplicationSpec {
    let can_exclude = version::is_active(state, REPLICATION_SELECTION);
    ReplicationSpec {
        site,
        selector: peer.selector.clone(),
        vms: Vec::new(),
        exclude_disks: if can_exclude { peer.exclude_disks.clone() } else { Vec::new() },
        rpo: peer.rpo,
        bandwidth: peer.bandwidth,
        keep_hourly: None,
        keep_daily: None,
    }
}

/// One step for one replication.
struct Mirror<'a> {
    controller: Controller<'a>,
    replication: &'a Object<Replication>,
    ownership: &'a ReplicationOwnership,
}

impl Mirror<'_> {
    fn apply_report(&mut self, peer: &ReportedReplication) -> Result<()> {
        let is_source = self.ownership.role == Role::Source;
        let next = if is_source { self.next_for_source(peer) } else { self.next_for_other(peer) };
        if next != *self.ownership {
            return self.change_ownership(&next);
        }
        if self.replication.meta.deleting.is_some() {
            return Ok(());
        }

        let mut vm_errors = BTreeMap::new();
        if is_source {
            let errors = peer.vm_errors.iter();
            vm_errors.extend(errors.map(|(name, error)| (shorten(name), shorten(error))));
            readiness::store(&mut self.controller, &peer.checks)?;
        } else if let Some(vms) = peer.vms.as_ref().filter(|_| peer.epoch >= self.ownership.epoch) {
            self.update_spec(peer, vms)?;
            vm_errors = self.update_vms(vms)?;
        }
        if !self.controller.txn.is_empty() {
            return Ok(());
        }

        // The source has handed over, and the standbys have its last definitions.
        let is_offered = peer.role == Role::Standby && peer.epoch > self.ownership.epoch;
        let is_standby = self.ownership.role == Role::Standby;
        if is_standby && is_offered && peer.vms.is_some() && self.has_requested_handover(peer)? {
            let epoch = peer.epoch;
            let taken = ReplicationOwnership { epoch, role: Role::Source, handover: None, ..next };
            return self.change_ownership(&taken);
        }

        let handover = peer.handover.as_ref().map(|handover| Handover {
            error: handover.error.as_deref().map(shorten),
            ..handover.clone()
        });
        let status = ReplicationPeer { role: Some(peer.role), error: None, handover, vm_errors };
        self.controller.store("peer", Some(&status), Vec::new())
    }

    /// A handover starts guests here, so the other site cannot make one unasked. It may complete one
    /// after this site has given up.
    fn has_requested_handover(&self, peer: &ReportedReplication) -> Result<bool> {
        let Some(plan) = replication::plan_of(self.controller.state, self.replication)? else {
            return Ok(false);
        };

        let task = peer.handover.as_ref().map(|handover| handover.task);
        let given_up = plan
            .status
            .last_failover
            .filter(|run| Some(run.task) == task && run.vms.iter().all(|vm| vm.taken.is_none()));
        Ok(plan.status.run.into_iter().chain(given_up).any(|run| run.planned))
    }

    fn next_for_source(&self, peer: &ReportedReplication) -> ReplicationOwnership {
        let mut next = self.ownership.clone();
        if peer.role == Role::Source {
            return if self.loses_to(peer.epoch) { self.diverged(peer.epoch) } else { next };
        }

        // The other site is ahead if this one's state was restored.
        next.epoch = next.epoch.max(peer.epoch);

        let request = peer.takeover.as_ref().filter(|_| peer.epoch == next.epoch);
        match (request, &next.handover) {
            (Some(request), Some(handover)) if request.task == handover.task => {}
            // The VMs return to their role before another handover begins.
            (_, Some(_)) => next.handover = None,
            (Some(request), None) => {
                let check = replication::check_can_hand_over(&self.controller, self.replication);
                let error = check.err().map(|error| error.message);
                next.handover = Some(Handover { error, ..request.clone() });
            }
            (None, None) => {}
        }
        next
    }

    fn next_for_other(&self, peer: &ReportedReplication) -> ReplicationOwnership {
        let mut next = self.ownership.clone();
        if peer.role == Role::Source && peer.epoch >= next.epoch {
            next.epoch = peer.epoch;
            next.handover = None;
        }
        next
    }

    /// Whether this source must yield to one with that epoch.
    fn loses_to(&self, epoch: u64) -> bool {
        epoch > self.ownership.epoch || (epoch == self.ownership.epoch && !self.ownership.origin)
    }

    fn diverged(&self, epoch: u64) -> ReplicationOwnership {
        ReplicationOwnership { epoch, role: Role::Diverged, handover: None, ..*self.ownership }
    }

    fn change_ownership(&mut self, next: &ReplicationOwnership) -> Result<()> {
        self.controller.store(OWNERSHIP, Some(next), Vec::new())?;

        let name = self.replication.name();
        let site = &self.replication.spec.site;
        match (self.ownership.role, next.role) {
            (Role::Source, Role::Diverged) => {
                let text = format!("site \"{site}\" has taken \"{name}\" over; its VMs stop here");
                self.controller.record_event(Level::Error, "replication.diverged", text)
            }
            (Role::Standby, Role::Source) => {
                let text = format!("replication \"{name}\" was taken over from site \"{site}\"");
                self.controller.record_event(Level::Info, "replication.taken-over", text)
            }
            _ => Ok(()),
        }
    }

    fn apply_absence(&mut self, report: &SiteReport) -> Result<()> {
        let id = self.ownership.id;
        let Some(ended) = report.ended.iter().find(|ended| ended.id == id) else {
            let error = report.refusals.get(&id).map(|error| shorten(error));
            let status = ReplicationPeer { error, ..ReplicationPeer::default() };
            return self.controller.store("peer", Some(&status), Vec::new());
        };

        // The other site has taken the VMs over, and deleted the replication before it could say so.
        let is_contested = self.ownership.role == Role::Source && ended.role == Role::Source;
        if is_contested && self.loses_to(ended.epoch) {
            return self.change_ownership(&self.diverged(ended.epoch));
        }

        // VMs with unsent writes stay locked, and a problem, until a person here has decided on them.
        if self.replication.meta.deleting.is_some() || self.ownership.role == Role::Diverged {
            return Ok(());
        }

        let marked = object::mark_deleting(self.replication, self.controller.now);
        self.rewrite(&marked)?;
        let site = &self.replication.spec.site;
        let text = format!("site \"{site}\" has deleted replication \"{}\"", marked.name());
        if is_contested {
            let text = format!("{text} without knowing of its failover; its VMs may run there too");
            return self.controller.record_event(Level::Error, "replication.split", text);
        }
        self.controller.record_event(Level::Warning, "replication.deleting", text)
    }

    fn update_spec(&mut self, peer: &ReportedReplication, sources: &[ReportedVm]) -> Result<()> {
        let state = self.controller.state;
        let own = &self.replication.spec;
        let mut spec = ReplicationSpec {
            keep_hourly: own.keep_hourly,
            keep_daily: own.keep_daily,
            ..spec_from(state, own.site.clone(), peer)
        };

        // A rename stays at its site, so a standby may have another name than its source. The other
        // site must not name a VM of this one, which a failover would then send there.
        if !peer.named_vms.is_empty() && version::is_active(state, REPLICATION_SELECTION) {
            for member in replication::vms_of(state, self.replication) {
                let source = sources.iter().find(|source| source.id == member.section.vm_id);
                if source.is_some_and(|source| peer.named_vms.contains(&source.name)) {
                    spec.vms.push(Name::new(member.vm.name())?);
                }
            }
        }

        if spec == self.replication.spec {
            return Ok(());
        }
        replication::check_spec(&spec)?;
        self.rewrite(&Object { spec, ..self.replication.clone() })
    }

    fn rewrite(&mut self, new: &Object<Replication>) -> Result<()> {
        let scope = Some(self.controller.scope());
        rewrite(&mut self.controller.txn, self.controller.state, scope, self.replication, new, None)
    }

    /// Changes the first VM that differs from its source. Returns why the ones before it cannot.
    fn update_vms(&mut self, sources: &[ReportedVm]) -> Result<BTreeMap<String, String>> {
        let state = self.controller.state;
        let replication = self.replication;
        let members = replication::vms_of(state, replication);
        let mappings = Mappings::read(state, replication)?;

        for member in &members {
            let is_copy = matches!(
                member.section.role,
                ReplicatedVmRole::Standby | ReplicatedVmRole::Diverged
            );
            let is_orphaned = sources.iter().all(|source| source.id != member.section.vm_id);
            if is_copy && is_orphaned != member.section.orphaned {
                let section = VmReplication { orphaned: is_orphaned, ..member.section.clone() };
                let txn = &mut self.controller.txn;
                put_vm_section(txn, state, replication, member.vm.name(), &section)?;
            }
        }

        let mut errors = BTreeMap::new();
        for source in sources {
            if self.ownership.role != Role::Standby || !self.controller.txn.is_empty() {
                break;
            }

            let controller = &mut self.controller;
            let result = match members.iter().find(|member| member.section.vm_id == source.id) {
                None => replication::check_vms_decodable(state, replication)
                    .and_then(|()| standby::create(controller, replication, source, &mappings)),
                Some(member) if member.vm.meta.deleting.is_some() => Ok(()),
                Some(member) if member.section.role != ReplicatedVmRole::Standby => Ok(()),
                Some(member) => standby::update(controller, replication, member, source, &mappings),
            };
            if let Err(error) = result {
                errors.insert(source.name.to_string(), error.message);
            }
        }
        Ok(errors)
    }
}
