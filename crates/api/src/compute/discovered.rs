//! Exports a discovered VM's definition and disks, for an import.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_model::compute::hypervisor::vmx;
use novacron_model::text::count;
use novacron_model::{DiscoveredVm, Error};

use super::sources;
use crate::agents::Content;
use crate::authz::requirements::Access::System;
use crate::operation::{BYTES, Operation, Param, Schema, TEXT};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::storage::exports::file;

/// The highest position of a disk.
const DISK_MAX: u64 = 63;

pub(crate) fn operations() -> Vec<Operation> {
    let summary = "Exports a discovered VM's definition, or one of its disks.";
    let disk = "The position of a disk in `spec.vm.disks`.";

    vec![
        Operation::get("/v1/discovered-vms/{name}/export", System("discovered-vm:export"))
            .doc("discovered-vms", "export_discovered_vm", summary)
            .describe(
                "For a disk, the VM must be powered off and have no snapshots. It is not changed.",
            )
            .param(Param::integer("disk", 0..=DISK_MAX, disk))
            .audited("discovered-vm.export")
            .problems(&[404, 409, 422, 501])
            .response(200, "A `.vmx` file, or with `disk` the raw disk.")
            .with_content(TEXT, Schema::Binary)
            .with_content(BYTES, Schema::Binary)
            .served_by(export)
            .graphql_url_on(&Schema::object::<DiscoveredVm>()),
    ]
}

async fn export(call: RequestContext) -> ApiResult<Response> {
    let spec = call.find::<DiscoveredVm>()?.spec;
    let Some(position) = call.params.number::<usize>("disk") else {
        let media = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
        // The inventory has fewer settings, but it has them for every hypervisor and at any time.
        let definition = match sources::inspect_one(&call.api, &spec).await {
            Ok(source) => source.definition,
            Err(error) => {
                tracing::warn!(vm = %call.name, %error, "cannot inspect; using the inventory");
                vmx::definition(&spec.vm)
            }
        };
        return Ok((media, definition).into_response());
    };

    let missing =
        || Error::invalid("disk", format!("the VM has {}", count(spec.vm.disks.len(), "disk")));
    let size = spec.vm.disks.get(position).ok_or_else(missing)?.size.0;

    let (sources, hypervisor) = sources::connect(&call.api, &spec.hypervisor)?;
    let bytes = sources.read_disk(&hypervisor, spec.vm, position).await?;
    Ok(file(&call, Content { size, bytes }, &format!("{}-{position}.raw", call.name)))
}
