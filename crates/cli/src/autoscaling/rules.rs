//! The command-line forms of targets, steps and schedules.

use novacron_model::autoscaling::policy::{
    ScalingDay, ScalingMetric, ScalingSchedule, ScalingStep, ScalingTarget,
};
use novacron_model::calendar::TimeOfDay;

use crate::args::typed;
use crate::table::text;

const DAYS: [ScalingDay; 7] = [
    ScalingDay::Mon,
    ScalingDay::Tue,
    ScalingDay::Wed,
    ScalingDay::Thu,
    ScalingDay::Fri,
    ScalingDay::Sat,
    ScalingDay::Sun,
];

/// `cpu=60%`, `requests=200` or `query=50:PROMQL`.
pub fn target(rule: &str) -> Result<ScalingTarget, String> {
    let usage = "write cpu=60%, memory=70%, requests=200 or query=VALUE:PROMQL";
    let (name, rest) = rule.split_once('=').ok_or(usage)?;
    let (value, query) = with_query(rest);
    Ok(ScalingTarget { metric: metric(name)?, query, value: number(value)? })
}

/// `cpu>80:+2`, `cpu<30:-1` or `query>100:+1:PROMQL`.
pub fn step(rule: &str) -> Result<ScalingStep, String> {
    let usage = "write 'cpu>80:+2', 'cpu<30:-1' or 'query>VALUE:+1:PROMQL'";
    let (condition, rest) = rule.split_once(':').ok_or(usage)?;
    let (name, threshold) = condition.split_once(['<', '>']).ok_or(usage)?;
    let threshold = number(threshold)?;
    let (change, query) = with_query(rest);
    let is_above = condition.contains('>');
    Ok(ScalingStep {
        metric: metric(name)?,
        query,
        above: is_above.then_some(threshold),
        below: (!is_above).then_some(threshold),
        change: change.trim().parse().map_err(|_| usage)?,
    })
}

/// `mon-fri 08:00-18:00 Europe/Berlin min=5`; the days and the time zone are optional.
pub fn schedule(rule: &str) -> Result<ScalingSchedule, String> {
    let usage = "write [DAYS] FROM-UNTIL [ZONE] min=N, such as 'mon-fri 08:00-18:00 min=5'";
    let mut min = None;
    let mut period = None;
    let mut days = Vec::new();
    let mut time_zone = None;

    for word in rule.split_whitespace() {
        if let Some(count) = word.strip_prefix("min=") {
            min = Some(count.parse::<u32>().map_err(|_| usage)?);
        } else if word.contains(':') {
            let (from, until) = word.split_once('-').ok_or(usage)?;
            let until = if until == "24:00" { "00:00" } else { until };
            period = Some((typed::<TimeOfDay>(from)?, typed::<TimeOfDay>(until)?));
        } else if let Some(listed) = parse_days(word) {
            days = listed;
        } else if period.is_none() || time_zone.is_some() {
            return Err(format!("\"{word}\" is not a list of days; {usage}"));
        } else {
            time_zone = Some(word.to_owned());
        }
    }

    let (from, until) = period.ok_or(usage)?;
    let min = min.ok_or(usage)?;
    Ok(ScalingSchedule { days, from, until, time_zone, min })
}

/// `mon-fri`, `sat,sun` or `fri-mon`.
fn parse_days(ranges: &str) -> Option<Vec<ScalingDay>> {
    let position = |day: &str| DAYS.iter().position(|known| text(known).eq_ignore_ascii_case(day));
    let mut days = Vec::new();
    for range in ranges.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first = position(first)?;
        let last = position(last)?;
        days.extend((0..=(last + 7 - first) % 7).map(|offset| DAYS[(first + offset) % 7]));
    }
    Some(days)
}

fn metric(name: &str) -> Result<ScalingMetric, String> {
    let spelled = name.trim().to_ascii_lowercase().replace('-', "_");
    serde_json::from_value(spelled.into()).map_err(|_| {
        format!("\"{name}\" is not a metric; use cpu, memory, requests, query or average-query")
    })
}

fn with_query(rest: &str) -> (&str, Option<String>) {
    rest.split_once(':').map_or((rest, None), |(first, query)| (first, Some(query.to_owned())))
}

/// A finite number, which may end in `%` or `/s`.
pub fn number(value: &str) -> Result<f64, String> {
    let digits = value.trim().trim_end_matches('%').trim_end_matches("/s");
    let parsed = digits.trim().parse::<f64>().ok().filter(|number| number.is_finite());
    parsed.ok_or_else(|| format!("\"{value}\" is not a number"))
}

pub fn display_target(target: &ScalingTarget) -> String {
    format!("{}={}", target.metric.as_str(), target.metric.display(target.value))
}

pub fn display_step(step: &ScalingStep) -> String {
    let bound = |sign: char, value: Option<f64>| {
        value.map_or_else(String::new, |value| format!("{sign}{}", step.metric.display(value)))
    };
    let above = bound('>', step.above);
    let below = bound('<', step.below);
    format!("{}{above}{below}:{:+}", step.metric.as_str(), step.change)
}

pub fn display_schedule(schedule: &ScalingSchedule) -> String {
    let days = if schedule.days.is_empty() { "daily".to_owned() } else { text(&schedule.days) };
    let zone = schedule.time_zone.as_deref().unwrap_or("UTC");
    let ScalingSchedule { from, until, min, .. } = schedule;
    format!("{} {from}-{until} {zone} min={min}", days.replace(' ', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_parsed_and_shown() {
        assert_eq!(display_target(&target("CPU=60%").unwrap()), "cpu=60%");
        assert_eq!(display_target(&target("requests=200/s").unwrap()), "requests=200");
        let query = target("query=5:sum(job:depth{a=\"b\"})").unwrap();
        assert_eq!(query.query.as_deref(), Some("sum(job:depth{a=\"b\"})"));
        assert_eq!(display_step(&step("cpu>80%:+2").unwrap()), "cpu>80%:+2");
        assert_eq!(display_step(&step("memory<30:-1").unwrap()), "memory<30%:-1");
        let weekend = schedule("fri-sun 18:00-24:00 Europe/Berlin min=5").unwrap();
        assert_eq!(display_schedule(&weekend), "fri,sat,sun 18:00-00:00 Europe/Berlin min=5");
    }

    #[test]
    fn malformed_rules_are_refused() {
        for bad in ["", "cpu", "cpu=", "disk=5", "cpu=NaN", "cpu=inf"] {
            assert!(target(bad).is_err(), "{bad}");
        }
        for bad in ["cpu>80", "cpu=80:+1", "cpu>x:+1", "cpu>80:many"] {
            assert!(step(bad).is_err(), "{bad}");
        }
        for bad in ["08:00-18:00", "min=5", "weekdays 08:00-18:00 min=5", "8:00-9:00 min=1"] {
            assert!(schedule(bad).is_err(), "{bad}");
        }
    }
}
