//! `novacron db …`: maintains the history databases directly, even if no server runs or can start.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use novacron_cli::{Globals, confirm, print};
use novacron_history::{Database, Schema, oldest};
use novacron_model::monitoring::chain::{Head, Verification};
use novacron_model::monitoring::history::Stream;
use serde_json::{Value, json};

use crate::config::Config;
use crate::{clock, data_dir, history};

#[derive(Subcommand)]
pub enum Command {
    /// Show the schema version and the applied migrations
    Status(Which),
    /// Migrate the schema to this release's version; the server also does this at startup
    Migrate(Which),
    /// Roll back the schema for an older release
    Revert {
        #[command(flatten)]
        which: Which,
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
        which: Which,
        /// Require this audit entry, as printed by `audit verify`, to be present and unchanged
        #[arg(long, value_name = "NUMBER:HASH")]
        head: Option<Head>,
    },
}

/// Selects the databases: by default the embedded one and the one in the settings.
#[derive(Args)]
pub struct Which {
    /// Server settings file (TOML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Use only this PostgreSQL database
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

pub async fn run(command: Command, globals: &Globals) -> Result<()> {
    let all = match &command {
        Command::Status(which) | Command::Verify { which, .. } => {
            open(which, globals, false).await?
        }
        Command::Migrate(which) | Command::Revert { which, .. } => {
            open(which, globals, true).await?
        }
    };
    let (mut told, mut whole) = (Vec::new(), true);
    for (name, database) in &all {
        let mut report = json!({ "database": name });
        match &command {
            Command::Status(_) => {}
            Command::Migrate(_) => database.migrate_up().await?,
            Command::Revert { to, yes, .. } => {
                let question = format!("All history in {name} will be deleted. Continue?");
                confirm(&question, *yes || *to > 0)
                    .map_err(|no| anyhow::anyhow!(no.to_string()))?;
                database.migrate_down(*to).await?;
            }
            Command::Verify { which, head } => {
                let seen = verify(database, which, *head).await?;
                whole &= seen.iter().all(|(_, seen)| seen.faults.is_empty());
                report["streams"] =
                    seen.into_iter().map(|(name, seen)| (name, json!(seen))).collect();
            }
        }
        let schema = database.schema().await?;
        report["schema"] = json!({ "version": schema.version, "wanted": schema.wanted });
        told.push((report, schema));
    }
    let value = told.iter().map(|(report, _)| report.clone()).collect();
    let text = || told.iter().map(words).collect::<Vec<_>>().join("\n");
    print(globals.output, &value, text).map_err(|failure| anyhow::anyhow!(failure.message))?;
    if !whole {
        bail!("history verification failed");
    }
    Ok(())
}

async fn open(which: &Which, globals: &Globals, alone: bool) -> Result<Vec<(String, Database)>> {
    let config = Config::read(which.config.as_deref())?;
    let mut all = Vec::new();
    if which.url.is_none() {
        let data = std::path::absolute(config.data_dir(globals))?;
        if alone && data_dir::in_use(&data) {
            bail!("a novacron server is using {}; stop it first", data.display());
        }
        let file = history::file(&data);
        if !file.exists() {
            bail!("there is no history in {}", data.display());
        }
        all.push((file.display().to_string(), Database::file(&file).await?));
    }
    if let Some(url) = which.url.as_ref().or(config.history.url.as_ref()) {
        all.push(("PostgreSQL".to_owned(), Database::url(url).await?));
    }
    Ok(all)
}

async fn verify(
    database: &Database,
    which: &Which,
    head: Option<Head>,
) -> Result<Vec<(String, Verification)>> {
    let oldest = oldest(Config::read(which.config.as_deref())?.history.keep(), clock::now());
    let mut all = Vec::new();
    for stream in Stream::ALL {
        let expected = head.filter(|_| stream == Stream::Audit).into_iter().collect();
        all.push((stream.name().to_owned(), database.verify(stream, expected, oldest).await?));
    }
    Ok(all)
}

fn words((report, schema): &(Value, Schema)) -> String {
    let name = report["database"].as_str().unwrap_or_default();
    let mut lines = vec![format!("{name}: schema {} of {}", schema.version, schema.wanted)];
    for step in &schema.steps {
        let mark = if step.applied { "applied" } else { "not applied" };
        lines.push(format!("  {} {mark}", step.name));
    }
    for (stream, seen) in report["streams"].as_object().into_iter().flatten() {
        let Ok(seen) = serde_json::from_value::<Verification>(seen.clone()) else { continue };
        lines.push(format!("  {stream}: {} entries", seen.entries));
        lines.extend(seen.faults.iter().map(|fault| format!("    {fault}")));
        lines.extend(seen.head.map(|head| format!("    {head}")));
    }
    lines.join("\n")
}
