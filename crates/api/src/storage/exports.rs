//! Volume and VM exports, streamed through the agents as file downloads.

use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use novacron_model::{Name, Vm, Volume};

use crate::agents::Content;
use crate::authz::requirements::Access::InProject;
use crate::compute::guests::on_guest;
use crate::forward::Owner;
use crate::openapi::LABEL;
use crate::operation::params::{Params, bad};
use crate::operation::{BYTES, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::rest::streams::{response_body, with_min_rate};

const VM_EXPORT: &str = "A tar archive of the VM's definition and all its disks, without \
    passwords, CD-ROM media, UEFI variables and TPM state. Uploaded as an image, it becomes a \
    `bundle` with a `machine`, from which VMs can be created. The node builds the archive first, \
    which needs space for a copy of the disks until the download ends. The VM must be stopped \
    unless a snapshot is given.";
const VOLUME_EXPORT: &str = "The file has no backing file, and `Content-Length` gives its size. \
    The node builds it first, which needs space for a copy until the download ends. The VM must be \
    stopped unless a snapshot is given.";
const SNAPSHOT: &str = "A snapshot of the VM (`SNAPSHOT` or `VM.SNAPSHOT`) to export instead of \
    the current disk content.";

pub(crate) fn operations() -> Vec<Operation> {
    let snapshot = Param::text("snapshot", SNAPSHOT).pattern(format!("^{LABEL}(\\.{LABEL})?$"));

    vec![
        Operation::get("/v1/projects/{project}/volumes/{name}/export", InProject("volume:export"))
            .doc("volumes", "export_volume", "Exports a volume as one disk file.")
            .describe(VOLUME_EXPORT)
            .param(Param::choice("format", &["qcow2", "raw"], "The file format. Default: `qcow2`."))
            .param(snapshot.clone())
            .forwarded_to(Owner::Volume)
            .audited("volume.export")
            .problems(&[404, 409, 422, 507])
            .response(200, "The file.")
            .with_content(BYTES, Schema::Binary)
            .served_by(export_volume)
            .graphql_url_on(&Schema::object::<Volume>()),
        on_guest(Method::GET, "export", "vm:export")
            .doc(
                "guests",
                "export_vm",
                "Exports a VM as one file that can be imported as an image.",
            )
            .describe(VM_EXPORT)
            .param(snapshot)
            .forwarded_to(Owner::Vm)
            .audited("vm.export")
            .problems(&[507])
            .response(200, "A tar archive.")
            .with_content(BYTES, Schema::Binary)
            .served_by(export_vm)
            .graphql_url_on(&Schema::object::<Vm>()),
    ]
}

async fn export_volume(call: RequestContext) -> ApiResult<Response> {
    let format = call.params.variant("format")?.unwrap_or_default();
    let snapshot = snapshot(&call.params)?;
    let volume = call.find::<Volume>()?;
    let content = call.api.agents.export_volume(&volume, snapshot, format).await?;
    Ok(file(&call, content, &file_name(&call.name, snapshot, format.as_str())))
}

async fn export_vm(call: RequestContext) -> ApiResult<Response> {
    let snapshot = snapshot(&call.params)?;
    let vm = call.find::<Vm>()?;
    let content = call.api.agents.export_vm(&vm, snapshot).await?;
    Ok(file(&call, content, &file_name(&call.name, snapshot, "tar")))
}

/// `SNAPSHOT` or `VM.SNAPSHOT`.
fn snapshot(params: &Params) -> ApiResult<Option<&str>> {
    let Some(name) = params.text("snapshot") else { return Ok(None) };
    if name.split('.').count() > 2 || name.split('.').any(|part| Name::new(part).is_err()) {
        return Err(bad("snapshot", "not the name of a snapshot"));
    }
    Ok(Some(name))
}

/// The download file name: `data.qcow2`, `data-before.qcow2`.
fn file_name(name: &str, snapshot: Option<&str>, end: &str) -> String {
    match snapshot.and_then(|snapshot| snapshot.rsplit('.').next()) {
        Some(snapshot) => format!("{name}-{snapshot}.{end}"),
        None => format!("{name}.{end}"),
    }
}

pub(crate) fn file(call: &RequestContext, content: Content, name: &str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, content.size.to_string()),
        // Names are DNS labels and need no escaping.
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, response_body(call, with_min_rate(content.bytes))).into_response()
}
