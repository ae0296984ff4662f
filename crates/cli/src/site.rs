//! `novacron site …`: pair this project with one in another cluster.

pub mod replication;

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::Site;
use novacron_model::site::{NewSite, SiteSpec, SiteState};

use crate::args::{LabelArgs, draft};
use crate::backup::restore::{mapping, network_mappings};
use crate::client::ApiRequest;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, lines, seconds, text};
use crate::verbs::{DeleteArgs, ProjectListArgs, delete, edit, list, set};
use crate::{output, prompt};

const NOUN: ResourceKind<Site> = ResourceKind::new(&[
    Column::NAME,
    Column::new("State", |site| text(&site.status.state)),
    Column::detail("Reason", |site| text(&site.status.reason)),
    Column::new("Since", |site| seconds(site.status.link.as_ref().map(|link| link.changed_at))),
    Column::new("Addresses", |site| site.peer_addresses().join(", ")),
    Column::detail("Gateways", |site| {
        lines(site.status.gateways.iter().map(|gateway| {
            let place = gateway.address.as_ref().or(gateway.error.as_ref());
            format!("{}: {}", gateway.node, text(&place))
        }))
    }),
    Column::detail("Pool", |site| text(&site.spec.pool)),
    Column::detail("Networks", |site| {
        lines(site.spec.networks.iter().map(|mapping| format!("{} → {}", mapping.from, mapping.to)))
    }),
    Column::detail("Fingerprint", |site| {
        text(&site.status.pairing.as_ref().map(|pairing| &pairing.fingerprint))
    }),
    Column::detail("Peer fingerprint", |site| text(&site.status.peer_fingerprint())),
    Column::detail("Token expires", |site| {
        seconds(site.status.pairing.as_ref().and_then(|pairing| pairing.expires_at))
    }),
    Column::AGE,
    Column::LABELS,
    Column::OWNER,
    Column::UID,
]);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Subcommand)]
pub enum SiteCommand {
    /// Invite another cluster to pair with this project
    #[command(subcommand)]
    Token(TokenCommand),
    /// Pair this project with the cluster that has created a token
    Add {
        /// Name for the other site
        #[arg(value_name = "SITE")]
        name: String,
        /// Output of `novacron site token create` at the other site, or - to read it from stdin
        token: String,
        #[command(flatten)]
        flags: SiteFlags,
    },
    /// List sites, and whether they answer
    List(ProjectListArgs),
    /// Show one site
    Show {
        /// Name of the site
        #[arg(value_name = "SITE")]
        name: String,
    },
    /// Change a site's addresses, or where its VMs go
    Set {
        /// Name of the site
        #[arg(value_name = "SITE")]
        name: String,
        #[command(flatten)]
        flags: SiteFlags,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a site in your text editor
    Edit {
        /// Name of the site
        #[arg(value_name = "SITE")]
        name: String,
    },
    /// Let replicated VMs start after a cold start, although the site does not answer
    AllowStarts {
        /// Name of the site
        #[arg(value_name = "SITE")]
        name: String,
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
    /// Revoke pairings; their replications stop, and their VMs stay
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Subcommand)]
pub enum TokenCommand {
    /// Create a token for `novacron site add` in the other cluster
    Create {
        /// Name for the other site
        #[arg(value_name = "SITE", default_value = "primary")]
        name: String,
        #[command(flatten)]
        flags: SiteFlags,
    },
}

#[derive(Debug, Clone, Args)]
pub struct SiteFlags {
    /// Gateway of the other site; may be repeated [default: the addresses that it advertises]
    #[arg(long = "address", value_name = "HOST:PORT")]
    addresses: Vec<String>,
    /// Pool for the standby VMs that the other site sends [default: default]
    #[arg(long)]
    pool: Option<String>,
    /// Connect the NICs of one of its networks to a network here; may be repeated
    #[arg(long = "network", value_name = "THERE=HERE", value_parser = mapping)]
    networks: Vec<(String, String)>,
}

impl SiteFlags {
    fn spec(&self) -> Partial<SiteSpec> {
        let mut spec = Partial::<SiteSpec>::new();
        spec.set_nonempty(field!(addresses), &self.addresses);
        spec.set_some(field!(pool), self.pool.as_ref());
        spec.set_nonempty(field!(networks), network_mappings(&self.networks));
        spec
    }
}

pub async fn run(session: &Session, command: SiteCommand) -> Result<()> {
    match command {
        SiteCommand::Token(TokenCommand::Create { name, flags }) => {
            create_token(session, &name, &flags).await
        }
        SiteCommand::Add { name, token, flags } => add(session, &name, token, &flags).await,
        SiteCommand::List(args) => list::list(session, &NOUN, &args.into()).await,
        SiteCommand::Show { name } => session.show(&NOUN, &name).await,
        SiteCommand::Set { name, flags, labels } => {
            set::set(session, &NOUN, &name, &labels, flags.spec()).await
        }
        SiteCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        SiteCommand::AllowStarts { name, yes } => {
            let question = format!(
                "If site \"{name}\" has taken the VMs over, both will run. Start them here?"
            );
            prompt::confirm_on_terminal(&question, yes)?;

            let path = format!("{}/allow-starts", NOUN.path(&session.project, &name));
            let response = session.client.call(ApiRequest::post_empty(path)).await?;
            session.report(&format!("VMs may start without site \"{name}\""), &response.value)
        }
        SiteCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

async fn create_token(session: &Session, name: &str, flags: &SiteFlags) -> Result<()> {
    let response =
        session.create(&NOUN, &draft(name, &LabelArgs::default(), &flags.spec())).await?;
    if session.is_table() && io::stderr().is_terminal() {
        output::note(
            "valid once and for 24 hours; in the other cluster, run `novacron site add NAME TOKEN` with:",
        );
    }

    let token = field!(NewSite, secret).decode(&response.value)?;
    session.report(&token.unwrap_or_default(), &response.value)
}

/// Creates the site, and waits for the result of its first contact.
async fn add(session: &Session, name: &str, token: String, flags: &SiteFlags) -> Result<()> {
    let token = if token == "-" { prompt::secret_from_stdin("token")? } else { token };
    let spec = flags.spec().with(field!(token), token);
    session.create(&NOUN, &draft(name, &LabelArgs::default(), &spec)).await?;

    loop {
        let status = session.get(&NOUN, name).await?.status;
        match status.state {
            SiteState::Connected => break,
            SiteState::Disconnected => {
                let reason = status.reason.unwrap_or_default();
                return Err(Failure::failed(format!("site \"{name}\" does not answer: {reason}"))
                    .hint(format!(
                        "it is tried again until you run `novacron site delete {name}`"
                    )));
            }
            SiteState::Invited | SiteState::Connecting => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    session.report(&format!("site \"{name}\" added"), &session.read(&NOUN, name).await?)
}
