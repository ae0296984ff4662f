//! Creates one VM from a template. The VM belongs to no group, and does not follow later versions.

use novacron_model::autoscaling::template::{LaunchRequest, TemplateRef};
use novacron_model::compute::vm::{CloudInit, Run};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Name, Object, Result, Template};

use super::definition;
use crate::admission::{Admitted, Request, require_unchanged};
use crate::compute::vm;

/// Creates a VM from the requested version of a template, by default the latest.
pub fn launch(
    request: &mut Request<'_>,
    template: &Object<Template>,
    body: &LaunchRequest,
) -> Result<Admitted> {
    let project = request.project_ref()?;
    let version = body.version.unwrap_or(template.status.version);
    let reference = TemplateRef { name: Name::new(template.name())?, version };
    let definition =
        definition(request.state, project.uid, &reference).map_err(|error| error.at("version"))?;

    let mut labels = definition.labels;
    labels.extend(body.labels.clone());
    let mut spec = definition.vm.clone();
    spec.run = body.run.unwrap_or(Run::Running);
    spec.initial_node.clone_from(&body.node);
    let meta =
        DraftMeta { name: body.name.to_string(), labels, annotations: body.annotations.clone() };

    let mut log = Vec::new();
    if let Some(overrides) = &body.overrides {
        log.extend(vm::overrides::apply_to_template(&mut spec, overrides)?);
    }
    if spec.cloud_init.as_ref().is_some_and(CloudInit::has_static_address) {
        log.push("the template's network-config gives all its VMs the same static address".into());
    }

    // The template's spec is passed too, so that admission accepts its encrypted secrets.
    let created = vm::create_with_secrets(request, Draft { meta, spec }, Some(&definition.vm));
    // An error names the field of the launch request, not that of the VM.
    let mut admitted = created.map_err(|error| match error.field.as_deref() {
        Some("meta.name") => error.at("name"),
        Some("spec.initial_node") => error.at("node"),
        _ => error,
    })?;

    if let Some(task) = admitted.task {
        crate::task::start_log(request, &mut admitted.txn, task, log)?;
    }

    // The commit fails if the template is deleted or updated meanwhile, which may remove the
    // version.
    require_unchanged(&mut admitted.txn, Some(project.uid), template);
    Ok(admitted)
}
