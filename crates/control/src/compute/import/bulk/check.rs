//! Finds everything that would make the import of a plan's VMs fail, before a byte is copied.

use std::collections::BTreeMap;

use novacron_model::compute::bulk_import::check::{BulkImportCheck, CheckedVm};
use novacron_model::compute::bulk_import::job::snapshot_name;
use novacron_model::compute::bulk_import::status::{
    ImportState, ImportStep, ImportedDisk, ImportedVm,
};
use novacron_model::compute::bulk_import::{BulkImportSpec, VMS_MAX};
use novacron_model::compute::hypervisor::inventory::PowerState;
use novacron_model::compute::hypervisor::source::{ImportSource, SourceVm};
use novacron_model::compute::import::{ImportPlan, ImportRequest};
use novacron_model::compute::vm::platform::VIRT_V2V;
use novacron_model::compute::vm::{DiskBus, NicModel, Run, VmSpec};
use novacron_model::storage::pool;
use novacron_model::text::excerpt;
use novacron_model::{
    BulkImport, Bytes, Code, Error, Name, Network, Node, Object, Pool, Project, Result, Time, Vm,
    Volume,
};
use novacron_store::{Snapshot, object};

use super::find_copy;
use super::reconciler::job_nodes;
use super::select::{Folders, Selected, select};
use crate::admission::ProjectRef;
use crate::compute::import::preview::Preview;
use crate::compute::import::translate;
use crate::compute::vm;

const INHERITED_TRACKING: &str = "its changed-block tracking may be incomplete; use --verify to compare the disks at the cutover";

/// What the hypervisor has just reported.
#[derive(Debug, Clone, Default)]
pub struct Inspection {
    /// Empty if the plan names no folder.
    pub folders: Folders,
    /// The [wanted](super::wanted_sources) VMs, by ID.
    pub sources: BTreeMap<String, Result<SourceVm>>,
}

pub fn check(
    state: &Snapshot,
    plan: &Object<BulkImport>,
    inspection: &Inspection,
    now: Time,
) -> Result<BulkImportCheck> {
    Ok(evaluate(state, plan, inspection, false, now)?.0)
}

/// Also returns the sections of the VMs that are new to the plan.
pub(super) fn evaluate(
    state: &Snapshot,
    plan: &Object<BulkImport>,
    inspection: &Inspection,
    ignore_capacity: bool,
    now: Time,
) -> Result<(BulkImportCheck, Vec<ImportedVm>)> {
    let project_ref = ProjectRef::of(state, plan)?;
    let project = object::expect::<Project>(state, None, project_ref.name.as_str())?;
    let selection = select(state, &plan.spec, &inspection.folders);
    let mut report = BulkImportCheck { errors: selection.errors, vms: Vec::new() };
    let mut checker = Checker {
        state,
        plan,
        project: &project,
        preview: Preview::new(state, &project, now),
        copies: copies_by_source(state),
        ignore_capacity,
        now,
        entries: Vec::new(),
    };
    for selected in &selection.vms {
        let is_current = |entry: &&ImportedVm| {
            let can_begin_again =
                matches!(entry.step, ImportStep::RolledBack | ImportStep::Abandoned)
                    && find_copy(state, &project_ref, entry).is_none();
            entry.source_uuid == selected.vm.uuid && !can_begin_again
        };
        let known = plan.status.vms.iter().find(is_current);
        if known.is_some_and(|entry| !awaits_cutover(entry)) {
            continue;
        }
        let known = known.map(|entry| restarted(&plan.spec, entry));
        let source = inspection.sources.get(&selected.vm.id);
        report.vms.push(checker.check_vm(selected, known.as_ref(), source));
    }
    let is_deselected = |entry: &&ImportedVm| {
        awaits_cutover(entry)
            && selection.vms.iter().all(|selected| selected.vm.uuid != entry.source_uuid)
    };
    report.vms.extend(plan.status.vms.iter().filter(is_deselected).map(deselected));
    let is_added = |entry: &&ImportedVm| plan.status.vm(entry.name.as_str()).is_none();
    if plan.status.vms.len() + checker.entries.iter().filter(is_added).count() > VMS_MAX {
        report.errors.push(Error::conflict(format!("the plan would have over {VMS_MAX} VMs")));
    }
    Ok((report, checker.entries))
}

fn deselected(entry: &ImportedVm) -> CheckedVm {
    let warning = "it is no longer selected, but stays in the plan until its copy is deleted";
    CheckedVm {
        source_name: entry.source_name.clone(),
        source_id: entry.source_id.clone(),
        name: Some(entry.name.clone()),
        order: entry.order,
        cold: entry.cold,
        used: entry.used,
        warnings: vec![warning.to_owned()],
        ..CheckedVm::default()
    }
}

/// Whether the plan can still copy to the VM.
pub(super) fn awaits_cutover(entry: &ImportedVm) -> bool {
    !entry.may_have_run
        && entry.step != ImportStep::Abandoned
        && !matches!(entry.state, ImportState::CuttingOver | ImportState::RollingBack)
}

/// The VM as another `start` leaves it: one that has failed takes the plan's way of copying.
pub(super) fn restarted(spec: &BulkImportSpec, entry: &ImportedVm) -> ImportedVm {
    let mut entry = entry.clone();
    if entry.state == ImportState::Failed {
        entry.cold |= spec.cold;
        entry.export_snapshot = spec.export_snapshot && !entry.cold;
    }
    entry
}

/// Describes an imported VM of any project, by its source's UUID.
fn copies_by_source(state: &Snapshot) -> BTreeMap<String, String> {
    let describe = |vm: Object<Vm>| {
        let project = vm.meta.project.as_ref()?;
        let text = format!("VM \"{}\" in project \"{project}\"", vm.name());
        Some((vm.spec.import_source?.uuid, text))
    };
    object::list::<Vm>(state, None).into_iter().filter_map(describe).collect()
}

struct Checker<'a> {
    state: &'a Snapshot,
    plan: &'a Object<BulkImport>,
    project: &'a Object<Project>,
    preview: Preview<'a>,
    copies: BTreeMap<String, String>,
    ignore_capacity: bool,
    now: Time,
    entries: Vec<ImportedVm>,
}

impl Checker<'_> {
    fn check_vm(
        &mut self,
        selected: &Selected,
        known: Option<&ImportedVm>,
        source: Option<&Result<SourceVm>>,
    ) -> CheckedVm {
        let mut checked = CheckedVm {
            source_name: selected.vm.name.clone(),
            source_id: selected.vm.id.clone(),
            power: selected.vm.power,
            name: known.map(|entry| entry.name.clone()),
            order: known.map_or(selected.order, |entry| entry.order),
            ..CheckedVm::default()
        };
        let source = match source {
            Some(Ok(source)) if source.uuid == selected.vm.uuid => source,
            other => {
                let changed = || Error::conflict("it has just been changed").hint("try again");
                let error = other.and_then(|result| result.as_ref().err().cloned());
                checked.errors.push(error.unwrap_or_else(changed));
                return checked;
            }
        };
        (checked.power, checked.used) = (source.power, source.used);
        let spec = &self.plan.spec;
        let cold_reason = source.cold_reason().filter(|_| !spec.cold);
        checked.cold = known.map_or(spec.cold || cold_reason.is_some(), |entry| entry.cold);
        let own_snapshot = known.and_then(|entry| entry.vm_uid).map(snapshot_name);
        checked.errors = source.obstacles(!checked.cold, own_snapshot.as_deref());
        let exports =
            !checked.cold && known.map_or(spec.export_snapshot, |entry| entry.export_snapshot);
        checked.errors.extend(source.access_errors(!checked.cold, exports, false));
        let report = known.and_then(|entry| self.plan.status.report(entry));
        if exports && report.is_none_or(|report| report.last_pass.is_none()) {
            checked.errors.extend(source.check_space_before_export().err());
        }

        checked.warnings = warnings(spec, source, cold_reason);
        if checked.errors.is_empty() {
            let at_cutover = source.access_errors(!checked.cold, exports, true).into_iter();
            checked.warnings.extend(
                at_cutover.map(|error| {
                    format!("{error}; shut the source down by hand before the cutover")
                }),
            );
        }
        let is_trusted = report.is_some_and(|report| report.tracking_trusted);
        if !is_trusted && source.tracks_changes && !checked.cold && !spec.verify {
            checked.warnings.push(INHERITED_TRACKING.to_owned());
        }

        let error = match known {
            None => self.check_copy(selected, source, &mut checked).err(),
            Some(entry) => self.check_remaining_space(entry, source, &mut checked),
        };
        checked.errors.extend(error);
        checked
    }

    /// Counts what is still to be copied of a VM that the plan has already.
    fn check_remaining_space(
        &mut self,
        entry: &ImportedVm,
        source: &SourceVm,
        checked: &mut CheckedVm,
    ) -> Option<Error> {
        let copy = find_copy(self.state, &ProjectRef::of(self.state, self.plan).ok()?, entry);
        let spec = copy.as_ref().map(|copy| &copy.spec).or(entry.draft.as_deref())?;
        let node = copy.as_ref().and_then(vm::node).or(spec.initial_node.as_ref())?;
        checked.node = Some(node.clone());
        let report = self.plan.status.report(entry);
        let checkpoints = report.map_or(&[][..], |report| &report.disks);
        let scope = Some(self.project.meta.uid);
        let mut remaining = spec.clone();
        for disk in &mut remaining.disks {
            let size = entry.disks.iter().find(|imported| imported.name == disk.name);
            let done = checkpoints.iter().find(|checkpoint| checkpoint.name == disk.name);
            let done = done.map_or(0, |checkpoint| checkpoint.copied.0);
            disk.size = size.map(|imported| Bytes(imported.size.0.saturating_sub(done)));
            if let Some(volume) = &disk.volume {
                let volume = object::get::<Volume>(self.state, scope, volume.as_str()).ok()??;
                disk.pool = Some(volume.spec.pool);
            }
        }
        self.take_space(source, &remaining, node)
    }

    /// Tries to create the copy, and prepares its section.
    fn check_copy(
        &mut self,
        selected: &Selected,
        source: &SourceVm,
        checked: &mut CheckedVm,
    ) -> Result<()> {
        let spec = &self.plan.spec;
        if let Some(copy) = self.copies.get(&source.uuid) {
            return Err(Error::conflict(format!("it has been imported already, as {copy}"))
                .hint("delete that VM first"));
        }
        let mut translated = translate(self.state, self.project, &request(spec, selected, source))?;
        checked.name = Some(translated.name.clone());
        checked.changes = std::mem::take(&mut translated.changes);
        checked.errors.extend(self.unmapped_networks(&translated));
        let disks = map_disks(spec, source, &mut translated)?;
        let ImportPlan { name, spec: mut draft, .. } = translated;
        let other = self.plan.status.vm(name.as_str());
        if other.is_some_and(|other| other.source_uuid != source.uuid) {
            return Err(Error::conflict(format!("the plan has another VM named \"{name}\""))
                .hint("give this one another name"));
        }
        let node = self.place(&name, &draft)?;
        checked.errors.extend(self.take_space(source, &draft, &node));
        if spec.convert {
            checked.errors.extend(self.check_conversion(&draft, &node).err());
        }
        checked.node = Some(node.clone());
        draft.initial_node = Some(node);
        draft.import_source = Some(ImportSource {
            hypervisor: spec.hypervisor.clone(),
            id: source.id.clone(),
            uuid: source.uuid.clone(),
        });
        let entry = ImportedVm {
            order: selected.order,
            cold: checked.cold,
            export_snapshot: spec.export_snapshot && !checked.cold,
            convert: spec.convert,
            draft: Some(Box::new(draft)),
            disks,
            ..new_entry(name, source, self.now)
        };
        self.entries.push(entry);
        Ok(())
    }

    /// A copy on the wrong network is found only after its source is off, so nothing is guessed.
    fn unmapped_networks(&self, translated: &ImportPlan) -> Vec<Error> {
        let mappings = &self.plan.spec.networks;
        let scope = Some(self.project.meta.uid);
        let is_mapped = |network: &&String| {
            let namesake = novacron_import::valid_name(network)
                .and_then(|name| object::get::<Network>(self.state, scope, &name).ok()?);
            namesake.is_some()
                || mappings
                    .iter()
                    .any(|mapping| mapping.from.as_ref().is_none_or(|from| from == *network))
        };
        let unmapped = translated.source_networks.iter().filter(|network| !is_mapped(network));
        let error = |network: &String| {
            Error::conflict(format!("its network \"{}\" is not mapped", excerpt(network)))
                .hint("map it with --network 'SOURCE=NETWORK'")
        };
        unmapped.map(error).collect()
    }

    /// Places the copy as if it were running, or else as a stopped VM if capacity is ignored.
    fn place(&mut self, name: &Name, draft: &VmSpec) -> Result<Name> {
        match self.place_as(name, &VmSpec { run: Run::Running, ..draft.clone() }) {
            Err(error) if error.code == Code::Exhausted && self.ignore_capacity => {
                self.place_as(name, draft)
            }
            placed => placed,
        }
    }

    /// Takes the scheduler's choice if that node can copy, and otherwise the first that fits.
    fn place_as(&mut self, name: &Name, spec: &VmSpec) -> Result<Name> {
        let nodes = job_nodes(self.state);
        let wanted = self.plan.spec.node.clone();
        if let Some(node) = wanted.as_ref().filter(|node| !nodes.contains(node)) {
            return Err(Error::conflict(format!("node \"{node}\" cannot receive copies"))
                .hint("choose a ready node that is not a worker"));
        }
        let mut attempt = self.preview.clone();
        let best = attempt.add(name, VmSpec { initial_node: wanted, ..spec.clone() })?;
        if nodes.contains(&best) {
            self.preview = attempt;
            return Ok(best);
        }
        let mut add_on = |node: Name| {
            self.preview.add(name, VmSpec { initial_node: Some(node), ..spec.clone() }).ok()
        };
        nodes.into_iter().find_map(&mut add_on).ok_or_else(|| {
            Error::new(Code::Exhausted, "it fits only on workers, which cannot receive copies")
        })
    }

    /// Divides the source's used space among its disks by their sizes.
    fn take_space(&mut self, source: &SourceVm, draft: &VmSpec, node: &Name) -> Option<Error> {
        let total: u128 = source.disks.iter().map(|disk| u128::from(disk.size.0)).sum();
        let mut first_error = None;
        for disk in draft.disks.iter().filter(|disk| disk.size.is_some_and(|size| size.0 > 0)) {
            let size = u128::from(disk.size.unwrap_or_default().0);
            let share = (size * u128::from(source.used.0)).checked_div(total).unwrap_or(0);
            let share = Bytes(u64::try_from(share).unwrap_or(u64::MAX));
            let taken = self.preview.take_space(disk.pool.as_ref()?, node, share);
            first_error = first_error.or(taken.err());
        }
        let hint = "free some space, or start with --ignore-capacity if the disks are mostly zeros";
        first_error.filter(|_| !self.ignore_capacity).map(|error| error.hint(hint))
    }

    fn check_conversion(&self, draft: &VmSpec, node: &Name) -> Result<()> {
        let report = object::expect::<Node>(self.state, None, node.as_str())?.status.report;
        if report.iter().flat_map(|report| &report.hypervisors).any(|driver| !driver.has(VIRT_V2V))
        {
            return Err(Error::unsupported(format!("node \"{node}\" has no virt-v2v"))
                .hint("install the packages virt-v2v and nbdkit there, and restart NovaCron"));
        }
        for name in draft.disks.iter().filter_map(|disk| disk.pool.as_ref()) {
            let pool = object::expect::<Pool>(self.state, None, name.as_str())?.spec;
            if pool.encrypt_volumes || self.project.spec.encrypt_volumes {
                return Err(Error::unsupported("virt-v2v cannot convert encrypted volumes").hint(
                    "turn off `encrypt_volumes` of the pool and the project for the import",
                ));
            }
            if pool.rbd.is_some() {
                let message = format!("virt-v2v cannot convert disks in the RBD pool \"{name}\"");
                return Err(Error::unsupported(message)
                    .hint("import into another pool, and move the volumes afterwards"));
            }
        }
        Ok(())
    }
}

fn warnings(spec: &BulkImportSpec, source: &SourceVm, cold_reason: Option<String>) -> Vec<String> {
    let is_running = source.power == PowerState::Running;
    let without_tools = if spec.force_shutdown {
        "VMware Tools are not running, so the cutover cuts its power"
    } else {
        "VMware Tools are not running, so it must be shut down by hand before the cutover"
    };
    let warnings = [
        cold_reason.map(|reason| format!("it is copied while it is off, because {reason}")),
        (is_running && !source.can_shut_down).then(|| without_tools.to_owned()),
        (source.power == PowerState::Stopped)
            .then(|| "it is powered off, but the cutover starts its copy".to_owned()),
    ];
    warnings.into_iter().flatten().chain(source.access.warnings.iter().cloned()).collect()
}

fn request(spec: &BulkImportSpec, selected: &Selected, source: &SourceVm) -> ImportRequest {
    let is_used = |from: &String| selected.vm.nics.iter().any(|nic| nic.network == *from);
    let networks = spec.networks.iter().filter(|mapping| mapping.from.as_ref().is_none_or(is_used));
    ImportRequest {
        definition: source.definition.clone(),
        name: selected.name.clone(),
        networks: networks.cloned().collect(),
        disk_bus: spec.disk_bus.or(spec.convert.then_some(DiskBus::Virtio)),
        nic_model: spec.nic_model.or(spec.convert.then_some(NicModel::Virtio)),
        ..ImportRequest::default()
    }
}

/// Gives each disk of the copy its size and its pool.
fn map_disks(
    spec: &BulkImportSpec,
    source: &SourceVm,
    translated: &mut ImportPlan,
) -> Result<Vec<ImportedDisk>> {
    let mut disks = Vec::new();
    for original in &source.disks {
        let position =
            translated.disks.iter().position(|disk| disk.source.as_ref() == Some(&original.path));
        let position = position.ok_or_else(|| {
            Error::unsupported(format!("disk \"{}\" cannot be imported", excerpt(&original.path)))
        })?;
        let mapping = spec.pools.iter().find(|mapping| mapping.from == original.datastore);
        let pool = mapping.map(|mapping| &mapping.to).or(spec.pool.as_ref());
        let disk = &mut translated.spec.disks[position];
        disk.pool = Some(pool.cloned().map_or_else(|| Name::new(pool::DEFAULT), Ok)?);
        disk.size = Some(original.size.max(crate::storage::volume::SIZE_MIN));
        let key = original.key.clone();
        disks.push(ImportedDisk { name: disk.name.clone(), key, size: original.size });
    }
    Ok(disks)
}

fn new_entry(name: Name, source: &SourceVm, now: Time) -> ImportedVm {
    ImportedVm {
        name,
        source_name: excerpt(&source.name),
        source_id: source.id.clone(),
        source_uuid: source.uuid.clone(),
        order: 0,
        cold: false,
        export_snapshot: false,
        convert: false,
        state: ImportState::Pending,
        step: ImportStep::Create,
        step_started_at: now,
        error: None,
        wait_reason: None,
        vm_uid: None,
        draft: None,
        disks: Vec::new(),
        used: source.used,
        settings_digest: source.settings_digest.clone(),
        requests: Vec::new(),
        finished: Vec::new(),
        job: None,
        job_count: 0,
        synced_at: None,
        expected_downtime_ms: None,
        source_stopped_at: None,
        downtime_ms: None,
        may_have_run: false,
        start_failed: false,
        state_restored: false,
        last_test: None,
    }
}
