//! `novacron scaling-group …`

use clap::{Args, Subcommand, ValueEnum};
use novacron_model::autoscaling::group::{MemberSpread, ScalingGroupSpec, ScalingMember};
use novacron_model::autoscaling::policy::{PredictiveMode, ScalingDecision, ScalingInput};
use novacron_model::{Object, ScalingGroup};

use super::flags::GroupFlags;
use super::rules;
use super::simulate::{self, SimulateArgs};
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, lines, seconds, text};
use crate::verbs::{Help, Resource, StandardCommand};

pub(super) const GROUP: ResourceKind<ScalingGroup> = ResourceKind::new(ScalingGroup::COLUMNS);

#[derive(Debug, Clone, Subcommand)]
pub enum ScalingGroupCommand {
    #[command(flatten)]
    Standard(Box<StandardCommand<ScalingGroup>>),
    /// List a group's latest scaling decisions, with their inputs and reasons
    Decisions {
        /// Name of the scaling group
        #[arg(value_name = "SCALING-GROUP")]
        name: String,
    },
    /// Continue a group or rollout that halted because its members failed
    Retry {
        /// Name of the scaling group
        #[arg(value_name = "SCALING-GROUP")]
        name: String,
    },
    /// Replay a scaling policy on past load (dry run)
    Simulate(Box<SimulateArgs>),
}

impl ScalingGroupCommand {
    pub(crate) async fn run(self, session: &Session) -> Result<()> {
        match self {
            Self::Standard(command) => Box::pin(command.run(session)).await,
            Self::Decisions { name } => {
                let group = session.read(&GROUP, &name).await?;
                let decisions =
                    field!(Object<ScalingGroup>, status.decisions).get(&group).as_array();
                session.print_list(DECISION_COLUMNS, decisions.map_or(&[][..], Vec::as_slice))
            }
            Self::Retry { name } => {
                let path = format!("{}/retry", GROUP.path(&session.project, &name));
                let response =
                    session.client.call(ApiRequest::new(http::Method::POST, path)).await?;
                session.report(&format!("{} continues", GROUP.display_name(&name)), &response.value)
            }
            Self::Simulate(args) => simulate::run(session, &args).await,
        }
    }
}

impl Resource for ScalingGroup {
    const HELP: Help = Help {
        placeholder: "SCALING-GROUP",
        create: "Create a group of VMs that is sized automatically",
        list: "List scaling groups",
        set: "Change a group's limits, policy or template",
        delete: "Delete scaling groups and their unprotected members",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |group| text(&group.status.state)),
        Column::detail("Reason", |group| text(&group.status.reason)),
        Column::number("Serving", |group| {
            format!("{}/{}", group.status.serving, group.status.desired)
        }),
        Column::number("Warm", |group| format!("{}/{}", group.status.warm, group.spec.warm)),
        Column::new("Limits", |group| {
            format!("{}-{}", group.spec.policy.min, group.spec.policy.max)
        }),
        Column::new("Template", template),
        Column::list_only("Policy", |group| text(&rules(group, false))),
        Column::detail("Policy", |group| lines(rules(group, true))),
        Column::detail("Load balancer", |group| text(&group.spec.load_balancer)),
        Column::detail("Start-up", |group| {
            text(&group.status.fleet.startup.map(|time| format!("{} s", time.0)))
        }),
        Column::detail("Members", |group| lines(group.status.fleet.members.iter().map(member))),
        Column::detail("Last decision", |group| {
            let last = group.status.decisions.last();
            text(&last.map(|decision| format!("{}: {}", change(decision), decision.reason)))
        }),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SetFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<ScalingGroupSpec>> {
        if flags.group.template.is_none() || flags.group.policy.max.is_none() {
            return Err(Failure::usage("a scaling group needs --template and --max"));
        }
        Ok(flags.group.spec().with(field!(spread), MemberSpread::from(flags.spread)))
    }

    fn set_spec(flags: &SetFlags) -> Result<Partial<ScalingGroupSpec>> {
        let mut spec = flags.group.spec();
        // A version number belongs to the previous template.
        if flags.group.template.is_some() && flags.group.template_version.is_none() {
            spec.clear(field!(template_version));
        }

        for setting in &flags.clear {
            match setting {
                Setting::Targets => spec.clear(field!(policy.targets)),
                Setting::Steps => spec.clear(field!(policy.steps)),
                Setting::Schedules => spec.clear(field!(policy.schedules)),
                Setting::Season => spec.clear(field!(policy.season)),
                Setting::Size => spec.clear(field!(policy.size)),
                Setting::Vertical => spec.clear(field!(policy.vertical)),
                Setting::Lb => {
                    spec.clear(field!(load_balancer));
                    spec.clear(field!(backend));
                }
                Setting::TemplateVersion => spec.clear(field!(template_version)),
            }
        }
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    #[command(flatten)]
    group: GroupFlags,
    /// Failure domains over which members are spread
    #[arg(long, value_enum, default_value_t = Spread::Node)]
    spread: Spread,
}

#[derive(Debug, Clone, Args)]
pub struct SetFlags {
    #[command(flatten)]
    group: GroupFlags,
    /// Remove a setting; may be repeated
    #[arg(long, value_enum, value_name = "SETTING")]
    clear: Vec<Setting>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Spread {
    Node,
    Zone,
    None,
}

impl From<Spread> for MemberSpread {
    fn from(flag: Spread) -> Self {
        match flag {
            Spread::Node => Self::Node,
            Spread::Zone => Self::Zone,
            Spread::None => Self::None,
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Setting {
    Targets,
    Steps,
    Schedules,
    Season,
    Size,
    Vertical,
    Lb,
    TemplateVersion,
}

const DECISION_COLUMNS: &[Column<ScalingDecision>] = &[
    Column::new("Time", |decision| seconds(decision.time)),
    Column::new("Size", change),
    Column::new("Inputs", |decision| {
        let measured = decision.inputs.iter().map(input);
        let predicted = decision.predicted.map(|size| format!("predicted {size}"));
        text(&measured.chain(predicted).collect::<Vec<_>>())
    }),
    Column::new("Reason", |decision| decision.reason.clone()),
];

fn change(decision: &ScalingDecision) -> String {
    format!("{} → {}", decision.from, decision.to)
}

fn input(input: &ScalingInput) -> String {
    let value =
        input.value.map_or_else(|| "missing".to_owned(), |value| input.metric.display(value));
    let note = if input.value.is_some() && !input.complete { " (incomplete)" } else { "" };
    format!("{} {value}{note}", input.metric.as_str())
}

fn template(group: &Object<ScalingGroup>) -> String {
    let wanted = group.status.fleet.wanted.as_ref();
    wanted.map_or_else(
        || text(&group.spec.template),
        |template| format!("{}@{}", template.name, template.version),
    )
}

fn member(member: &ScalingMember) -> String {
    let ScalingMember { name, template, phase, .. } = member;
    format!("{name}  {}  {}@{}", text(phase), template.name, template.version)
}

/// The rules of the policy. Without `detailed`, steps and schedules are only named.
fn rules(group: &Object<ScalingGroup>, detailed: bool) -> Vec<String> {
    let policy = &group.spec.policy;
    let with_query = |rule: String, query: Option<&String>| match query {
        Some(query) if detailed => format!("{rule}:{}", one_line(query)),
        _ => rule,
    };

    let mut all = Vec::new();
    for target in &policy.targets {
        all.push(with_query(rules::display_target(target), target.query.as_ref()));
    }
    if detailed {
        for step in &policy.steps {
            all.push(with_query(rules::display_step(step), step.query.as_ref()));
        }
        all.extend(policy.schedules.iter().map(rules::display_schedule));
    }

    let others = [
        (!detailed && !policy.steps.is_empty(), "steps"),
        (!detailed && !policy.schedules.is_empty(), "schedules"),
        (policy.predictive == PredictiveMode::On, "predictive"),
        (policy.predictive == PredictiveMode::ForecastOnly, "forecast-only"),
        (policy.vertical.is_some(), "vertical"),
    ];
    all.extend(others.into_iter().filter(|(used, _)| *used).map(|(_, name)| name.to_owned()));
    all
}
