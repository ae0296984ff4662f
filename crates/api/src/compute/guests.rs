//! Runs commands in a guest and transfers its files, through the agents.

use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_model::compute::file_mode::FILE_MODE_HEADER;
use novacron_model::compute::guest_access::GuestListing;
use novacron_model::compute::keys::SendKeysRequest;
use novacron_model::request::{ExecRequest, ExecResult, is_guest_path};
use novacron_model::{FileMode, Vm};

use crate::authz::requirements::Access::InProject;
use crate::forward::Owner;
use crate::operation::params::{Params, bad};
use crate::operation::{BYTES, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::rest::streams::{request_stream, response_body};

const PATH_BYTES_MAX: usize = 4096;

const MODE_HEADER: (&str, &str) = (
    "NovaCron-File-Mode",
    "The file's permission bits in octal. Absent if the guest cannot report them.",
);

/// An operation at `suffix` below a VM, with the errors of a guest that does not respond.
pub(crate) fn on_guest(method: Method, suffix: &str, permission: &'static str) -> Operation {
    let path = format!("/v1/projects/{{project}}/vms/{{name}}/{suffix}");
    Operation::new(method, path, InProject(permission)).problems(&[404, 409, 422, 501, 504])
}

pub(crate) fn operations() -> Vec<Operation> {
    let on_path = |method, suffix, action| {
        let description = "Absolute path in the guest, such as `/etc/hosts` or `C:\\hosts`.";
        let path = Param::text("path", description).pattern(r"^(/|[A-Za-z]:[\\/])[^\x00]*$");
        on_guest(method, suffix, "vm:files")
            .param(path.max_length(PATH_BYTES_MAX).required())
            .forwarded_to(Owner::Vm)
            .audited(action)
    };

    let mode = |text| Param::text(MODE_HEADER.0, text).pattern("^0?[0-7]{3}$").in_header();
    let file_mode = "Permission bits in octal, such as `640`. Without this header a new file gets \
        644 and an existing file keeps its mode.";
    let vm = Schema::object::<Vm>();

    vec![
        on_guest(Method::POST, "exec", "vm:exec")
            .doc("guests", "exec_vm", "Runs a program in the guest, through its guest agent.")
            .forwarded_to(Owner::Vm)
            .audited("vm.exec")
            .returns(200, "The program has exited.", exec)
            .graphql_mutation("execVm"),
        on_guest(Method::POST, "keys", "vm:console")
            .doc("guests", "send_keys", "Presses key combinations on the guest's keyboard.")
            .forwarded_to(Owner::Vm)
            .audited("vm.send_keys")
            .returns(200, "The keys that were pressed, by QEMU's names.", send_keys)
            .graphql_mutation("sendKeys"),
        on_path(Method::GET, "directory", "vm.list_files")
            .doc("guests", "read_directory", "Shows the type of a path in the guest.")
            .param(Param::flag("entries", "Also list a directory's entries."))
            .returns(200, "The path's type. Do not trust the entries' names.", list_directory)
            .graphql_url_on(&vm),
        on_path(Method::PUT, "directory", "vm.mkdir")
            .doc("guests", "make_directory", "Creates a directory in the guest, unless it exists.")
            .param(mode("Permission bits in octal. Default: `755`."))
            .returns_nothing("The directory exists.", make_directory),
        on_path(Method::GET, "files", "vm.pull")
            .doc("guests", "pull_file", "Reads a file from the guest.")
            .response(200, "The file.")
            .with_content(BYTES, Schema::Binary)
            .with_header(MODE_HEADER)
            .served_by(pull)
            .graphql_url_on(&vm),
        on_path(Method::PUT, "files", "vm.push")
            .doc("guests", "push_file", "Creates or replaces a file in the guest.")
            .param(mode(file_mode))
            .body(false, vec![(BYTES, Schema::Binary)])
            .response(204, "The file was written.")
            .with_header(MODE_HEADER)
            .served_by(push),
    ]
}

async fn exec(call: RequestContext, request: ExecRequest) -> ApiResult<ExecResult> {
    if request.argv.is_empty() {
        return Err(bad("argv", "a program is needed"));
    }
    let vm = call.find::<Vm>()?;
    Ok(call.api.agents.exec(&vm, request).await?)
}

async fn send_keys(call: RequestContext, request: SendKeysRequest) -> ApiResult<SendKeysRequest> {
    let combinations = request.key_codes()?;
    let vm = call.find::<Vm>()?;
    call.api.agents.send_keys(&vm, &combinations).await?;
    Ok(SendKeysRequest { keys: combinations.iter().map(|codes| codes.join("-")).collect() })
}

async fn pull(call: RequestContext) -> ApiResult<Response> {
    let path = guest_path(&call.params)?;
    let vm = call.find::<Vm>()?;
    let mode = call.api.agents.file_mode(&vm, path).await?;
    let content = call.api.agents.pull(&vm, path).await?;
    let media = [(header::CONTENT_TYPE, BYTES)];
    Ok((media, mode_header(mode), response_body(&call, content)).into_response())
}

async fn push(call: RequestContext, body: Body) -> ApiResult<Response> {
    let path = guest_path(&call.params)?;
    let requested = requested_mode(&call.headers)?;
    let vm = call.find::<Vm>()?;
    let mode = call.api.agents.push(&vm, path, requested, request_stream(body)).await?;
    Ok((StatusCode::NO_CONTENT, mode_header(mode), ()).into_response())
}

async fn list_directory(call: RequestContext) -> ApiResult<GuestListing> {
    let path = guest_path(&call.params)?;
    let vm = call.find::<Vm>()?;
    Ok(call.api.agents.list_directory(&vm, path, call.params.flag("entries")).await?)
}

async fn make_directory(call: RequestContext) -> ApiResult<()> {
    let path = guest_path(&call.params)?;
    let mode = requested_mode(&call.headers)?.unwrap_or(FileMode::from_bits(0o755));
    let vm = call.find::<Vm>()?;
    Ok(call.api.agents.make_directory(&vm, path, mode).await?)
}

fn requested_mode(headers: &HeaderMap) -> ApiResult<Option<FileMode>> {
    let requested = headers.get(FILE_MODE_HEADER).map(|value| value.to_str().unwrap_or_default());
    requested.map(str::parse).transpose().map_err(|message| bad(FILE_MODE_HEADER, message))
}

fn mode_header(mode: Option<FileMode>) -> Option<[(&'static str, String); 1]> {
    mode.map(|mode| [(FILE_MODE_HEADER, mode.to_string())])
}

fn guest_path(params: &Params) -> ApiResult<&str> {
    let path = params.text("path").ok_or_else(|| bad("path", "it is needed"))?;
    if !is_guest_path(path) || path.contains('\0') || path.len() > PATH_BYTES_MAX {
        return Err(bad("path", "not an absolute path"));
    }
    Ok(path)
}
