//! `novacron db …`: maintains the history databases directly, even if no server runs or can start.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use novacron_cli::{Globals, confirm, print};
use novacron_cluster::clock;
use novacron_history::{Database, Schema, oldest};
use novacron_model::monitoring::chain::{Head, Verification};
use novacron_model::monitoring::history::Stream;
use serde_json::{Value, json};

use crate::config::Config;
use crate::{data_dir, history};

#[derive(Subcommand)]
pub enum Command {
    /// Show the schema version and the applied migrations
    Status(Selection),
    /// Migrate the schema to this release's version; the server also does this at startup
    Migrate(Selection),
    /// Roll back the schema for an older release
    Revert {
        #[command(flatten)]
        selection: Selection,
        /// Schema version to roll back to; 0 deletes the whole history
        #[arg(long, value_name = "VERSION")]
        to: i64,
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
    /// Verify that no history entry was removed, altered or reordered
    Verify {
        #[command(flatten)]
        selection: Selection,
        /// Require this audit entry, as printed by `audit verify`, to be present and unchanged
        #[arg(long, value_name = "NUMBER:HASH")]
        head: Option<Head>,
    },
}

/// Selects the databases: by default the embedded one and the one in the settings.
#[derive(Args)]
pub struct Selection {
    /// Server settings file (TOML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Use only this PostgreSQL database
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

/// Runs the command on each selected database, and prints a report of each.
pub async fn run(command: Command, globals: &Globals) -> Result<()> {
    let (selection, exclusive) = match &command {
        Command::Status(selection) | Command::Verify { selection, .. } => (selection, false),
        Command::Migrate(selection) | Command::Revert { selection, .. } => (selection, true),
    };
    let databases = open(selection, globals, exclusive).await?;

    let mut reports = Vec::new();
    let mut intact = true;
    for (name, database) in &databases {
        let mut report = json!({ "database": name });
        match &command {
            Command::Status(_) => {}
            Command::Migrate(_) => database.migrate_up().await?,
            Command::Revert { to, yes, .. } => {
                let question = format!("All history in {name} will be deleted. Continue?");
                let keeps_history = *to > 0;
                confirm(&question, *yes || keeps_history)
                    .map_err(|declined| anyhow::anyhow!(declined.to_string()))?;
                database.migrate_down(*to).await?;
            }
            Command::Verify { selection, head } => {
                let verified = verify(database, selection, *head).await?;
                intact &= verified.iter().all(|(_, verified)| verified.faults.is_empty());
                report["streams"] =
                    verified.into_iter().map(|(name, verified)| (name, json!(verified))).collect();
            }
        }

        let schema = database.schema().await?;
        report["schema"] = json!({ "version": schema.version, "wanted": schema.wanted });
        reports.push((report, schema));
    }

    let value = reports.iter().map(|(report, _)| report.clone()).collect();
    let text = || reports.iter().map(format_report).collect::<Vec<_>>().join("\n");
    print(globals.output, &value, text).map_err(|failure| anyhow::anyhow!(failure.message))?;

    if !intact {
        bail!("history verification failed");
    }
    Ok(())
}

/// Opens the selected databases, each with its name for the report. With `exclusive`, refuses the
/// embedded one while a server uses it.
async fn open(
    selection: &Selection,
    globals: &Globals,
    exclusive: bool,
) -> Result<Vec<(String, Database)>> {
    let config = Config::read(selection.config.as_deref())?;
    let mut databases = Vec::new();

    if selection.url.is_none() {
        let data = std::path::absolute(config.data_dir(globals))?;
        if exclusive && data_dir::in_use(&data) {
            bail!("a novacron server is using {}; stop it first", data.display());
        }

        let file = history::database_path(&data);
        if !file.exists() {
            bail!("there is no history in {}", data.display());
        }
        databases.push((file.display().to_string(), Database::file(&file).await?));
    }

    if let Some(url) = selection.url.as_ref().or(config.history.url.as_ref()) {
        if let Some(warning) = novacron_history::tls_warning(url) {
            eprintln!("warning: {warning}");
        }
        databases.push(("PostgreSQL".to_owned(), Database::url(url).await?));
    }
    Ok(databases)
}

async fn verify(
    database: &Database,
    selection: &Selection,
    head: Option<Head>,
) -> Result<Vec<(String, Verification)>> {
    let oldest =
        oldest(Config::read(selection.config.as_deref())?.history.retention(), clock::now());

    let mut results = Vec::new();
    for stream in Stream::ALL {
        let expected = match head {
            Some(head) if stream == Stream::Audit => vec![head],
            _ => Vec::new(),
        };
        results.push((stream.name().to_owned(), database.verify(stream, expected, oldest).await?));
    }
    Ok(results)
}

fn format_report((report, schema): &(Value, Schema)) -> String {
    let name = report["database"].as_str().unwrap_or_default();
    let mut lines = vec![format!("{name}: schema {} of {}", schema.version, schema.wanted)];
    for step in &schema.steps {
        let mark = if step.applied { "applied" } else { "not applied" };
        lines.push(format!("  {} {mark}", step.name));
    }

    for (stream, verified) in report["streams"].as_object().into_iter().flatten() {
        let Ok(verified) = serde_json::from_value::<Verification>(verified.clone()) else {
            continue;
        };
        lines.push(format!("  {stream}: {} entries", verified.entries));
        lines.extend(verified.faults.iter().map(|fault| format!("    {fault}")));
        lines.extend(verified.head.map(|head| format!("    {head}")));
    }
    lines.join("\n")
}
