//! `cluster balance`: proposes and applies migrations that balance load across nodes.

use clap::Args;
use serde_json::{Value, json};

use crate::args::{WaitArgs, put};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::session::{Session, now};
use crate::table::{self, Column, text};
use crate::{output, task};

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

const MOVES: &[Column] = &[
    Column::new("VM", |each, _| text(each, "/vm/name")),
    Column::new("Project", |each, _| text(each, "/vm/project")),
    Column::new("From", |each, _| text(each, "/from")),
    Column::new("To", |each, _| text(each, "/to")),
    Column::new("Imbalance after", |each, _| share(&each["predicted"])).right(),
];

pub async fn run(session: &Session, args: &BalanceArgs) -> Result<()> {
    if !args.apply {
        let query = args.gain.map_or_else(String::new, |gain| format!("?gain={gain}"));
        let balance = session.client.get(&format!("{PATH}{query}")).await?;
        return output::value(session.format, &balance, || format_proposal(&balance));
    }
    let mut body = json!({});
    put(&mut body, "gain", args.gain);
    let answer = session.client.call(ApiRequest::post(PATH.to_owned(), &body)).await?;
    let Some(id) = answer.task.clone().filter(|_| !args.wait.no_wait) else {
        return task::wait_and_report(session, answer, &args.wait, "", None).await;
    };
    let done = task::done(session, &id, args.wait.timeout).await?;
    session.report(&text(&done, "/status/balance/summary"), &done)
}

fn format_proposal(balance: &Value) -> String {
    let moves = balance["moves"].as_array().map(Vec::as_slice).unwrap_or_default();
    let summary = text(balance, "/summary");
    if moves.is_empty() {
        return summary;
    }
    format!("{summary}\n\n{}\n\nadd --apply to migrate", table::list(MOVES, moves, now()))
}

/// Formats thousandths as a percentage: `5.9 %`.
fn share(thousandths: &Value) -> String {
    let share = thousandths.as_u64().unwrap_or(0);
    format!("{}.{} %", share / 10, share % 10)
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

    #[test]
    fn moves_are_listed_with_what_they_gain() {
        let vm = json!({"name": "web", "project": "team"});
        let each = json!({"vm": vm, "from": "a", "to": "b", "predicted": 59});
        let balance =
            json!({"summary": "1 move brings the imbalance from 41.9 % to 5.9 %", "moves": [each]});
        expect![[r"
            1 move brings the imbalance from 41.9 % to 5.9 %

            VM   PROJECT  FROM  TO  IMBALANCE AFTER
            web  team     a     b             5.9 %

            add --apply to migrate"]]
        .assert_eq(&format_proposal(&balance));
        assert_eq!([percent("10%"), percent("7")], [Ok(10), Ok(7)]);
        assert!(percent("0").is_err() && percent("much").is_err());
    }
}
