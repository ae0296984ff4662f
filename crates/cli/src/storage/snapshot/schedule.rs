//! `novacron snapshot schedule`: a VM's automatic snapshots and their retention.

use clap::Args;
use novacron_model::calendar::TimeOfDay;
use novacron_model::compute::vm::schedule::{Cadence, ScheduledRun};
use novacron_model::{Object, Vm};

use crate::args::typed;
use crate::client::ApiRequest;
use crate::compute::vm;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::table::lines;

#[derive(Debug, Clone, Args)]
pub struct ScheduleArgs {
    /// Name of the VM
    vm: String,
    /// Number of hourly snapshots to keep
    #[arg(long, value_name = "N")]
    hourly: Option<u32>,
    /// Number of daily snapshots to keep
    #[arg(long, value_name = "N")]
    daily: Option<u32>,
    /// Number of weekly snapshots to keep, taken on Mondays
    #[arg(long, value_name = "N")]
    weekly: Option<u32>,
    /// Number of monthly snapshots to keep, taken on the first of the month
    #[arg(long, value_name = "N")]
    monthly: Option<u32>,
    /// Time of day in UTC; hourly snapshots use only the minute [default: 00:00]
    #[arg(long, value_name = "HH:MM", value_parser = typed::<TimeOfDay>)]
    at: Option<TimeOfDay>,
    /// Remove the schedule and keep existing snapshots
    #[arg(long, conflicts_with_all = ["hourly", "daily", "weekly", "monthly", "at"])]
    none: bool,
}

impl ScheduleArgs {
    /// The merge patch of the VM; empty if no option was given.
    fn patch(&self) -> Partial<Object<Vm>> {
        let mut patch = Partial::<Object<Vm>>::new();
        if self.none {
            patch.clear(field!(spec.snapshots));
            return patch;
        }

        // The counts are replaced together. A merge patch would keep one that is not cleared.
        let counts = [self.hourly, self.daily, self.weekly, self.monthly];
        if counts.iter().any(Option::is_some) {
            patch.set_or_clear(field!(spec.snapshots?.hourly), self.hourly);
            patch.set_or_clear(field!(spec.snapshots?.daily), self.daily);
            patch.set_or_clear(field!(spec.snapshots?.weekly), self.weekly);
            patch.set_or_clear(field!(spec.snapshots?.monthly), self.monthly);
        }
        patch.set_some(field!(spec.snapshots?.at), self.at);
        patch
    }
}

/// Replaces the retention counts, the time of day, or both. Without options, prints the schedule.
pub async fn run(session: &Session, args: &ScheduleArgs) -> Result<()> {
    let name = vm::NOUN.display_name(&args.vm);
    let path = vm::NOUN.path(&session.project, &args.vm);
    let changes = args.patch();
    let request =
        if changes.is_empty() { ApiRequest::get(path) } else { ApiRequest::patch(path, &changes) };

    let response = session.client.call(request).await?;
    session.print(&response.value, |vm| format_schedule(&name, vm))
}

fn format_schedule(name: &str, vm: &Object<Vm>) -> String {
    match summary(vm) {
        None => format!("{name} has no snapshot schedule"),
        Some(summary) => format!("{name} keeps {summary}"),
    }
}

/// `7 daily and 4 weekly snapshots, taken at 02:00 UTC`.
fn summary(vm: &Object<Vm>) -> Option<String> {
    let schedule = vm.spec.snapshots?;

    let kept = Cadence::ALL.into_iter().filter_map(|cadence| {
        let keep = schedule.keep(cadence);
        (keep > 0).then(|| format!("{keep} {cadence}"))
    });
    let kept: Vec<String> = kept.collect();
    let list = match kept.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => "no".to_owned(),
    };

    let at = schedule.at.to_string();
    let when = match (at.split_once(':'), kept.as_slice()) {
        (Some((_, minute)), [one]) if one.ends_with("hourly") => {
            format!("minute {minute} of every hour")
        }
        _ => format!("{at} UTC"),
    };

    Some(format!("{list} snapshots, taken at {when}"))
}

/// Formats the schedule for `vm show`: a summary, then one line per cadence.
pub fn facts(vm: &Object<Vm>) -> String {
    let Some(summary) = summary(vm) else { return String::new() };
    let runs = vm.status.schedule.iter().flat_map(|schedule| &schedule.runs);
    lines(std::iter::once(summary).chain(runs.map(run_line)))
}

fn run_line(run: &ScheduledRun) -> String {
    let last = run
        .last
        .as_deref()
        .and_then(|last| last.split_once('.'))
        .map_or("none yet", |(_, name)| name);
    let mut parts = vec![format!("{}: last {last}, next {}", run.cadence, run.next)];
    if let Some(error) = &run.error {
        parts.push(format!("failed: {}", error.message));
        parts.extend(run.retry_at.map(|time| format!("retry at {time}")));
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn schedule_shows_one_line_per_cadence() {
        let vm = json!({
            "spec": {"snapshots": {"hourly": 0, "daily": 7, "weekly": 4, "monthly": 0, "at": "02:00"}},
            "status": {"schedule": {"runs": [
                {"cadence": "daily", "due": "2026-11-23T02:00:00Z",
                 "last": "web.auto-daily-20261123", "next": "2026-11-24T02:00:00Z"},
                {"cadence": "weekly", "due": "2026-11-23T02:00:00Z",
                 "next": "2026-11-30T02:00:00Z",
                 "error": {"code": "storage_full", "message": "no room"},
                 "retry_at": "2026-11-23T02:05:00Z"},
            ]}},
        });
        let expected = "7 daily and 4 weekly snapshots, taken at 02:00 UTC\n\
            daily: last auto-daily-20261123, next 2026-11-24T02:00:00Z\n\
            weekly: last none yet, next 2026-11-30T02:00:00Z; failed: no room; \
            retry at 2026-11-23T02:05:00Z";
        assert_eq!(facts(&fixture(vm)), expected);
        assert_eq!(facts(&fixture(json!({"spec": {}}))), "");
        let hourly = json!({"spec": {"snapshots": {"hourly": 24, "at": "02:30"}}});
        assert_eq!(
            facts(&fixture(hourly)),
            "24 hourly snapshots, taken at minute 30 of every hour"
        );
    }
}
