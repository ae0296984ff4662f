//! The parts of admitting alert rules, routes, silences and dashboards that need the caller's
//! permissions or the query engine.

use novacron_access::{AccessScope, Permission};
use novacron_model::kind::Visibility;
use novacron_model::monitoring::query::ResultType;
use novacron_model::tenancy::project;
use novacron_model::{Error, KindId};
use serde_json::Value;

use crate::auth::Caller;
use crate::authz::caller_permissions;
use crate::problem::ApiResult;
use crate::route_table::Row;
use crate::state::Api;

/// Fills in the default scope of a draft, and checks its queries. Other kinds are left alone.
pub(crate) fn prepare_draft(
    api: &Api,
    caller: &Caller,
    row: &Row,
    project: Option<&str>,
    draft: &mut Value,
) -> ApiResult<()> {
    if row.id.descriptor().visibility == Visibility::ByAlertScope
        && project == Some(project::DEFAULT)
        && may_create_system_wide(api, caller, row)
        && let Some(spec) = draft.get_mut("spec").and_then(Value::as_object_mut)
    {
        spec.entry("scope").or_insert_with(|| "cluster".into());
    }
    check_queries(api, row, draft)
}

fn may_create_system_wide(api: &Api, caller: &Caller, row: &Row) -> bool {
    caller_permissions(&api.store.snapshot(), caller).is_none_or(|permissions| {
        let create = Permission::find(row.kind, "create");
        create.is_some_and(|create| permissions.in_scope(AccessScope::System).has(create))
    })
}

/// Checks the queries in a draft or a patch.
pub(crate) fn check_queries(api: &Api, row: &Row, body: &Value) -> ApiResult<()> {
    let check = |field: String, expression: &Value| {
        let Some(text) = expression.as_str().filter(|text| !text.is_empty()) else { return Ok(()) };
        match api.config.metrics.validate(text) {
            Ok(ResultType::Vector) => Ok(()),
            Ok(ResultType::Scalar) if row.id == KindId::Dashboard => Ok(()),
            Ok(_) => Err(Error::invalid(field, "the query must return an instant vector")
                .hint("select series, as in rate(novacron_vm_cpu_seconds_total[5m]) > 0.9")),
            Err(error) => Err(error.at(field)),
        }
    };

    if row.id == KindId::AlertRule {
        check("spec.expr".to_owned(), &body["spec"]["expr"])?;
    } else if row.id == KindId::Dashboard {
        for (index, panel) in body["spec"]["panels"].as_array().into_iter().flatten().enumerate() {
            check(format!("spec.panels[{index}].expr"), &panel["expr"])?;
        }
    }
    Ok(())
}
