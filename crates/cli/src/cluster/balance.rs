//! `cluster balance`: proposes and applies migrations that balance load across nodes.

use clap::Args;
use novacron_model::compute::balance::{Balance, Move};
use novacron_model::{Object, Task};
use serde_json::json;

use crate::args::{WaitArgs, put};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::session::{Session, now};
use crate::table::{self, Column, text};
use crate::task;

const PATH: &str = "/v1/cluster/balance";

#[derive(Debug, Clone, Args)]
pub struct BalanceArgs {
    /// Reduce the imbalance by this many percentage points [default: as far as worthwhile]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    gain: Option<u32>,
    /// Perform the proposed migrations
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

const MOVES: &[Column<Move>] = &[
    Column::new("VM", |entry| text(&entry.vm.name)),
    Column::new("Project", |entry| text(&entry.vm.project)),
    Column::new("From", |entry| text(&entry.from)),
    Column::new("To", |entry| text(&entry.to)),
    Column::number("Imbalance after", |entry| format_thousandths(entry.predicted)),
];

pub async fn run(session: &Session, args: &BalanceArgs) -> Result<()> {
    if !args.apply {
        let query = args.gain.map_or_else(String::new, |gain| format!("?gain={gain}"));
        let balance = session.client.get(&format!("{PATH}{query}")).await?;
        return session.print(&balance, format_proposal);
    }
    let mut body = json!({});
    put(&mut body, "gain", args.gain);
    let response = session.client.call(ApiRequest::post(PATH.to_owned(), &body)).await?;
    let Some(id) = response.task.clone().filter(|_| !args.wait.no_wait) else {
        return task::wait_and_report(session, response, &args.wait, "", None).await;
    };
    let done = task::done(session, &id, args.wait.timeout).await?;
    session.print(&done, |task: &Object<Task>| {
        text(&task.status.balance.as_ref().map(|balance| &balance.summary))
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
    number.filter(|it| (1..=100).contains(it)).ok_or("expected a value from 1% to 100%".to_owned())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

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
