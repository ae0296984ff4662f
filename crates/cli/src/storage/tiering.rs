//! `novacron tiering …`: policies, their plans and their moves.

mod policy;
pub mod volume;

use clap::Subcommand;
use novacron_model::storage::tiering::report::{TierUsage, TieringPlan, TieringReport};
use novacron_model::storage::tiering::{StorageTier, TieringMove};
use novacron_model::{Object, ObjectRef, TieringPolicy};
use serde_json::json;

use crate::client::now;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, size, text};

#[derive(Debug, Clone, Subcommand)]
pub enum TieringCommand {
    /// Manage tiering policies
    #[command(subcommand)]
    Policy(Box<policy::PolicyCommand>),
    /// Show the use of each tier, and each policy's next and last moves with their reasons
    Plan,
    /// List the recorded moves of a policy, with their predicted and measured gains
    Moves {
        /// Name of the policy
        policy: String,
    },
}

const TIERS: &[Column<TierUsage>] = &[
    Column::new("Tier", |usage| text(&usage.tier)),
    Column::new("Pools", |usage| text(&usage.pools)),
    Column::number("Volumes", |usage| text(&usage.volumes)),
    Column::number("Used", |usage| size(usage.used)),
    Column::number("Free", |usage| {
        size((usage.tier != StorageTier::Archive).then_some(usage.free))
    }),
    Column::number("Monthly cost", |usage| {
        text(&usage.monthly_cost.map(|cost| format!("{cost:.2}")))
    }),
];

pub async fn run(session: &Session, command: TieringCommand) -> Result<()> {
    match command {
        TieringCommand::Policy(command) => policy::run(session, *command).await,
        TieringCommand::Plan => {
            let value = session.client.get("/v1/cluster/tiering-plan").await?;
            session.report(&format_report(&decode(&value)?), &value)
        }
        TieringCommand::Moves { policy } => {
            let found: Object<TieringPolicy> = session.get(&policy::NOUN, &policy).await?;
            let moves = &found.status.moves;
            let listing = if moves.is_empty() {
                format!("policy \"{policy}\" has not moved any volume")
            } else {
                table::lines(moves.iter().flat_map(format_move))
            };
            session.report(&listing, &json!(moves))
        }
    }
}

fn format_report(report: &TieringReport) -> String {
    let mut parts = vec![if report.tiers.is_empty() {
        "no pool has a tier; set one with `novacron pool set POOL --tier hot`".to_owned()
    } else {
        table::list(TIERS, &report.tiers, now())
    }];
    if let Some(saving) = report.monthly_saving {
        parts.push(format!("saving against the most expensive pool: {saving:.2} a month"));
    }

    parts.extend(report.plans.iter().map(format_plan));
    if report.plans.is_empty() {
        parts.push("no policies; create one with `novacron tiering policy create auto`".to_owned());
    }
    parts.join("\n\n")
}

fn format_plan(plan: &TieringPlan) -> String {
    let TieringPlan { policy, summary, volumes, method, budget_left, .. } = plan;
    let mut lines = vec![
        format!("policy \"{policy}\": {summary}"),
        format!("  volumes: {volumes}, prediction: {method}, budget left: {budget_left}"),
    ];

    let blocked =
        plan.blocked.iter().map(|entry| format!("{}: {}", name(&entry.volume), entry.reason));
    let sections: [(&str, Vec<String>); 3] = [
        ("next moves", plan.moves.iter().flat_map(format_move).collect()),
        ("cannot move", blocked.collect()),
        ("last moves", plan.recent.iter().flat_map(format_move).collect()),
    ];
    for (title, entries) in sections.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        lines.push(format!("{title}:"));
        lines.extend(entries.iter().map(|entry| format!("  {entry}")));
    }
    table::lines(lines)
}

fn name(volume: &ObjectRef) -> String {
    format!("{}/{}", text(&volume.project), volume.name)
}

fn format_move(entry: &TieringMove) -> Vec<String> {
    let TieringMove { from, to, bytes, reason, predicted_gain, .. } = entry;
    let volume = name(&entry.volume);
    let state = text(&entry.state);
    let route = format!("{from} ({}) -> {to} ({})", text(&entry.from_tier), text(&entry.to_tier));
    let when = entry.finished.map(|time| format!(" at {}", table::seconds(time)));
    let measured = entry.measured_gain.map(|gain| format!(", measured {gain:+}"));
    let mut lines = vec![
        format!("{volume}: {route}, {bytes}, {state}{}", when.unwrap_or_default()),
        format!("  {reason}; predicted gain {predicted_gain:+}{}", measured.unwrap_or_default()),
    ];
    lines.extend(entry.error.iter().map(|error| format!("  {error}")));
    lines
}
