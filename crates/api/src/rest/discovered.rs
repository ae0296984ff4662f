//! Exports a discovered VM's definition and disks, for an import.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_model::compute::hypervisor::vmx;
use novacron_model::{DiscoveredVm, Error, Hypervisor};
use novacron_store::object;

use super::context::RequestContext;
use super::exports::{file, find};
use crate::gateway::Content;
use crate::problem::ApiResult;

/// The highest position of a disk.
pub const DISK_MAX: u64 = 63;

pub async fn export(call: RequestContext) -> ApiResult<Response> {
    let disk = call.params(&["disk"])?.number("disk", 0..=DISK_MAX)?;
    let spec = find::<DiscoveredVm>(&call)?.spec;
    let Some(position) = disk.and_then(|disk| usize::try_from(disk).ok()) else {
        let media = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
        return Ok((media, vmx::definition(&spec.vm)).into_response());
    };
    let missing = || Error::invalid("disk", format!("the VM has {} disks", spec.vm.disks.len()));
    let size = spec.vm.disks.get(position).ok_or_else(missing)?.size.0;
    let state = call.api.store.snapshot();
    let hypervisor = object::expect::<Hypervisor>(&state, None, spec.hypervisor.as_str())?;
    let unsupported = || Error::unsupported("this server cannot connect to hypervisors");
    let read = call.api.config.remote_disks.as_ref().ok_or_else(unsupported)?;
    let bytes = read(hypervisor.spec, spec.vm, position).await?;
    Ok(file(&call, Content { size, bytes }, &format!("{}-{position}.raw", call.name)))
}
