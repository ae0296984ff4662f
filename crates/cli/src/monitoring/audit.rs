//! `novacron audit …`: lists, verifies and exports the hash-chained audit log.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use novacron_model::AuditEntry;
use novacron_model::monitoring::audit::AuditResult;
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification, Verifier};
use serde_json::{Value, json};

use crate::args::typed;
use crate::client::path::query;
use crate::decode::decode;
use crate::failure::{FAILED, Failure, Result};
use crate::monitoring::history::{self, ExportArgs, FindArgs, Stream};
use crate::output;
use crate::session::Session;
use crate::table::{self, Column, seconds, text};

const COLUMNS: &[Column<AuditEntry>] = &[
    Column::new("Time", |entry| seconds(entry.time)),
    Column::new("By", format_actor),
    Column::new("Action", action),
    Column::new("Object", |entry| table::reference(entry.object.as_ref())),
    Column::new("Changes", changes),
];

#[derive(Debug, Clone, Subcommand)]
pub enum AuditCommand {
    /// List audit log entries: actor, action, time and source address
    List(FindArgs),
    /// Verify that no audit log entry was removed, altered or reordered
    Verify(VerifyArgs),
    /// Export the audit log as JSON Lines, including the hash chain
    Export(ExportArgs),
}

#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// Verify an exported file offline instead of the server's log
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Require this entry, as printed by an earlier `verify`, to be present and unchanged
    #[arg(long, value_name = "NUMBER:HASH", value_parser = typed::<Head>)]
    head: Option<Head>,
}

pub async fn run(session: &Session, command: AuditCommand) -> Result<()> {
    match command {
        AuditCommand::List(args) => {
            history::list(session, Stream::Audit, &args, COLUMNS, "no audit log entries found")
                .await
        }
        AuditCommand::Export(args) => history::save(session, Stream::Audit, &args).await,
        AuditCommand::Verify(VerifyArgs { file: Some(file), head }) => {
            report(session, &verify_file(&file, head)?)
        }
        AuditCommand::Verify(VerifyArgs { file: None, head }) => {
            let head = head.map(|head| head.to_string());
            let pairs = head.iter().map(|head| ("head", head.as_str()));
            let path = format!("/v1/history/audit/verification{}", query(pairs));
            report(session, &decode(&session.client.get(&path).await?)?)
        }
    }
}

fn verify_file(path: &Path, head: Option<Head>) -> Result<Verification> {
    let unreadable = |why: &dyn std::fmt::Display| {
        Failure::usage(format!("{} cannot be read: {why}", path.display()))
    };
    let file = File::open(path).map_err(|error| unreadable(&error))?;
    let mut verifier = Verifier::expecting(head.into_iter().collect());
    for line in BufReader::new(file).lines() {
        let line = line.map_err(|error| unreadable(&error))?;
        let line: ChainEntry = serde_json::from_str(&line).map_err(|error| unreadable(&error))?;
        verifier.check_entry(&line);
    }
    Ok(verifier.end())
}

/// Prints the verification result, then fails if it contains any fault.
fn report(session: &Session, verification: &Verification) -> Result<()> {
    output::value(session.format, &json!(verification), || format_verification(verification))?;
    if verification.faults.is_empty() { Ok(()) } else { Err(Failure::silent(FAILED)) }
}

fn format_verification(verification: &Verification) -> String {
    let (Some(first), Some(head)) = (verification.first, verification.head) else {
        return "there are no entries".to_owned();
    };

    let mut lines: Vec<String> = verification.faults.iter().map(ToString::to_string).collect();
    if lines.is_empty() {
        lines.push(format!("verified {} entries, starting at entry {first}", verification.entries));
        lines.push(
            "this hash covers the whole log; store it elsewhere and check it later with --head"
                .to_owned(),
        );
    }
    lines.push(head.to_string());
    lines.join("\n")
}

fn format_actor(entry: &AuditEntry) -> String {
    let actor = match &entry.user {
        Some(user) if user.name.as_str() != entry.actor => {
            format!("{} of {}", entry.actor, user.name)
        }
        _ => text(&entry.actor),
    };
    match entry.address {
        None => actor,
        Some(address) => format!("{actor} ({address})"),
    }
}

fn action(entry: &AuditEntry) -> String {
    match entry.result {
        AuditResult::Done => entry.action.clone(),
        AuditResult::Denied => format!("{} denied", entry.action),
    }
}

/// Formats an entry's changes (`cpus 2 → 4, protected true`), or the repeat count of a denied
/// request.
fn changes(entry: &AuditEntry) -> String {
    if entry.count > 1 {
        return format!("{} times", entry.count);
    }
    let changes = entry.changes.iter().map(|change| {
        let field = change.field.strip_prefix("spec.").unwrap_or(&change.field);
        match (&change.before, &change.after) {
            (Some(before), Some(after)) => format!("{field} {} → {}", plain(before), plain(after)),
            (None, Some(after)) => format!("{field} {}", plain(after)),
            _ => format!("no {field}"),
        }
    });
    text(&changes.collect::<Vec<_>>())
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;

    use super::*;

    #[test]
    fn entries_are_a_line_each() {
        let object = json!({"kind": "vm", "name": "web", "uid": uuid::Uuid::nil()});
        let entries = [
            json!({"time": "2026-01-31T12:00:00.123Z", "actor": "ana", "address": "10.0.0.7",
                "node": "n1", "action": "vm.update", "object": object, "result": "done",
                "changes": [{"field": "spec.cpus", "before": 2, "after": 4},
                    {"field": "meta.labels.tier", "before": "web"}]}),
            json!({"time": "2026-01-31T12:00:01Z", "actor": "token ci", "user": {"name": "ana"},
                "node": "n1", "action": "vm.delete",
                "result": "denied", "count": 17}),
        ];
        expect![[r"
            TIME                  BY               ACTION            OBJECT  CHANGES
            2026-01-31T12:00:00Z  ana (10.0.0.7)   vm.update         vm/web  cpus 2 → 4, no meta.labels.tier
            2026-01-31T12:00:01Z  token ci of ana  vm.delete denied  -       17 times"]]
        .assert_eq(&table::list_json(COLUMNS, &entries, Time(0)));
    }

    #[test]
    fn verification_prints_the_chain_head() {
        let head = Head { sequence: 9, hash: novacron_model::monitoring::chain::Hash::default() };
        let whole =
            Verification { entries: 9, first: Some(1), head: Some(head), faults: Vec::new() };
        assert!(format_verification(&whole).ends_with(&format!("--head\n9:{}", "0".repeat(64))));
        assert_eq!(format_verification(&Verification::default()), "there are no entries");
    }
}
