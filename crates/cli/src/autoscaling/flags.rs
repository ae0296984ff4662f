//! The flags that describe a scaling group. Each serializes as the field of the spec that it sets.

use clap::{Args, ValueEnum};
use novacron_model::autoscaling::policy::{ScalingSchedule, ScalingStep, ScalingTarget};
use novacron_model::{Bytes, Seconds};
use serde::Serialize;
use serde_json::Value;

use super::rules;
use crate::args::{memory_size, typed};

#[derive(Debug, Clone, Args, Serialize)]
pub struct GroupFlags {
    /// Template that members are created from; changing it starts a rollout
    #[arg(long, value_name = "TEMPLATE")]
    pub template: Option<String>,
    /// Use this version of the template instead of following the latest
    #[arg(long, value_name = "N")]
    pub template_version: Option<u64>,
    /// Register members with this load balancer
    #[arg(long = "lb", value_name = "NAME")]
    load_balancer: Option<String>,
    /// Backend of the load balancer [default: its first]
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// Number of booted, paused members to keep in reserve [default: 0]
    #[arg(long, value_name = "N")]
    warm: Option<u32>,
    #[command(flatten)]
    pub policy: PolicyFlags,
    #[command(flatten)]
    health: HealthFlags,
    #[command(flatten)]
    rollout: RolloutFlags,
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct PolicyFlags {
    /// Fewest members [default: 1]
    #[arg(long, value_name = "N")]
    min: Option<u32>,
    /// Most members
    #[arg(long, value_name = "N")]
    pub max: Option<u32>,
    /// Size of a group without targets and steps [default: the minimum]
    #[arg(long, value_name = "N")]
    size: Option<u32>,
    /// Track a value per member (cpu=60%, memory=70%, requests=200, query=50:PROMQL); may be
    /// repeated
    #[arg(long = "target", value_name = "METRIC=VALUE", value_parser = rules::target)]
    targets: Vec<ScalingTarget>,
    /// Add or remove members beyond a threshold ('cpu>80:+2', 'cpu<30:-1'); may be repeated
    #[arg(long = "step", value_name = "RULE", value_parser = rules::step)]
    steps: Vec<ScalingStep>,
    /// Raise the minimum at certain times ('mon-fri 08:00-18:00 Europe/Berlin min=5'); may be
    /// repeated
    #[arg(long = "schedule", value_name = "RULE", value_parser = rules::schedule)]
    schedules: Vec<ScalingSchedule>,
    /// Add members ahead of the forecast load
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1, default_missing_value = "on")]
    predictive: Option<Predictive>,
    /// Length of the load's period [default: detect days and weeks]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    season: Option<Seconds>,
    /// Time between evaluations [default: 15s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    interval: Option<Seconds>,
    /// Time over which metrics are averaged [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    window: Option<Seconds>,
    /// Shrink only to the largest size that was needed during this time [default: 5m]
    #[arg(long, alias = "stabilisation", value_name = "DURATION", value_parser = typed::<Seconds>)]
    stabilization: Option<Seconds>,
    /// Minimum time between two scale-outs [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    scale_out_cooldown: Option<Seconds>,
    /// Minimum time from any change of the size to a scale-in [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    scale_in_cooldown: Option<Seconds>,
    #[command(flatten)]
    vertical: VerticalFlags,
}

#[derive(Debug, Clone, Args, Serialize)]
struct VerticalFlags {
    /// Scale vertically: hot-plug CPUs into members, up to this number
    #[arg(long, value_name = "N")]
    max_cpus: Option<u32>,
    /// Scale vertically: hot-plug memory into members, up to this size
    #[arg(long, value_name = "SIZE", value_parser = memory_size)]
    max_memory: Option<Bytes>,
    /// Utilization that vertical scaling maintains [default: 70%]
    #[arg(long, value_name = "PERCENT", value_parser = rules::number)]
    utilization: Option<f64>,
}

#[derive(Debug, Clone, Args, Serialize)]
struct HealthFlags {
    /// Health check for running members [default: auto]
    #[arg(long = "health-check", value_enum, value_name = "CHECK")]
    check: Option<Check>,
    /// Minimum time from the start of a guest until it serves or is paused [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    warm_up: Option<Seconds>,
    /// Give up a new member that is not healthy after this time [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    startup_timeout: Option<Seconds>,
    /// Replace a member that is unhealthy for this long [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    #[serde(rename = "timeout")]
    unhealthy_timeout: Option<Seconds>,
}

#[derive(Debug, Clone, Args, Serialize)]
struct RolloutFlags {
    /// Number of members that a rollout replaces at once [default: 1]
    #[arg(long = "rollout-batch", value_name = "N")]
    batch: Option<u32>,
    /// Time that a new member must be healthy before an old one is removed [default: 30s]
    #[arg(long = "rollout-pause", value_name = "DURATION", value_parser = typed::<Seconds>)]
    pause: Option<Seconds>,
    /// Give up a new template version after this many failed members [default: 3]
    #[arg(long, value_name = "N")]
    max_failures: Option<u32>,
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Predictive {
    #[value(alias = "true")]
    On,
    /// Record the predicted size without acting on it
    ForecastOnly,
    #[value(alias = "false")]
    Off,
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Check {
    /// The load balancer's health check, if the group has one
    Auto,
    /// The guest agent responds
    Agent,
    /// The guest runs
    Running,
}

/// The flags that were given, as a spec or a merge patch.
pub fn given(flags: &impl Serialize) -> Value {
    let mut value = serde_json::to_value(flags).unwrap_or_default();
    prune(&mut value);
    value
}

/// Removes nulls, and the lists and objects that are then empty. Returns whether anything is left.
fn prune(value: &mut Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| prune(field));
            !fields.is_empty()
        }
        Value::Array(items) => !items.is_empty(),
        other => !other.is_null(),
    }
}
