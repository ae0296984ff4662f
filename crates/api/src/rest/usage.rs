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

use super::context::RequestContext;
use crate::history::BATCH;
use crate::problem::ApiResult;
use crate::state::Api;
use crate::{entropy, resource};

const ROWS_MAX: usize = 100_000;

#[derive(Debug, Clone)]
pub struct Query {
    /// If absent, all projects, including deleted ones.
    pub project: Option<String>,
    pub since: Option<Time>,
    pub until: Option<Time>,
    pub by: UsagePeriod,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    Json,
    Csv,
}

pub async fn show(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["since", "until", "by", "format"])?;
    let (since, until) = (params.time("since")?, params.time("until")?);
    let by = params.variant("by")?.unwrap_or_default();
    let is_csv = params.variant("format")? == Some(Format::Csv);
    call.accepts(if is_csv { "text/csv" } else { "application/json" })?;
    let report =
        report(&call.api, &Query { project: call.project.clone(), since, until, by }).await?;
    if !is_csv {
        return Ok(Json(report).into_response());
    }
    let headers = [
        (header::CONTENT_TYPE, "text/csv"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"novacron-usage.csv\""),
    ];
    Ok((headers, csv(&report)).into_response())
}

pub async fn report(api: &Api, query: &Query) -> ApiResult<UsageReport> {
    let (state, now) = (api.store.snapshot(), entropy::now());
    let uid = resource::scope_uid(&state, query.project.as_deref())?;
    let (since, until) = hours(query, now)?;
    let object = query.project.clone().map(|name| (Project::KIND.to_owned(), name));
    let filter = Filter { object, since: Some(since), until: Some(until), ..Filter::default() };
    let selected = |entry: &MeterEntry| {
        (since..until).contains(&entry.time) && uid.is_none_or(|uid| uid == entry.uid)
    };
    let (mut sums, mut total) = (BTreeMap::new(), Consumption::default());
    // Read both from one snapshot, so that an hour that ends meanwhile is counted once.
    let (mut entries, mut before) = (metering::pending(&state, now), state.stream_next(STREAM));
    loop {
        for entry in entries.into_iter().filter(selected) {
            total += entry.used;
            *sums.entry((query.by.start(entry.time), entry.project)).or_default() += entry.used;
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
fn hours(query: &Query, now: Time) -> ApiResult<(Time, Time)> {
    let until = UsagePeriod::Hour.start(query.until.unwrap_or(now.plus(HOUR)));
    let month = UsagePeriod::Month.start(now.min(Time(until.0 - 1)));
    let since = UsagePeriod::Hour.start(query.since.unwrap_or(month));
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
