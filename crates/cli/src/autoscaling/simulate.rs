//! `novacron scaling-group simulate`: replays a policy on the load in a file.

use std::path::PathBuf;

use clap::Args;
use novacron_model::autoscaling::policy::{MEMBERS_MAX, ScalingPolicy};
use novacron_model::autoscaling::simulation::{
    ScalingOutcome, ScalingSimulation, ScalingSimulationRequest, VALUES_MAX,
};
use novacron_model::{Seconds, Time};

use super::flags::PolicyFlags;
use super::group::GROUP;
use super::rules;
use crate::args::typed;
use crate::client::{ApiRequest, segment};
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::series::{ReadOptions, Usage, file};
use crate::session::Session;
use crate::table::{self, Column, text};

#[derive(Debug, Clone, Args)]
pub struct SimulateArgs {
    /// Start from this group's policy and measured start-up time
    #[arg(value_name = "SCALING-GROUP")]
    name: Option<String>,
    /// The load of the whole group, in the metric's unit: CSV or JSON
    #[arg(long, value_name = "FILE")]
    series: PathBuf,
    #[command(flatten)]
    reading: ReadOptions,
    /// Multiply the load by this factor
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = rules::number)]
    scale: f64,
    /// Time until a new member serves [default: the group's, or 5m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    startup: Option<Seconds>,
    /// Load above which a member is overloaded [default: the target]
    #[arg(long, value_name = "VALUE", value_parser = rules::number)]
    capacity: Option<f64>,
    #[command(flatten)]
    policy: PolicyFlags,
}

pub async fn run(session: &Session, args: &SimulateArgs) -> Result<()> {
    let usage = Usage { steps_max: VALUES_MAX, holds_values: true };
    let series = file::read(&args.series, &args.reading, usage)?;

    // The flags replace the settings of the group, if one is named.
    let mut policy = Partial::<ScalingPolicy>::new().with(field!(max), MEMBERS_MAX);
    let mut startup = args.startup;
    if let Some(name) = &args.name {
        let group = session.get(&GROUP, name).await?;
        policy = Partial::from_model(&group.spec.policy);
        startup = startup.or(group.status.fleet.startup);
    }
    policy.extend(args.policy.settings());

    let has_rules =
        policy.has(field!(targets)) || policy.has(field!(steps)) || policy.has(field!(schedules));
    if args.name.is_none() && !has_rules {
        return Err(Failure::usage("there is no policy to simulate")
            .hint("name a scaling group, or add a rule such as --target cpu=60%"));
    }

    let scale = |value: &Option<f64>| value.map(|value| value * args.scale);
    let values = file::round_to_fit(&series.values.iter().map(scale).collect::<Vec<_>>())?;
    let mut body = Partial::<ScalingSimulationRequest>::new();
    body.set(field!(policy), policy);
    body.set(field!(values), values);
    body.set(field!(step), series.step);
    body.set_some(field!(start), series.start);
    body.set_some(field!(startup), startup);
    body.set_some(field!(capacity), args.capacity);

    let path = format!("/v1/projects/{}/scaling-simulations", segment(&session.project));
    let response = session.client.call(ApiRequest::post(path, &body)).await?;
    session.print(&response.value, summary)
}

const COLUMNS: &[Column<(String, ScalingOutcome)>] = &[
    Column::new("Rule", |(name, _)| name.clone()),
    Column::number("VM-hours", |(_, outcome)| format!("{:.1}", outcome.vm_hours)),
    Column::number("Under-provisioned", |(_, outcome)| {
        format!("{:.2}%", outcome.under_provisioned)
    }),
    Column::number("Scale-outs", |(_, outcome)| text(&outcome.scale_outs)),
    Column::number("Scale-ins", |(_, outcome)| text(&outcome.scale_ins)),
];

fn summary(result: &ScalingSimulation) -> String {
    let rows = [
        ("this policy".to_owned(), result.policy),
        (format!("Kubernetes HPA, target {:.1}", result.hpa_target), result.hpa),
    ];
    let mut lines = vec![
        table::list(COLUMNS, &rows, Time::default()),
        format!("Exactly following the load takes {:.1} VM-hours.", result.ideal_vm_hours),
    ];
    if result.above_max > 0.0 {
        let share = result.above_max;
        lines.push(format!(
            "The load exceeds the maximum size {share:.1}% of the time; see --scale."
        ));
    }
    lines.join("\n")
}
