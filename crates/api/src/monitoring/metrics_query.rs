//! Metrics queries for REST, GraphQL and the Prometheus API: their parameters, and the projects
//! that a caller may read.

use std::time::Duration;

use novacron_access::{AccessScope, Permission};
use novacron_model::monitoring::query::{Projects, Query, QueryResult};
use novacron_model::units::parse_millis;
use novacron_model::{Project, Time};
use novacron_store::object;

use crate::auth::Caller;
use crate::operation::params::bad;
use crate::problem::ApiResult;
use crate::state::Api;
use crate::{authz, entropy};

/// The latest time that RFC 3339 can express, in milliseconds.
pub(crate) const TIME_MAX: i64 = 253_402_207_200_000;

/// The parameters of a query, as the client wrote them.
#[derive(Debug, Default)]
pub struct QueryParams<'a> {
    pub query: Option<&'a str>,
    pub project: Option<&'a str>,
    pub time: Option<&'a str>,
    pub start: Option<&'a str>,
    pub end: Option<&'a str>,
    pub step: Option<&'a str>,
    pub timeout: Option<&'a str>,
    pub lookback_delta: Option<&'a str>,
}

/// Runs a range query if `start` is given, and an instant query otherwise.
pub async fn run(api: &Api, caller: &Caller, params: &QueryParams<'_>) -> ApiResult<QueryResult> {
    let projects = visible_projects(api, caller, params.project)?;
    let query = parse(params, entropy::now())?.in_projects(projects);
    Ok(hide_nodes(api, caller, api.config.metrics.query(query).await?))
}

/// Warns a caller who may not list nodes that the result is partial, without naming them.
pub(crate) fn hide_nodes(api: &Api, caller: &Caller, mut result: QueryResult) -> QueryResult {
    let permissions = authz::caller_permissions(&api.store.snapshot(), caller);
    let sees_nodes = permissions.is_none_or(|granted| {
        Permission::find("node", "read")
            .is_some_and(|needed| granted.in_scope(AccessScope::System).has(needed))
    });

    if result.is_partial() && !sees_nodes {
        for node in std::mem::take(&mut result.missing_nodes) {
            result.warnings.retain(|warning| !warning.contains(&format!("\"{node}\"")));
        }
        result.warnings.push("the result may be partial: a node did not respond".to_owned());
    }
    result
}

/// The series that a caller may read, narrowed to `project` if one is named.
pub fn visible_projects(api: &Api, caller: &Caller, project: Option<&str>) -> ApiResult<Projects> {
    let state = api.store.snapshot();
    let permissions = authz::caller_permissions(&state, caller);
    let has = |scope: AccessScope<'_>, kind: &str, verb: &str| {
        permissions.as_ref().is_none_or(|granted| {
            Permission::find(kind, verb).is_some_and(|needed| granted.in_scope(scope).has(needed))
        })
    };

    let system = AccessScope::System;
    let reads_all = has(system, "system", "metrics")
        || (has(system, "node", "read") && has(system, "vm", "read"));

    let Some(project) = project else {
        if reads_all {
            return Ok(Projects::All);
        }
        let names =
            object::list::<Project>(&state, None).into_iter().map(|project| project.meta.name);
        let readable = names.filter(|name| has(AccessScope::Project(name), "vm", "read"));
        return Ok(Projects::Only(readable.collect()));
    };

    // The permission comes first, so that an outsider cannot tell whether the project exists.
    if !reads_all
        && let Some(granted) = &permissions
        && let Some(needed) = Permission::find("vm", "read")
    {
        authz::require_permission(caller, granted, needed, AccessScope::Project(project))?;
    }
    crate::resource::scope_uid(&state, Some(project))?;
    Ok(Projects::Only(vec![project.to_owned()]))
}

/// Builds a range query if `start` is given, and an instant query otherwise.
fn parse(params: &QueryParams<'_>, now: Time) -> ApiResult<Query> {
    let expression = params.query.ok_or_else(|| bad("query", "missing"))?;
    let time_or_now =
        |name: &str, text: Option<&str>| text.map_or(Ok(now), |text| parse_time(name, text, now));

    let mut query = if let Some(start) = params.start {
        if params.time.is_some() {
            return Err(bad("time", "cannot be combined with start"));
        }
        let start = parse_time("start", start, now)?;
        let end = time_or_now("end", params.end)?;
        if end < start {
            return Err(bad("end", "before start"));
        }

        let step = match params.step {
            Some(step) => parse_duration("step", step)?,
            // About 250 points, as many as a chart shows.
            None => Duration::from_secs(end.since(start).div_ceil(250 * 15_000).max(1) * 15),
        };
        Query::range(expression, start, end, step)
    } else {
        if params.end.is_some() || params.step.is_some() {
            return Err(bad("start", "missing; a range query needs it"));
        }
        Query::instant(expression, time_or_now("time", params.time)?)
    };

    query.timeout = params.timeout.map(|text| parse_duration("timeout", text)).transpose()?;
    // As in Prometheus, zero selects the default.
    let lookback = params.lookback_delta.filter(|text| !["0", "0s"].contains(text));
    query.lookback = lookback.map(|text| parse_duration("lookback_delta", text)).transpose()?;
    Ok(query)
}

/// Parses Unix seconds, RFC 3339, a date, or a duration before now.
pub(crate) fn parse_time(name: &str, text: &str, now: Time) -> ApiResult<Time> {
    let time = match text.parse::<f64>() {
        Ok(seconds) => seconds_to_millis(seconds).map(Time),
        Err(_) => Time::parse_past(text, now).ok(),
    };
    time.filter(|time| (0..=TIME_MAX).contains(&time.0)).ok_or_else(|| {
        bad(name, "not a time since 1970; write Unix seconds, 2030-01-31T12:00:00Z or 2h")
    })
}

fn parse_duration(name: &str, text: &str) -> ApiResult<Duration> {
    let millis = match text.parse::<f64>() {
        Ok(seconds) => seconds_to_millis(seconds).and_then(|millis| u64::try_from(millis).ok()),
        Err(_) => parse_millis(text).ok(),
    };
    let millis = millis.filter(|millis| (1..=TIME_MAX.unsigned_abs()).contains(millis));
    millis.map(Duration::from_millis).ok_or_else(|| bad(name, "not a duration such as 15 or 5m"))
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates; callers check the range")]
fn seconds_to_millis(seconds: f64) -> Option<i64> {
    seconds.is_finite().then(|| (seconds * 1000.0).round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1_800_000_000_000);

    #[test]
    fn times_are_unix_seconds_timestamps_or_durations() {
        for (text, millis) in [
            ("1700000000.25", 1_700_000_000_250),
            ("1970-01-01T00:01:00Z", 60_000),
            ("1h", NOW.0 - 3_600_000),
        ] {
            assert_eq!(parse_time("time", text, NOW).unwrap(), Time(millis), "{text}");
        }
        for text in ["", "NaN", "inf", "-1", "1e300", "soon"] {
            assert!(parse_time("time", text, NOW).is_err(), "{text}");
        }
    }

    #[test]
    fn a_range_needs_a_start_and_a_positive_step() {
        let range = |start, end, step| {
            parse(&QueryParams { query: Some("up"), start, end, step, ..Default::default() }, NOW)
        };
        assert_eq!(range(Some("1h"), None, None).unwrap().step, Some(Duration::from_secs(15)));
        assert_eq!(range(None, None, None).unwrap(), Query::instant("up", NOW));
        assert!(range(None, None, Some("5m")).is_err());
        assert!(range(Some("1h"), None, Some("0")).is_err());
        assert!(range(Some("1h"), Some("2h"), None).is_err());
    }
}
