//! The check of an import plan, its progress, and the screenshots of its tests.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_control::compute::import::bulk;
use novacron_model::compute::bulk_import::check::BulkImportCheck;
use novacron_model::compute::bulk_import::job::screenshot_key;
use novacron_model::compute::bulk_import::status::{
    BulkImportProgress, ImportProgress, ImportedVm,
};
use novacron_model::{BulkImport, Bytes, Code, Error};

use super::sources;
use crate::authz::requirements::Access::InProject;
use crate::entropy;
use crate::operation::{Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

const TAG: &str = "bulk-imports";
const PNG: &str = "image/png";

pub(crate) fn operations() -> Vec<Operation> {
    let path = |end: &str| format!("/v1/projects/{{project}}/bulk-imports/{{name}}/{end}");

    vec![
        Operation::get(path("check"), InProject("bulk-import:check"))
            .doc(TAG, "check_bulk_import", "Finds what would make an import plan fail.")
            .describe("Reads the selected VMs from the hypervisor. Nothing is changed.")
            .problems(&[404, 406, 501])
            .returns(200, "The problems, warnings and changes of each VM.", check)
            .graphql_query("checkBulkImport"),
        Operation::get(path("progress"), InProject("bulk-import:read"))
            .doc(TAG, "get_bulk_import_progress", "Shows the work in progress on a plan's VMs.")
            .problems(&[404, 406])
            .returns(200, "The progress.", progress)
            .graphql_query("bulkImportProgress"),
        Operation::get(path("screenshot"), InProject("bulk-import:test"))
            .doc(TAG, "get_bulk_import_screenshot", "Shows a copy's screen at the end of its test.")
            .param(Param::text("vm", "The name of the copy.").required())
            .problems(&[404, 422])
            .response(200, "The screenshot.")
            .with_content(PNG, Schema::Binary)
            .served_by(screenshot)
            .graphql_url_on(&Schema::object::<BulkImport>()),
    ]
}

async fn check(call: RequestContext) -> ApiResult<BulkImportCheck> {
    let plan = call.find::<BulkImport>()?;
    let inspection = sources::inspect_plan(&call.api, &plan).await?;
    Ok(bulk::check(&call.api.store.snapshot(), &plan, &inspection, entropy::now())?)
}

async fn progress(call: RequestContext) -> ApiResult<BulkImportProgress> {
    let of_vm = |entry: &ImportedVm| {
        let live = call.api.agents.live_on(&entry.job.as_ref()?.node, entry.vm_uid?)?;
        let done = Bytes(live.done);
        let total = Bytes(live.total);
        Some(ImportProgress { name: entry.name.clone(), activity: live.step, done, total })
    };

    let plan = call.find::<BulkImport>()?;
    Ok(BulkImportProgress { vms: plan.status.vms.iter().filter_map(of_vm).collect() })
}

async fn screenshot(call: RequestContext) -> ApiResult<Response> {
    let plan = call.find::<BulkImport>()?;
    let entry = plan.status.vm(call.params.text("vm").unwrap_or_default());
    let entry = entry.filter(|entry| entry.last_test.is_some_and(|test| test.has_screenshot));
    let not_found = || Error::new(Code::NotFound, "the plan has no screenshot of this VM");
    let entry = entry.ok_or_else(not_found)?;

    let key = screenshot_key(plan.meta.uid, entry.name.as_str());
    let stored = call.api.store.snapshot().read::<String>(&key)?;
    let png = stored.and_then(|text| STANDARD.decode(text).ok()).ok_or_else(not_found)?;
    Ok(([(header::CONTENT_TYPE, PNG)], png).into_response())
}
