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
use novacron_store::{ReadExt, Snapshot, object};

use super::reconciler::job_nodes;
use super::select::{Folders, Selected, select};
use super::{check_no_unreadable_copy, find_copy};
use crate::admission::ProjectRef;
use crate::compute::import::preview::Preview;
use crate::compute::import::translate;
use crate::compute::vm;

const INHERITED_TRACKING: &str = "its changed-block tracking may be incomplete; turn on \
                                  verification (CLI: --verify) to compare the disks at the cutover";

/// What the hypervisor has just reported.
#[derive(Debug, Clone, Default)]
pub struct Inspection {
    /// Empty if the plan names no folder.
    pub folders: Folders,
    /// The [wanted](super::wanted_sources) VMs, by ID.
    pub sources: BTreeMap<String, Result<SourceVm>>,
}

/// Lists the problems of a plan and of each of its VMs. Nothing changes.
pub fn check(
    state: &Snapshot,
    plan: &Object<BulkImport>,
    inspection: &Inspection,
    now: Time,
) -> Result<BulkImportCheck> {
    let ignore_capacity = false;
    let (report, _) = evaluate(state, plan, inspection, ignore_capacity, now)?;
    Ok(report)
}

/// Checks whether the VMs that an import plan selects can be imported. `inspection` is what their
/// hypervisor has just reported. A VM is skipped if its cutover, the switch from the source VM to
/// its local copy, has begun. Returns the report, and the status entries that starting the plan
/// would store for the VMs that are new to it.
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
        // A source whose import was given up counts as new once the local VM that was created for
        // it has been deleted.
        let is_current = |entry: &&ImportedVm| {
            let can_begin_again =
                matches!(entry.step, ImportStep::RolledBack | ImportStep::Abandoned)
                    && find_copy(state, &project_ref, entry).is_none()
                    && check_no_unreadable_copy(state, &project_ref, entry).is_ok();
            entry.source_uuid == selected.vm.uuid && !can_begin_again
        };
        let known = plan.status.vms.iter().find(is_current);
        if known.is_some_and(|entry| !awaits_cutover(entry)) {
            continue;
        }

        // Starting the plan again retries a failed VM with the plan's current settings for reading
        // the disks, so such a VM is checked with those settings.
        let known = known.map(|entry| restarted(&plan.spec, entry));
        let source = inspection.sources.get(&selected.vm.id);
        report.vms.push(checker.check_vm(selected, known.as_ref(), source));
    }

    // A VM that is no longer selected stays in the plan, and is reported with a warning.
    let is_deselected = |entry: &&ImportedVm| {
        awaits_cutover(entry)
            && selection.vms.iter().all(|selected| selected.vm.uuid != entry.source_uuid)
    };
    report.vms.extend(plan.status.vms.iter().filter(is_deselected).map(deselected));

    // A VM that begins again under the same name replaces its old entry, so it counts once.
    let is_added = |entry: &&ImportedVm| plan.status.vm(entry.name.as_str()).is_none();
    let total = plan.status.vms.len() + checker.entries.iter().filter(is_added).count();
    if total > VMS_MAX {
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
    /// Checks one source VM, and the local VM that is or will be its copy. `known` is its status
    /// entry, if the plan has one already. `source` is what the hypervisor has just reported about
    /// it, whereas `selected` comes from the stored inventory.
    ///
    /// The capacity that the copy still needs is reserved in the dry run's simulated state, so
    /// later VMs are checked against what is left. A VM that is new to the plan is added to
    /// `self.entries`, unless an error ends its check early.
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
            Some(Err(error)) => {
                checked.errors.push(error.clone());
                return checked;
            }
            // The inventory and the inspection disagree, so one of them is out of date.
            _ => {
                checked.errors.push(Error::conflict("it has just been changed").hint("try again"));
                return checked;
            }
        };

        // This fills in the copy method, and the source's own errors and warnings.
        self.check_source(source, known, &mut checked);

        let error = match known {
            // `check_copy` leaves out the errors that `ignore_capacity` waives, so any error that
            // it returns counts.
            None => self.check_copy(selected, source, &mut checked).err(),
            Some(entry) => {
                // The check also fills in `checked.node`, so it runs even if its result is ignored.
                let space = self.check_remaining_space(entry, source, &mut checked);
                if self.ignore_capacity { None } else { space.err() }
            }
        };
        checked.errors.extend(error);
        checked
    }

    /// Decides how the source is copied, and records what would keep its disks from being read. A
    /// warm copy reads them while the source runs, and a cold copy only after it has been shut
    /// down. For datastores that lock the disks of a running VM, a warm copy can read them from the
    /// export of a snapshot.
    fn check_source(&self, source: &SourceVm, known: Option<&ImportedVm>, checked: &mut CheckedVm) {
        checked.power = source.power;
        checked.used = source.used;

        // A VM that the plan has already keeps its way of copying.
        let spec = &self.plan.spec;
        let cold_reason = if spec.cold { None } else { source.cold_reason() };
        checked.cold = match known {
            Some(entry) => entry.cold,
            None => spec.cold || cold_reason.is_some(),
        };
        let is_warm = !checked.cold;
        let exports_snapshot =
            is_warm && known.map_or(spec.export_snapshot, |entry| entry.export_snapshot);

        // A source with snapshots is not supported. This import's own snapshot is exempt, because
        // the import removes it before it reads the disks.
        let own_snapshot = known.and_then(|entry| entry.vm_uid).map(snapshot_name);
        checked.errors = source.disk_read_errors(is_warm, own_snapshot.as_deref());
        let at_cutover = false;
        checked.errors.extend(source.access_errors(is_warm, exports_snapshot, at_cutover));

        // Only the first pass over the disks exports a snapshot.
        let report = known.and_then(|entry| self.plan.status.report(entry));
        let awaits_first_pass = report.is_none_or(|report| report.last_pass.is_none());
        if exports_snapshot && awaits_first_pass {
            checked.errors.extend(source.check_space_before_export().err());
        }

        checked.warnings = warnings(spec, source, cold_reason);
        // With no errors so far, any that the cutover adds concern the shutdown of the source. They
        // are only warnings, because its owner can shut it down by hand.
        if checked.errors.is_empty() {
            let at_cutover = true;
            for error in source.access_errors(is_warm, exports_snapshot, at_cutover) {
                let warning = format!("{error}; shut the source down by hand before the cutover");
                checked.warnings.push(warning);
            }
        }

        // A warm copy relies on changed-block tracking, which may miss writes unless this import
        // has turned it on itself. `verify` covers that risk by comparing the disks in full.
        let is_trusted = report.is_some_and(|report| report.tracking_trusted);
        let has_inherited_tracking = source.tracks_changes && !is_trusted;
        if has_inherited_tracking && is_warm && !spec.verify {
            checked.warnings.push(INHERITED_TRACKING.to_owned());
        }
    }

    /// For a VM that is in the plan already, reserves pool space in the dry run's simulated state
    /// for the data that has yet to be transferred, and sets `checked.node`. Fails if a pool is too
    /// full, or if the copy (the local VM that receives the data) or one of its volumes cannot be
    /// read. Reserves nothing if the copy has been deleted or has no node.
    fn check_remaining_space(
        &mut self,
        entry: &ImportedVm,
        source: &SourceVm,
        checked: &mut CheckedVm,
    ) -> Result<()> {
        let project = ProjectRef::of(self.state, self.plan)?;
        // `find_copy` skips a VM that cannot be decoded, which would then seem to be deleted.
        check_no_unreadable_copy(self.state, &project, entry)?;

        // Until the copy has been created and placed, use the spec (`draft`) and the node that were
        // planned for it.
        let copy = find_copy(self.state, &project, entry);
        let spec = copy.as_ref().map(|copy| &copy.spec).or(entry.draft.as_deref());
        let Some(spec) = spec else { return Ok(()) };
        let node = copy.as_ref().and_then(vm::node).or(spec.initial_node.as_ref());
        let Some(node) = node else { return Ok(()) };
        checked.node = Some(node.clone());

        // `take_space` reads sizes and pools from a spec, so it gets one in which each disk's size
        // is the part that has not been copied. A disk that is not imported gets no size.
        let report = self.plan.status.report(entry);
        let checkpoints = report.map_or(&[][..], |report| &report.disks);
        let scope = Some(self.project.meta.uid);
        let mut remaining = spec.clone();
        for disk in &mut remaining.disks {
            let imported = entry.disks.iter().find(|imported| imported.name == disk.name);
            let checkpoint = checkpoints.iter().find(|checkpoint| checkpoint.name == disk.name);
            let copied = checkpoint.map_or(0, |checkpoint| checkpoint.copied.0);
            disk.size = imported.map(|imported| Bytes(imported.size.0.saturating_sub(copied)));

            if let Some(volume) = &disk.volume {
                match object::get::<Volume>(self.state, scope, volume.as_str())? {
                    Some(volume) => disk.pool = Some(volume.spec.pool),
                    // Nothing is copied to a volume that has been deleted.
                    None => disk.size = None,
                }
            }
        }

        let shortage = self.take_space(source, &remaining, node);
        shortage.map_or(Ok(()), Err)
    }

    /// Dry-runs the creation of the local VM that the source is copied to, and adds its status
    /// entry to `self.entries`. A problem that prevents further checks is returned, and the others
    /// are added to `checked`. Either kind keeps the plan from starting.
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

        let request = import_request(spec, selected, source);
        let mut translated = translate(self.state, self.project, &request)?;
        checked.name = Some(translated.name.clone());
        checked.changes = std::mem::take(&mut translated.changes);
        checked.errors.extend(self.unmapped_networks(&translated));
        let disks = map_disks(spec, source, &mut translated)?;
        let ImportPlan { name, spec: mut draft, .. } = translated;

        // Entries are stored under their copies' names, so this one would replace the other VM's.
        let other = self.plan.status.vm(name.as_str());
        if other.is_some_and(|other| other.source_uuid != source.uuid) {
            return Err(Error::conflict(format!("the plan has another VM named \"{name}\""))
                .hint("give this one another name"));
        }

        // The copy's node capacity and pool space are reserved in the dry run's simulated state, so
        // that later VMs are checked against what is left.
        let node = self.place(&name, &draft)?;
        checked.errors.extend(self.take_space(source, &draft, &node));
        if spec.convert {
            checked.errors.extend(self.check_conversion(&draft, &node).err());
        }
        checked.node = Some(node.clone());

        // The checks hold only for this node, so the scheduler must not choose another.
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

    /// An error for each source network that has neither a mapping nor a network of its name. A
    /// copy on the wrong network is noticed only after its source is off, so nothing is guessed.
    fn unmapped_networks(&self, translated: &ImportPlan) -> Vec<Error> {
        let mappings = &self.plan.spec.networks;
        let scope = Some(self.project.meta.uid);

        let mut errors = Vec::new();
        for network in &translated.source_networks {
            let is_mapped = mappings
                .iter()
                .any(|mapping| mapping.from.as_ref().is_none_or(|from| from == network));
            let namesake = novacron_import::valid_name(network).and_then(|name| {
                object::get::<Network>(self.state, scope, &name).skip_undecodable()
            });
            if !is_mapped && namesake.is_none() {
                let message = format!("its network \"{}\" is not mapped", excerpt(network));
                errors.push(
                    Error::conflict(message)
                        .hint("map it to a network in the plan (CLI: --network 'SOURCE=NETWORK')"),
                );
            }
        }
        errors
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

    /// Places a VM with this spec in `self.preview`, the dry run's simulated state, and returns its
    /// node. That is the scheduler's choice if the node can run import jobs, and otherwise the
    /// first such node that fits. Workers (nodes without a replica of the store) cannot run them,
    /// because they cannot decrypt the hypervisor's password.
    fn place_as(&mut self, name: &Name, spec: &VmSpec) -> Result<Name> {
        let nodes = job_nodes(self.state);
        let wanted = self.plan.spec.node.clone();
        if let Some(node) = &wanted
            && !nodes.contains(node)
        {
            return Err(Error::conflict(format!("node \"{node}\" cannot receive copies"))
                .hint("choose a ready node that is not a worker"));
        }

        // The attempt is made on a clone, so that a placement on a worker can be discarded.
        let mut attempt = self.preview.clone();
        let best = attempt.add(name, VmSpec { initial_node: wanted, ..spec.clone() })?;
        if nodes.contains(&best) {
            self.preview = attempt;
            return Ok(best);
        }

        // A failed `add` places nothing, so these attempts need no clone.
        for node in nodes {
            let spec = VmSpec { initial_node: Some(node), ..spec.clone() };
            if let Ok(node) = self.preview.add(name, spec) {
                return Ok(node);
            }
        }
        Err(Error::new(Code::Exhausted, "it fits only on workers, which cannot receive copies"))
    }

    /// Counts the source's used space against the copy's pools, divided among its disks by their
    /// sizes. Returns the error of the first pool with too little space.
    fn take_space(&mut self, source: &SourceVm, draft: &VmSpec, node: &Name) -> Option<Error> {
        let total: u128 = source.disks.iter().map(|disk| u128::from(disk.size.0)).sum();

        // All disks are counted even after an error, because later VMs share the pools.
        let mut first_error = None;
        for disk in draft.disks.iter().filter(|disk| disk.size.is_some_and(|size| size.0 > 0)) {
            let size = u128::from(disk.size.unwrap_or_default().0);
            let share = (size * u128::from(source.used.0)).checked_div(total).unwrap_or(0);
            let share = Bytes(u64::try_from(share).unwrap_or(u64::MAX));
            let taken = self.preview.take_space(disk.pool.as_ref()?, node, share);
            first_error = first_error.or(taken.err());
        }

        if self.ignore_capacity {
            return None;
        }
        let hint = "free some space, or ignore the capacity at the start (CLI: --ignore-capacity) \
                    if the disks are mostly zeros";
        first_error.map(|error| error.hint(hint))
    }

    /// Checks that virt-v2v is installed on the node, and can open the copy's volumes.
    fn check_conversion(&self, draft: &VmSpec, node: &Name) -> Result<()> {
        let report = object::expect::<Node>(self.state, None, node.as_str())?.status.report;
        let mut drivers = report.iter().flat_map(|report| &report.hypervisors);
        if drivers.any(|driver| !driver.has(VIRT_V2V)) {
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
    let mut warnings = Vec::new();
    if let Some(reason) = cold_reason {
        warnings.push(format!("it is copied while it is off, because {reason}"));
    }

    if source.power == PowerState::Running && !source.can_shut_down {
        let warning = if spec.force_shutdown {
            "VMware Tools are not running, so the cutover cuts its power"
        } else {
            "VMware Tools are not running, so it must be shut down by hand before the cutover"
        };
        warnings.push(warning.to_owned());
    }
    if source.power == PowerState::Stopped {
        warnings.push("it is powered off, but the cutover starts its copy".to_owned());
    }

    warnings.extend_from_slice(&source.access.warnings);
    warnings
}

fn import_request(spec: &BulkImportSpec, selected: &Selected, source: &SourceVm) -> ImportRequest {
    // The translation refuses a mapping that none of the VM's NICs uses.
    let is_used = |from: &String| selected.vm.nics.iter().any(|nic| nic.network == *from);
    let networks = spec.networks.iter().filter(|mapping| mapping.from.as_ref().is_none_or(is_used));

    ImportRequest {
        definition: source.definition.clone(),
        name: selected.name.clone(),
        networks: networks.cloned().collect(),
        // A conversion adds the virtio drivers to the guest.
        disk_bus: spec.disk_bus.or(spec.convert.then_some(DiskBus::Virtio)),
        nic_model: spec.nic_model.or(spec.convert.then_some(NicModel::Virtio)),
        ..ImportRequest::default()
    }
}

/// Sets the size and the pool of each disk in `translated`, the planned local VM. Returns which
/// disk of the source each is copied from. Fails if a source disk has no counterpart there.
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
        let pool = match mapping.map(|mapping| &mapping.to).or(spec.pool.as_ref()) {
            Some(pool) => pool.clone(),
            None => Name::new(pool::DEFAULT)?,
        };

        // `translate` builds `disks` and `spec.disks` in the same order.
        let disk = &mut translated.spec.disks[position];
        disk.pool = Some(pool);
        disk.size = Some(original.size.max(crate::storage::volume::SIZE_MIN));
        let key = original.key.clone();
        disks.push(ImportedDisk { name: disk.name.clone(), key, size: original.size });
    }
    Ok(disks)
}

/// The plan's status entry for a source VM for which nothing has been done yet. `name` is that of
/// its copy. The caller fills in the order, the copy method, the draft and the disks.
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
