//! `cluster balance`: proposes and applies migrations that balance load across nodes.

use clap::{Args, ValueEnum};
use novacron_model::compute::balance::{
    Balance, BalanceLoad, Move, Rebalancer, RebalancerSettings,
};
use novacron_model::request::BalanceRequest;
use novacron_model::{Object, Seconds, Task};

use crate::args::{WaitArgs, typed};
use crate::client::path::query;
use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::partial::field;
use crate::session::Session;
use crate::table::{self, Column, text};
use crate::task;

const PATH: &str = "/v1/cluster/balance";

#[derive(Debug, Clone, Args)]
pub struct BalanceArgs {
    /// Reduce the imbalance by this many percentage points [default: as far as worthwhile]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    gain: Option<u32>,
    /// Measure of a node's load [default: allocated]
    #[arg(long, value_enum)]
    load: Option<Load>,
    /// Migrate at most this many VMs [default: 32]
    #[arg(long, value_name = "N")]
    max_moves: Option<u32>,
    /// Perform the proposed migrations
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Load {
    /// The CPU and memory that are allocated to VMs
    Allocated,
    /// The CPU and memory that VMs use
    Measured,
    /// The memory that VMs use, and their forecast CPU peak in the next hour
    Forecast,
}

impl From<Load> for BalanceLoad {
    fn from(flag: Load) -> Self {
        match flag {
            Load::Allocated => Self::Allocated,
            Load::Measured => Self::Measured,
            Load::Forecast => Self::Forecast,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub struct RebalancerArgs {
    /// Start at most this many migrations in any one period; 0 turns it off
    #[arg(long, value_name = "N")]
    moves: Option<u32>,
    /// Period of the budget [initially: 1h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    period: Option<Seconds>,
    /// Measure of a node's load [initially: measured]
    #[arg(long, value_enum)]
    load: Option<Load>,
    /// Imbalance from which it acts [initially: 10%]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    threshold: Option<u32>,
}

const MOVES: &[Column<Move>] = &[
    Column::new("VM", |entry| text(&entry.vm.name)),
    Column::new("Project", |entry| text(&entry.vm.project)),
    Column::new("From", |entry| text(&entry.from)),
    Column::new("To", |entry| text(&entry.to)),
    Column::number("Imbalance after", |entry| format_thousandths(entry.predicted)),
];

pub async fn run(session: &Session, args: &BalanceArgs) -> Result<()> {
    let load = args.load.map(BalanceLoad::from);
    if !args.apply {
        let params = [
            ("gain", args.gain.map(|gain| gain.to_string())),
            ("load", load.map(|load| text(&load))),
            ("max_moves", args.max_moves.map(|moves| moves.to_string())),
        ];
        let query =
            query(params.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))));
        let balance = session.client.get(&format!("{PATH}{query}")).await?;
        return session.print(&balance, format_proposal);
    }

    let body = BalanceRequest { gain: args.gain, load, max_moves: args.max_moves };
    let response = session.client.call(ApiRequest::post(PATH.to_owned(), &body)).await?;
    let Some(id) = response.task.clone().filter(|_| !args.wait.no_wait) else {
        return task::wait_and_report(session, response, &args.wait, "", None).await;
    };

    let done = task::done(session, &id, args.wait.timeout).await?;
    session.print(&done, |task: &Object<Task>| {
        text(&task.status.balance.as_ref().map(|balance| &balance.summary))
    })
}

/// Changes the settings that were given, and shows all.
pub async fn rebalancer(session: &Session, args: &RebalancerArgs) -> Result<()> {
    const REBALANCER: &str = "/v1/cluster/rebalancer";
    let mut status = session.client.get(REBALANCER).await?;

    // `PUT` replaces all settings, so those that this version does not know are sent back.
    let current = field!(Rebalancer, settings).partial(&status);
    let mut settings = current.clone();
    settings.set_some(field!(moves), args.moves);
    settings.set_some(field!(period), args.period);
    settings.set_some(field!(load), args.load.map(BalanceLoad::from));
    settings.set_some(field!(threshold), args.threshold);
    if settings != current {
        let call = ApiRequest::new(http::Method::PUT, REBALANCER).json(&settings);
        status = session.client.call(call).await?.value;
    }

    session.print(&status, |status: &Rebalancer| {
        let RebalancerSettings { moves, period, load, threshold } = status.settings;
        if moves == 0 {
            return "automatic rebalancing is off; turn it on with --moves N".to_owned();
        }
        format!(
            "rebalancing {} load from an imbalance of {threshold} %; {} of {moves} moves per {} left",
            text(&load),
            status.moves_left,
            table::duration(period.0.saturating_mul(1000)),
        )
    })
}

fn format_proposal(balance: &Balance) -> String {
    let Balance { summary, moves, .. } = balance;
    if moves.is_empty() {
        return summary.clone();
    }
    format!("{summary}\n\n{}\n\nadd --apply to migrate", table::list(MOVES, moves, now()))
}

/// Formats thousandths as a percentage: `5.9 %`.
fn format_thousandths(thousandths: u32) -> String {
    format!("{}.{} %", thousandths / 10, thousandths % 10)
}

/// Parses a percentage written as `10%` or `10`.
fn percent(text: &str) -> std::result::Result<u32, String> {
    let number = text.strip_suffix('%').unwrap_or(text).trim_end().parse().ok();
    number
        .filter(|number| (1..=100).contains(number))
        .ok_or("expected a value from 1% to 100%".to_owned())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;
    use crate::decode::decode;

    #[test]
    fn moves_show_the_predicted_imbalance() {
        let vm = json!({"kind": "vm", "uid": uuid::Uuid::nil(), "name": "web", "project": "team"});
        let entry = json!({"vm": vm, "from": "a", "to": "b", "predicted": 59});
        let balance = json!({"summary": "1 move brings the imbalance from 41.9 % to 5.9 %",
            "before": 419, "predicted": 59, "moves": [entry]});
        expect![[r"
            1 move brings the imbalance from 41.9 % to 5.9 %

            VM   PROJECT  FROM  TO  IMBALANCE AFTER
            web  team     a     b             5.9 %

            add --apply to migrate"]]
        .assert_eq(&format_proposal(&decode(&balance).unwrap()));
        assert_eq!([percent("10%"), percent("7")], [Ok(10), Ok(7)]);
        assert!(percent("0").is_err() && percent("much").is_err());
    }
}
