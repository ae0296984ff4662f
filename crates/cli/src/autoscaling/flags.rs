//! The flags that describe a scaling group. Each serializes as the field of the spec that it sets.

use clap::{Args, ValueEnum};
use novacron_model::autoscaling::group::{MemberCheck, ScalingGroupSpec};
use novacron_model::autoscaling::policy::{
    PredictiveMode, ScalingPolicy, ScalingSchedule, ScalingStep, ScalingTarget,
};
use novacron_model::{Bytes, Seconds};

use super::rules;
use crate::args::{memory_size, typed};
use crate::partial::{Partial, field};

#[derive(Debug, Clone, Args)]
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

#[derive(Debug, Clone, Args)]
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

#[derive(Debug, Clone, Args)]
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

#[derive(Debug, Clone, Args)]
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
    unhealthy_timeout: Option<Seconds>,
}

#[derive(Debug, Clone, Args)]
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

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Predictive {
    #[value(alias = "true")]
    On,
    /// Record the predicted size without acting on it
    ForecastOnly,
    #[value(alias = "false")]
    Off,
}

impl From<Predictive> for PredictiveMode {
    fn from(flag: Predictive) -> Self {
        match flag {
            Predictive::On => Self::On,
            Predictive::ForecastOnly => Self::ForecastOnly,
            Predictive::Off => Self::Off,
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Check {
    /// The load balancer's health check, if the group has one
    Auto,
    /// The guest agent responds
    Agent,
    /// The guest runs
    Running,
}

impl From<Check> for MemberCheck {
    fn from(flag: Check) -> Self {
        match flag {
            Check::Auto => Self::Auto,
            Check::Agent => Self::Agent,
            Check::Running => Self::Running,
        }
    }
}

impl GroupFlags {
    /// The flags that were given, as a spec or a merge patch.
    pub fn spec(&self) -> Partial<ScalingGroupSpec> {
        let mut spec = Partial::<ScalingGroupSpec>::new();
        spec.set_some(field!(template), self.template.as_ref());
        spec.set_some(field!(template_version), self.template_version);
        spec.set_some(field!(load_balancer), self.load_balancer.as_ref());
        spec.set_some(field!(backend), self.backend.as_ref());
        spec.set_some(field!(warm), self.warm);
        spec.set_nonempty(field!(policy), self.policy.settings());

        spec.set_some(field!(health.check), self.health.check.map(MemberCheck::from));
        spec.set_some(field!(health.warm_up), self.health.warm_up);
        spec.set_some(field!(health.startup_timeout), self.health.startup_timeout);
        spec.set_some(field!(health.timeout), self.health.unhealthy_timeout);

        spec.set_some(field!(rollout.batch), self.rollout.batch);
        spec.set_some(field!(rollout.pause), self.rollout.pause);
        spec.set_some(field!(rollout.max_failures), self.rollout.max_failures);
        spec
    }
}

impl PolicyFlags {
    /// The given fields of `spec.policy`.
    pub fn settings(&self) -> Partial<ScalingPolicy> {
        let mut policy = Partial::<ScalingPolicy>::new();
        policy.set_some(field!(min), self.min);
        policy.set_some(field!(max), self.max);
        policy.set_some(field!(size), self.size);

        policy.set_nonempty(field!(targets), &self.targets);
        policy.set_nonempty(field!(steps), &self.steps);
        policy.set_nonempty(field!(schedules), &self.schedules);
        policy.set_some(field!(predictive), self.predictive.map(PredictiveMode::from));
        policy.set_some(field!(season), self.season);

        policy.set_some(field!(interval), self.interval);
        policy.set_some(field!(window), self.window);
        policy.set_some(field!(stabilization), self.stabilization);
        policy.set_some(field!(scale_out_cooldown), self.scale_out_cooldown);
        policy.set_some(field!(scale_in_cooldown), self.scale_in_cooldown);

        policy.set_some(field!(vertical?.max_cpus), self.vertical.max_cpus);
        policy.set_some(field!(vertical?.max_memory), self.vertical.max_memory);
        policy.set_some(field!(vertical?.utilization), self.vertical.utilization);
        policy
    }
}
