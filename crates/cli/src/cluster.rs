//! `novacron cluster …`: cluster membership, voters, join tokens, backup and recovery.

mod balance;
mod key;
pub mod node;
pub mod state;
mod status;
mod token;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use novacron_model::Member;
use serde_json::json;

use crate::client::ApiRequest;
use crate::failure::{Failure, Result};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::verbs::batch::BatchResult;
use crate::verbs::selector::Selector;
use crate::verbs::{DeleteArgs, ListArgs, delete, list};
use state::{RestoreArgs, StateCommand};

pub const NOUN: ResourceKind = ResourceKind::of::<Member>(&[
    Column::new("Name", |member, _| text(member, "/meta/name")),
    Column::new("Number", |member, _| text(member, "/spec/number")).right(),
    Column::new("Role", |member, _| text(member, "/spec/role")),
    Column::new("Address", |member, _| text(member, "/spec/address")),
    Column::new("Age", |member, now| age(member, "/meta/created", now)).right(),
    Column::detail("Labels", |member, _| labels(member)),
    Column::detail("UID", |member, _| text(member, "/meta/uid")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum ClusterCommand {
    /// Show quorum health, the leader, and each member's role and reachability
    Status,
    /// List cluster members
    Members(ListArgs),
    /// Manage join tokens for adding nodes
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Show or rotate the data key that encrypts secrets
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Make members permanent Raft voters
    Promote(Names),
    /// Remove members from the Raft voters
    Demote(Names),
    /// Remove members and their nodes from the cluster
    Remove(RemoveArgs),
    /// Activate the newest cluster version after all members are upgraded (irreversible)
    Activate,
    /// Propose live migrations that balance load across nodes
    Balance(balance::BalanceArgs),
    /// Back up the cluster state to a file, including the key that decrypts its secrets
    Backup {
        /// File to write, or - for stdout
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Restore a cluster on this machine from a backup; stop the daemon first
    Restore(RestoreArgs),
    /// Recover from permanent quorum loss using this node's replica; stop the daemon first
    Recover(RecoverArgs),
}

#[derive(Debug, Clone, Args)]
pub struct RecoverArgs {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub yes: bool,
    /// Server settings file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub struct Names {
    /// One or more names
    #[arg(required = true, value_name = "MEMBER")]
    names: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub struct RemoveArgs {
    /// One or more names
    #[arg(required = true, value_name = "MEMBER")]
    names: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Remove the member even if its node still holds resources; for a permanently lost machine
    #[arg(long)]
    force: bool,
}

pub async fn run(session: &Session, command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Status => status::show(session).await,
        ClusterCommand::Members(args) => list::list(session, &NOUN, &args, |_| true).await,
        ClusterCommand::Token(command) => token::run(session, command).await,
        ClusterCommand::Key(command) => key::run(session, command).await,
        ClusterCommand::Promote(Names { names }) => each(session, &names, "promote").await,
        ClusterCommand::Demote(Names { names }) => each(session, &names, "demote").await,
        ClusterCommand::Remove(RemoveArgs { names, yes, force }) => {
            let chosen = Selector::named(names);
            let args = DeleteArgs { chosen, yes, force, ..DeleteArgs::default() };
            delete::delete(session, &NOUN, &args).await
        }
        ClusterCommand::Activate => activate(session).await,
        ClusterCommand::Balance(args) => balance::run(session, &args).await,
        ClusterCommand::Backup { file } => state::run(session, StateCommand::Backup { file }).await,
        ClusterCommand::Restore(_) | ClusterCommand::Recover(_) => {
            Err(Failure::usage("this command needs the server binary and its data directory"))
        }
    }
}

async fn activate(session: &Session) -> Result<()> {
    let answer = session.client.call(ApiRequest::post("/v1/cluster/activate", &json!({}))).await?;
    session.report(&text(&answer.value, "/summary"), &answer.value)
}

async fn each(session: &Session, names: &[String], verb: &str) -> Result<()> {
    let mut several = BatchResult::default();
    for name in names {
        let path = format!("{}/{verb}", NOUN.path(&session.project, name));
        if let Some(answer) =
            several.take(session.client.call(ApiRequest::post(path, &json!({}))).await)?
        {
            session.report(&format!("{} {verb}d", NOUN.display_name(name)), &answer.value)?;
        }
    }
    several.end()
}
