//! Admission of scaling groups.

use novacron_model::autoscaling::group::{MemberSpread, ScalingGroupSpec, ScalingGroupStatus};
use novacron_model::autoscaling::template::TemplateRef;
use novacron_model::compute::group::{GroupPolicy, GroupSpec, GroupTopology};
use novacron_model::request::{DeletePreview, Draft, DraftMeta};
use novacron_model::task::Action;
use novacron_model::text::count;
use novacron_model::{Error, Group, Meta, Object, Result, ScalingGroup, Template, Vm, key};
use novacron_store::{ReadExt, Snapshot, Txn, object};

use super::{FLEET, TEMPLATE_INDEX, balancer, check, template};
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, check_not_deleting,
    require_unchanged_record,
};
use crate::index::{self, Row, row};
use crate::storage::storage_placement;
use crate::{reference, task};

/// Leaves space for the suffixes in the names of members and their volumes.
const NAME_BYTES_MAX: usize = 28;

impl Resource for ScalingGroup {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        if meta.name.len() > NAME_BYTES_MAX {
            let message = format!("a scaling group's name has at most {NAME_BYTES_MAX} characters");
            return Err(Error::invalid("meta.name", message));
        }

        let rows = resolve(request, &mut txn, &draft.spec)?;
        add_placement_group(request, &mut txn, &meta.name, draft.spec.spread)?;

        let status = ScalingGroupStatus::default();
        request.put_new(&mut txn, &Object::<Self> { meta, spec: draft.spec, status }, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check_not_deleting(old)?;
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        let rows = resolve(request, &mut txn, &new.spec)?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.meta.deleting.is_some() {
            return task::find_or_start(request, old, Action::Delete);
        }

        let mut txn = Txn::new();
        let task = storage_placement::start_deletion(request, &mut txn, old)?;
        Ok(Admitted::task(txn, task))
    }

    /// Members are deleted, except protected ones, which become ordinary VMs.
    fn preview_delete(state: &Snapshot, group: &Object<Self>) -> DeletePreview {
        let mut preview = DeletePreview::default();
        let Ok(project) = ProjectRef::of(state, group) else { return preview };
        for member in &group.status.fleet.members {
            if let Some(vm) =
                object::get::<Vm>(state, Some(project.uid), member.name.as_str()).for_display()
            {
                let list = if vm.spec.protected { &mut preview.stays } else { &mut preview.goes };
                list.push(vm.reference());
            }
        }
        preview
    }
}

/// Forgets the failures of members, so that new ones are created at once.
pub fn retry(request: &mut Request<'_>, group: &Object<ScalingGroup>) -> Result<Admitted> {
    check_not_deleting(group)?;

    let mut txn = Txn::new();
    let mut fleet = group.status.fleet.clone();
    if fleet.failure.take().is_none() {
        return Ok(Admitted::done(txn));
    }

    let group_key = key::object::<ScalingGroup>(Some(request.project_ref()?.uid), group.name());
    let section = key::section(&group_key, FLEET);
    require_unchanged_record(&mut txn, request.state, &section);
    // The planner's index rows stay, because they keep the members' templates from being deleted.
    let rows = request.state.get(&section).map(|record| record.index.to_vec());
    let rows = rows.unwrap_or_default();
    object::put_section(&mut txn, request.state, &group_key, FLEET, &fleet, rows)?;

    let text = format!("scaling group \"{}\" retries its template", group.name());
    request.record_event(&mut txn, "scaling-group.retried", &group.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// The name of the placement group that spreads a group's members.
pub(super) fn spread_name(group: &str) -> String {
    format!("{group}-spread")
}

/// The start of every member's name; a number follows. Part of the uid keeps the names, and with
/// them the metrics, apart from those of other VMs.
pub(super) fn member_prefix(group: &Meta) -> String {
    let [.., high, low] = *group.uid.as_bytes();
    format!("{}-{high:02x}{low:02x}-", group.name)
}

/// Validates the spec and its references, and returns its index rows. Makes `txn` require that the
/// template is unchanged, so that the selected version still exists at the commit.
fn resolve(request: &Request<'_>, txn: &mut Txn, spec: &ScalingGroupSpec) -> Result<Vec<Row>> {
    check::group(spec)?;

    let state = request.state;
    let project = request.project_ref()?.uid;
    let name = spec.template.as_str();
    let found: Object<Template> =
        reference::find(state, txn, Some(project), name, "spec.template")?;
    // A template's generation is the number of its latest version.
    let version = spec.template_version.unwrap_or(found.meta.generation);
    let wanted = TemplateRef { name: spec.template.clone(), version };
    let member = template::definition(state, project, &wanted)?.vm;

    // Vertical scaling never goes below the template's size, so no maximum may be smaller.
    if let Some(bounds) = &spec.policy.vertical {
        let exceeds_cpus = bounds.max_cpus.is_some_and(|max| max < member.cpus);
        let exceeds_memory = bounds.max_memory.is_some_and(|max| max < member.memory);
        if exceeds_cpus || exceeds_memory {
            let cpus = count(member.cpus, "CPU");
            let message =
                format!("a bound is below the size of {wanted}: {cpus}, {}", member.memory);
            return Err(Error::invalid("spec.policy.vertical", message));
        }
    }

    // The rows block the template's deletion, and wake the group when the template or the load
    // balancer changes.
    let template_key = key::object::<Template>(Some(project), name);
    let mut rows = vec![row(TEMPLATE_INDEX, &template_key), row(index::WAITS_ON, &template_key)];
    if let Some(found) = balancer::find(state, project, spec)? {
        rows.push(row(index::WAITS_ON, &found.key));
    }

    // A concurrent update of the template must not prune the pinned version.
    rows.extend(spec.template_version.map(|pinned| template::pin_row(&found, pinned)));
    Ok(rows)
}

/// Creates the anti-affinity group that spreads the members, unless it exists.
fn add_placement_group(
    request: &mut Request<'_>,
    txn: &mut Txn,
    group: &str,
    spread: MemberSpread,
) -> Result<()> {
    let over = match spread {
        MemberSpread::Node => GroupTopology::Node,
        MemberSpread::Zone => GroupTopology::Zone,
        MemberSpread::None => return Ok(()),
    };

    let name = spread_name(group);
    // It outlives an earlier group of this name that left protected members.
    if request.state.get(&key::object::<Group>(request.scope::<Group>(), &name)).is_some() {
        return Ok(());
    }

    let labels = [(novacron_model::autoscaling::group::LABEL.to_owned(), group.to_owned())].into();
    let meta = DraftMeta { name, labels, ..DraftMeta::default() };
    let spec = GroupSpec { policy: GroupPolicy::AntiAffinity, over, preferred: true };
    txn.merge(Group::create(request, Draft { meta, spec })?.txn);
    Ok(())
}
