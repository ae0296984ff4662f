//! Admission of templates, and their versions.
//!
//! A version's number is the generation that wrote it. Each version has three sections: `versions/N`
//! with a summary, `definitions/N` with the whole spec, and `targets/N` with the UIDs behind its
//! names. The API returns only the first.

mod launch;
mod shared;
mod source;

use novacron_model::autoscaling::group::LABEL;
use novacron_model::autoscaling::template::{
    TemplateRef, TemplateSpec, TemplateStatus, TemplateVersion,
};
use novacron_model::compute::vm::Run;
use novacron_model::meta::check_labels;
use novacron_model::request::{DeletePreview, Draft, DraftMeta};
use novacron_model::storage::image::ImageState;
use novacron_model::{
    Error, Image, KindId, Network, Object, Result, ScalingGroup, Template, Vm, key,
};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};
use serde_json::{Value, json};
use uuid::Uuid;

use self::source::DiskCopy;
use super::TEMPLATE_INDEX;
use crate::admission::{Admitted, DeleteOptions, ProjectRef, Request, Resource, display_keys};
use crate::compute::vm;
use crate::index::{self, Row, row};
use crate::reference;
use crate::reference::recorded::RecordedTargets;
use crate::storage::{former_base, storage_placement};

pub use launch::launch;

/// How many versions are kept, in addition to those that a group uses.
const VERSIONS_KEPT: u64 = 20;

impl Resource for Template {
    fn fill_draft(request: &Request<'_>, draft: &mut Value) -> Result<()> {
        if !draft["spec"]["from"].is_null() || !draft["spec"]["vm"].is_object() {
            return Ok(());
        }

        let mut member = json!({"meta": {}, "spec": draft["spec"]["vm"].take()});
        Vm::fill_draft(request, &mut member).map_err(within_template)?;
        draft["spec"]["vm"] = member["spec"].take();
        Ok(())
    }

    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let mut template =
            Object::<Self> { meta, spec: draft.spec, status: TemplateStatus::default() };

        vm::hardware_version::fill_new(request.state, &mut template.spec.vm);
        vm::machine_type::resolve(request.state, None, &mut template.spec.vm)
            .map_err(within_template)?;
        vm::unattend::seal(request, None, &mut template.spec.vm).map_err(within_template)?;

        let (rows, task) = add_version(request, &mut txn, &mut template, 1, None)?;
        request.put_new(&mut txn, &template, rows)?;
        Ok(Admitted { txn, task })
    }

    /// Adds a version if the spec has changed. It then prunes old versions, and deletes the images
    /// that were copied from a VM for this template and are no longer used.
    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        // A client may omit the hardware version and machine type, and cannot read back the
        // secrets: the Windows answer file and the container registry's password. Their stored
        // values are filled in first, so that they do not count as a change. New secrets are
        // encrypted.
        vm::hardware_version::keep_omitted(&old.spec.vm, &mut new.spec.vm);
        vm::machine_type::resolve(request.state, Some(&old.spec.vm), &mut new.spec.vm)
            .map_err(within_template)?;
        vm::unattend::seal(request, Some(&old.spec.vm), &mut new.spec.vm)
            .map_err(within_template)?;

        // The stored password is kept only for the same registry, so it is never sent to another.
        new.spec.vm.drop_credentials_of_old_registry(&old.spec.vm);
        let stored = old.spec.vm.password_kept_by(&new.spec.vm).cloned();
        if let Some(password) = new.spec.vm.password_mut() {
            *password = request.secret(PASSWORD, password.take(), stored)?;
        }

        // Labels and annotations can change without a new version. `None` keeps the index rows.
        let mut txn = Txn::new();
        if old.spec == new.spec {
            request.put_changed(&mut txn, old, &new, None)?;
            return Ok(Admitted::done(txn));
        }

        // A version's number is the generation that writes it.
        let version = old.meta.generation + 1;
        let (rows, task) = add_version(request, &mut txn, &mut new, version, Some(&old.spec))?;
        if old.spec == new.spec {
            // `add_version` has normalized the spec, which has undone the change. A fresh
            // transaction discards the version that it has added.
            let mut txn = Txn::new();
            request.put_changed(&mut txn, old, &new, None)?;
            return Ok(Admitted::done(txn));
        }

        let pruned = prune_versions(request, &mut txn, old)?;
        delete_copies(request, &mut txn, old, &new.spec, &pruned)?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted { txn, task })
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let project = request.project_ref()?;
        let template_key = key::object::<Self>(Some(project.uid), old.name());
        let groups = request.state.indexed(TEMPLATE_INDEX, &template_key, "");
        if !groups.is_empty() {
            let message =
                format!("template \"{}\" is used by {}", old.name(), display_keys(&groups));
            return Err(Error::conflict(message)
                .hint("delete them, or wait until they have rolled out another template"));
        }

        // A group may begin to use the template before this commits.
        let mut txn =
            Txn::new().require(Precondition::NoIndex(TEMPLATE_INDEX.to_owned(), template_key));
        for image in unused_images(request.state, &project, old) {
            delete_copy(request, &mut txn, old, &image)?;
        }
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn preview_delete(state: &Snapshot, template: &Object<Self>) -> DeletePreview {
        let Ok(project) = ProjectRef::of(state, template) else { return DeletePreview::default() };
        let goes = unused_images(state, &project, template).iter().map(Object::reference).collect();
        DeletePreview { goes, ..DeletePreview::default() }
    }

    fn complete(state: &Snapshot, template: &mut Object<Self>) {
        template.status.reason = not_ready_reason(state, template);
    }
}

const PASSWORD: &str = "spec.vm.cloud_init.password";

/// Why the template's image cannot be used, if it has one that is not ready.
fn not_ready_reason(state: &Snapshot, template: &Object<Template>) -> Option<String> {
    let project = ProjectRef::of(state, template).ok()?;
    let image = image_of(state, &project, &template.spec).for_display()?;

    let reason = match image.status.state {
        ImageState::Ready => return None,
        ImageState::Importing => "it is still being imported",
        _ => image.status.reason.as_deref().unwrap_or("it is being deleted"),
    };
    Some(format!("image \"{}\" is not ready: {reason}", image.name()))
}

/// The definition of a version, with today's names.
pub(super) fn definition(
    state: &Snapshot,
    project: Uuid,
    template: &TemplateRef,
) -> Result<TemplateSpec> {
    let template_key = key::object::<Template>(Some(project), template.name.as_str());
    let [_, section, targets] = sections(template.version);
    let mut spec: TemplateSpec =
        object::section(state, &template_key, &section)?.ok_or_else(|| {
            Error::invalid("spec.template_version", format!("{template} does not exist"))
                .hint(format!("`novacron template show {}` lists the versions", template.name))
        })?;

    RecordedTargets::read(state, project, &template_key, &targets)?.update_spec(&mut spec.vm)?;
    Ok(spec)
}

/// The index rows that keep what a version names from being deleted or renamed.
pub(super) fn dependency_rows(
    state: &Snapshot,
    project: &ProjectRef,
    template: &TemplateRef,
) -> Result<Vec<Row>> {
    let spec = definition(state, project.uid, template)?;
    let mut rows = network_rows(state, project, &spec)?;
    rows.extend(image_of(state, project, &spec)?.map(|image| row(index::IMAGE, &image.meta.uid)));

    let named = reference::target_uids(state, KindId::Template, project.uid, &json!(spec));
    rows.extend(named.iter().map(|uid| row(index::VERSION_USES, uid)));
    Ok(rows)
}

/// Completes and validates the spec, and stores it as a version. Returns the index rows that keep
/// the template's image and networks from being deleted, and the task that copies the disks, if
/// any. `old` is the previous spec, or `None` for a new template.
fn add_version(
    request: &mut Request<'_>,
    txn: &mut Txn,
    template: &mut Object<Template>,
    version: u64,
    old: Option<&TemplateSpec>,
) -> Result<(Vec<Row>, Option<Uuid>)> {
    let project = request.project_ref()?;
    let name = template.meta.name.clone();
    let spec = &mut template.spec;

    // `from` names a VM whose definition, and optionally disks, the template takes over. That
    // happens only when the field is new or has changed.
    let is_new_source = spec.from.is_some() && old.is_none_or(|old| old.from != spec.from);
    let mut disk_copy = None;
    if is_new_source {
        disk_copy = source::copy_vm(request, txn, &name, version, spec)?;
    } else if old.is_none()
        && let Some(password) = spec.vm.password_mut()
    {
        // Only this case has a password in plain text. That of a source VM is stored encrypted, and
        // `update` encrypts that of an existing template before it calls this function.
        *password = request.secret(PASSWORD, password.take(), None)?;
    }

    // Members are created from this spec, and must run even if the source VM is stopped.
    spec.vm.run = Run::Running;

    let mut rows = network_rows(request.state, &project, spec)?;
    // The version records the UIDs behind the names in its spec, so that it follows renames.
    let mut recorded = RecordedTargets::of_spec(request.state, project.uid, &spec.vm)?;
    if let Some(DiskCopy { image, .. }) = &disk_copy {
        // The image exists only in `txn`, so `of_spec` has not found it. `check_spec` would not
        // find it either, and is skipped. The spec is that of an existing VM, from which `copy_vm`
        // has removed the settings that only one VM can have.
        rows.push(row(index::IMAGE, &image.uid));
        recorded.targets.push(image.clone());
    } else {
        check_spec(request, spec)?;
        if let Some(image) = image_of(request.state, &project, spec)? {
            crate::admission::require_unchanged(txn, Some(project.uid), &image);
            rows.push(row(index::IMAGE, &image.meta.uid));
        }
    }

    write_version(request, txn, template, version, &recorded)?;
    Ok((rows, disk_copy.map(|copy| copy.task)))
}

/// Stores the template's spec as a version.
fn write_version(
    request: &Request<'_>,
    txn: &mut Txn,
    template: &Object<Template>,
    version: u64,
    recorded: &RecordedTargets<'_>,
) -> Result<()> {
    let template_key = key::object::<Template>(Some(request.project_ref()?.uid), template.name());
    let spec = &template.spec;
    let summary = TemplateVersion {
        version,
        created: request.now,
        cpus: spec.vm.cpus,
        memory: spec.vm.memory,
        image: spec.vm.image.clone(),
    };
    let [summary_section, definition_section, targets_section] = sections(version);
    object::put_section(txn, request.state, &template_key, &summary_section, &summary, vec![])?;
    object::put_section(txn, request.state, &template_key, &definition_section, spec, vec![])?;
    recorded.write(txn, &template_key, &targets_section)
}

fn sections(version: u64) -> [String; 3] {
    [format!("versions/{version}"), format!("definitions/{version}"), format!("targets/{version}")]
}

/// Checks that any number of VMs can be created from a template's spec. It rejects the settings
/// that must be unique to one VM, then admits a trial member and discards that transaction.
fn check_spec(request: &mut Request<'_>, spec: &TemplateSpec) -> Result<()> {
    check_labels(&spec.labels).map_err(|error| error.at("spec.labels"))?;
    // A scaling group sets this label on its members.
    if spec.labels.contains_key(LABEL) {
        return Err(Error::invalid("spec.labels", format!("the label {LABEL} is reserved")));
    }

    if spec.vm.driver.is_remote() {
        let message = format!("driver {} does not support scaling group templates", spec.vm.driver);
        return Err(Error::unsupported(message).at("spec.vm.driver"));
    }

    let has_image = spec.vm.image.is_some() || spec.vm.container.is_some();
    if !has_image && spec.vm.disks.is_empty() && spec.vm.cdroms.is_empty() {
        return Err(Error::invalid("spec.vm.image", "the template has nothing to boot from")
            .hint("copy a VM (CLI: --from), or name an image"));
    }

    if let Some(field) = source::unique_field(&spec.vm) {
        let message = format!("spec.vm.{field} has a setting that only one VM can have");
        return Err(Error::invalid(format!("spec.vm.{field}"), message).hint(
            "remove volumes, forwarded ports, addresses, the host name, the node and protection",
        ));
    }

    // The random tail of a UID keeps the trial member's name apart from those of real VMs.
    let uid = (request.fresh_uid)().simple().to_string();
    let meta = DraftMeta { name: format!("member-{}", &uid[20..]), ..DraftMeta::default() };
    let draft = Draft { meta, spec: spec.vm.clone() };
    // The template's spec is passed too, so that admission accepts its encrypted secrets.
    vm::create_with_secrets(request, draft, Some(&spec.vm)).map(drop).map_err(within_template)
}

/// Changes the field of an error from a VM's spec to a template's.
fn within_template(mut error: Error) -> Error {
    error.field = error.field.map(|field| field.replacen("spec.", "spec.vm.", 1));
    error
}

fn image_of(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &TemplateSpec,
) -> Result<Option<Object<Image>>> {
    let Some(name) = &spec.vm.image else { return Ok(None) };
    object::get(state, Some(project.uid), name.as_str())
}

/// The rows that block the deletion of the template's networks.
fn network_rows(state: &Snapshot, project: &ProjectRef, spec: &TemplateSpec) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for name in spec.vm.nics.iter().flatten().filter_map(|nic| nic.network.as_ref()) {
        let network = object::get::<Network>(state, Some(project.uid), name.as_str())?;
        rows.extend(network.map(|network| row(index::NETWORK, &network.meta.uid)));
    }

    rows.sort();
    rows.dedup();
    Ok(rows)
}

/// The images that were copied for this template and that nothing else uses.
fn unused_images(
    state: &Snapshot,
    project: &ProjectRef,
    template: &Object<Template>,
) -> Vec<Object<Image>> {
    let template_key = key::object::<Template>(Some(project.uid), template.name());
    let mut images = object::list::<Image>(state, Some(project.uid));
    images.retain(|image| {
        let users = || state.indexed(index::IMAGE, &image.meta.uid.to_string(), "");
        source::is_copy_for(image, template)
            && image.meta.deleting.is_none()
            && users().iter().all(|user| user.as_str() == template_key)
            && matches!(former_base::is_needed(state, image), Ok(false))
    });
    images
}

/// Deletes a copied image, provided that at most the template uses it at the commit.
fn delete_copy(
    request: &Request<'_>,
    txn: &mut Txn,
    template: &Object<Template>,
    image: &Object<Image>,
) -> Result<()> {
    let template_key = key::object::<Template>(Some(request.project_ref()?.uid), template.name());
    let (name, value) = row(index::IMAGE, &image.meta.uid);
    txn.preconditions.push(Precondition::NoIndexBeside(name, value, Key::from(template_key)));
    former_base::require_no_new_move(request.state, txn, image);
    storage_placement::mark_for_deletion(request, txn, image).map(drop)
}

/// Deletes the copied images that no remaining version and no other object uses.
fn delete_copies(
    request: &Request<'_>,
    txn: &mut Txn,
    old: &Object<Template>,
    new: &TemplateSpec,
    pruned: &[u64],
) -> Result<()> {
    let project = request.project_ref()?;
    let mut kept = Vec::new();
    kept.extend(new.vm.image.clone());
    for summary in old.status.versions.iter().filter(|summary| !pruned.contains(&summary.version)) {
        let version = TemplateRef { name: old.name().parse()?, version: summary.version };
        kept.extend(definition(request.state, project.uid, &version)?.vm.image);
    }

    for image in unused_images(request.state, &project, old) {
        if !kept.iter().any(|name| name.as_str() == image.name()) {
            delete_copy(request, txn, old, &image)?;
        }
    }
    Ok(())
}

/// The index row of a scaling group that pins this version of the template.
pub(super) fn pin_row(template: &Object<Template>, version: u64) -> Row {
    ("template-pin".to_owned(), format!("{}.{version}", template.meta.uid))
}

/// Removes the versions before the latest [`VERSIONS_KEPT`], and returns their numbers.
///
/// A version stays if a scaling group pins it, has a member of it, or has it as `stable`: the last
/// version that served the whole group, to which a failed rollout falls back. The commit fails if
/// a group has pinned one of the removed versions in the meantime.
fn prune_versions(
    request: &Request<'_>,
    txn: &mut Txn,
    old: &Object<Template>,
) -> Result<Vec<u64>> {
    let template_key = key::object::<Template>(Some(request.project_ref()?.uid), old.name());
    let groups = object::try_indexed::<ScalingGroup>(request.state, TEMPLATE_INDEX, &template_key)?;
    let is_used = |version: u64| {
        groups.iter().any(|group| {
            let fleet = &group.status.fleet;
            let mut references =
                fleet.members.iter().map(|member| &member.template).chain(&fleet.stable);
            // The names are compared too, because a group that is switching templates refers to
            // versions of both.
            let is_pinned = group.spec.template.as_str() == old.name()
                && group.spec.template_version == Some(version);
            is_pinned
                || references
                    .any(|used| used.name.as_str() == old.name() && used.version == version)
        })
    };

    // The version that this update adds counts among those that are kept.
    let new_version = old.meta.generation + 1;
    let mut pruned = Vec::new();
    for summary in &old.status.versions {
        let is_expired = summary.version + VERSIONS_KEPT <= new_version;
        if is_expired && !is_used(summary.version) {
            let keys = sections(summary.version).map(|name| key::section(&template_key, &name));
            txn.deletes.extend(keys.map(Key::from));
            pruned.push(summary.version);

            let (name, value) = pin_row(old, summary.version);
            txn.preconditions.push(Precondition::NoIndex(name, value));
        }
    }
    Ok(pruned)
}
