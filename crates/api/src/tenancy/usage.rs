//! Project usage reports as JSON or CSV: the metering history plus the current hour.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_control::tenancy::metering;
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::tenancy::project::organization_of;
use novacron_model::tenancy::usage::{
    Consumption, HOUR, MeterEntry, STREAM, UsagePeriod, UsageReport, UsageRow,
};
use novacron_model::{Error, Kind, Project, Time};
use serde::Deserialize;

use crate::authz::requirements::Access::System;
use crate::monitoring::history::BATCH;
use crate::operation::params::Params;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::{entropy, resource};

const ROWS_MAX: usize = 100_000;

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    Json,
    Csv,
}

pub(crate) fn operations() -> Vec<Operation> {
    let since = "Start, rounded down to the hour. Default: the start of the month.";
    let format = "With `csv`, the response is `text/csv` instead. Default: `json`.";
    Operation::get("/v1/usage", System("history:read"))
        .doc("history", "get_usage", "Reports vCPU, memory and storage hours by project.")
        .param(Param::time("since", since))
        .param(Param::time("until", "End (exclusive), rounded down to the hour. Default: now."))
        .param(Param::typed::<UsagePeriod>("by", "The period of each row. Default: `month`."))
        .param(Param::choice("format", &["json", "csv"], format).rest_only())
        .problems(&[404, 406, 422])
        .returns(200, "The report.", report)
        .served_by(json_or_csv)
        .graphql_query("usage")
        .with_project_route("get_project_usage")
        .into()
}

async fn json_or_csv(call: RequestContext) -> ApiResult<Response> {
    let is_csv = call.params.variant("format")? == Some(Format::Csv);
    call.accepts(if is_csv { "text/csv" } else { "application/json" })?;

    let report = report(call).await?;
    if !is_csv {
        return Ok(Json(report).into_response());
    }

    let headers = [
        (header::CONTENT_TYPE, "text/csv"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"novacron-usage.csv\""),
    ];
    Ok((headers, csv(&report)).into_response())
}

/// Sums the usage by period and project. Without a project, the report covers all projects,
/// including deleted ones.
async fn report(call: RequestContext) -> ApiResult<UsageReport> {
    let api = &call.api;
    let period: UsagePeriod = call.params.variant("by")?.unwrap_or_default();
    let state = api.store.snapshot();
    let now = entropy::now();
    let uid = resource::scope_uid(&state, call.project())?;
    let (since, until) = hours(&call.params, now)?;

    let object = call.project.clone().map(|name| (Project::KIND.to_owned(), name));
    let filter = Filter { object, since: Some(since), until: Some(until), ..Filter::default() };
    let selected = |entry: &MeterEntry| {
        (since..until).contains(&entry.time) && uid.is_none_or(|uid| uid == entry.uid)
    };

    let mut sums = BTreeMap::new();
    let mut total = Consumption::default();

    // The current hour and the end of the history come from one snapshot, so that an hour that
    // ends meanwhile is counted once.
    let mut entries = metering::pending(&state, now);
    let mut before = state.stream_next(STREAM);
    loop {
        for entry in entries.into_iter().filter(selected) {
            total += entry.used;
            *sums.entry((period.start(entry.time), entry.project)).or_default() += entry.used;
        }
        if sums.len() > ROWS_MAX {
            let error = Error::invalid("by", format!("the report exceeds {ROWS_MAX} rows"));
            return Err(error.hint("group by day or month, or choose a shorter period").into());
        }

        let batch = api.history.newest(Stream::Metering, &filter, before, BATCH).await?;
        let Some(last) = batch.last() else { break };
        before = last.sequence;
        let read = batch.iter().map(|chained| serde_json::from_str(chained.entry.get()));
        entries = read.collect::<Result<_, _>>().map_err(|error| {
            Error::internal(format!("cannot read a metering entry: {error}"))
                .hint("see `novacron db verify`")
        })?;
    }

    let rows = sums.into_iter().map(|((start, project), used)| UsageRow { start, project, used });
    Ok(UsageReport { since, until, rows: rows.collect(), total })
}

/// Rounds both ends down to the hour, so that adjacent reports count each hour once.
fn hours(params: &Params, now: Time) -> ApiResult<(Time, Time)> {
    let until = UsagePeriod::Hour.start(params.time("until")?.unwrap_or(now.plus(HOUR)));
    let month = UsagePeriod::Month.start(now.min(Time(until.0 - 1)));
    let since = UsagePeriod::Hour.start(params.time("since")?.unwrap_or(month));
    if since >= until {
        let error = Error::invalid("since", format!("the range {since} to {until} is empty"));
        return Err(error.hint("choose an earlier start or a later end").into());
    }
    Ok((since, until))
}

/// RFC 4180. Names never need quoting and cannot start like a spreadsheet formula.
fn csv(report: &UsageReport) -> String {
    let head = "start,organization,project,vcpu_hours,memory_gib_hours,storage_gib_hours\r\n";
    let rows = report.rows.iter().map(|UsageRow { start, project, used }| {
        let Consumption { vcpu_hours: cpus, memory_gib_hours: memory, storage_gib_hours: storage } =
            used;
        let organization = organization_of(project.as_str());
        format!("{start},{organization},{project},{cpus:.4},{memory:.4},{storage:.4}\r\n")
    });
    std::iter::once(head.to_owned()).chain(rows).collect()
}
