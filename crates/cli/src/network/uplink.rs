//! `novacron uplink …`

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use http::header::IF_MATCH;
use novacron_model::network::uplink::{
    BondMode, UplinkNode, UplinkOverride, UplinkSpec, UplinkState,
};
use novacron_model::{Name, Object, Seconds, Uplink};
use tokio::time::{Instant, sleep};

use crate::args::{LabelArgs, draft, typed};
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::{Failure, Result, TIMEOUT};
use crate::output;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, lines, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A node undoes a change within a minute.
const DEFAULT_TIMEOUT: Seconds = Seconds(120);

const NOUN: ResourceKind<Uplink> = ResourceKind::new(&[
    Column::NAME,
    Column::new("State", |uplink| text(&uplink.status.state)),
    Column::detail("Reason", |uplink| text(&uplink.status.reason)),
    Column::new("NICs", |uplink| text(&uplink.spec.nics)),
    Column::detail("Overrides", |uplink| {
        let overrides = uplink.spec.overrides.iter();
        lines(overrides.map(|entry| format!("{}: {}", entry.node, text(&entry.nics))))
    }),
    Column::new("Bond", |uplink| text(&uplink.spec.bond)),
    Column::new("MTU", |uplink| text(&uplink.spec.mtu)),
    Column::new("Nodes up", |uplink| {
        let nodes = &uplink.status.nodes;
        let up = nodes.iter().filter(|node| node.link.carries_traffic()).count();
        format!("{up} of {}", nodes.len())
    }),
    Column::detail("Nodes", |uplink| lines(uplink.status.nodes.iter().map(describe_node))),
    Column::AGE,
    Column::LABELS,
    Column::OWNER,
    Column::UID,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum UplinkCommand {
    /// Connect the nodes to a LAN through their NICs, one node at a time
    Create(ChangeArgs),
    /// List uplinks
    List(ListArgs),
    /// Show one uplink, with its state on each node
    Show(UplinkName),
    /// Change the NICs, bond, MTU or labels of an uplink, one node at a time
    Set {
        #[command(flatten)]
        change: ChangeArgs,
        /// Remove a node's override; may be repeated
        #[arg(long, value_name = "NODE", value_parser = typed::<Name>)]
        no_node_nics: Vec<Name>,
    },
    /// Continue a change that a node has rolled back
    Retry {
        #[command(flatten)]
        uplink: UplinkName,
        #[command(flatten)]
        wait: RolloutWait,
    },
    /// Edit an uplink in your text editor
    Edit(UplinkName),
    /// Delete uplinks that no network uses, and release their NICs
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct UplinkName {
    /// Name of the uplink
    #[arg(value_name = "UPLINK")]
    name: String,
}

#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    uplink: UplinkName,
    /// NICs on every node (eno2,eno3); `novacron node nics` lists them
    #[arg(long, value_name = "NICS", value_delimiter = ',')]
    nics: Vec<String>,
    /// Other NICs on one node (b=enp5s0,enp6s0), or none (b=); may be repeated
    #[arg(long, value_name = "NODE=NICS", value_parser = node_nics)]
    node_nics: Vec<UplinkOverride>,
    /// Bonding mode [default: active-backup, with several NICs]
    #[arg(long, value_enum, value_name = "MODE")]
    bond: Option<Bond>,
    /// MTU of the NICs and guests [default: that of the first NIC]
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    #[command(flatten)]
    labels: LabelArgs,
    #[command(flatten)]
    wait: RolloutWait,
}

#[derive(Debug, Clone, Args)]
pub struct RolloutWait {
    /// Do not wait for the nodes
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting when no node has made progress for this time [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    timeout: Option<Seconds>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Bond {
    /// One NIC at a time; the switch needs no configuration
    ActiveBackup,
    /// 802.3ad; the switch's ports must form an LACP group
    #[value(alias = "802.3ad")]
    Lacp,
}

impl From<Bond> for BondMode {
    fn from(flag: Bond) -> Self {
        match flag {
            Bond::ActiveBackup => Self::ActiveBackup,
            Bond::Lacp => Self::Lacp,
        }
    }
}

fn node_nics(argument: &str) -> std::result::Result<UplinkOverride, String> {
    let (node, nics) = argument.split_once('=').ok_or("expected NODE=NICS, such as b=eno1,eno2")?;
    let nics = nics.split(',').filter(|nic| !nic.is_empty()).map(str::to_owned).collect();
    Ok(UplinkOverride { node: Name::new(node).map_err(|error| error.message)?, nics })
}

impl ChangeArgs {
    fn spec(&self) -> Partial<UplinkSpec> {
        let mut spec = Partial::<UplinkSpec>::new();
        spec.set_nonempty(field!(nics), &self.nics);
        spec.set_some(field!(bond), self.bond.map(BondMode::from));
        spec.set_some(field!(mtu), self.mtu);
        spec
    }
}

pub async fn run(session: &Session, command: UplinkCommand) -> Result<()> {
    match command {
        UplinkCommand::Create(change) => {
            let mut spec = change.spec();
            spec.set(field!(overrides), &change.node_nics);
            let name = &change.uplink.name;
            session.create(&NOUN, &draft(name, &change.labels, &spec)).await?;
            wait_for_nodes(session, name, &change.wait, "created").await
        }
        UplinkCommand::Set { change, no_node_nics } => {
            set_uplink(session, &change, &no_node_nics).await
        }
        UplinkCommand::Retry { uplink, wait } => {
            let path = NOUN.path(&session.project, &uplink.name) + "/retry";
            session.client.call(ApiRequest::post_empty(path)).await?;
            wait_for_nodes(session, &uplink.name, &wait, "retried").await
        }
        UplinkCommand::List(args) => list::list(session, &NOUN, &args).await,
        UplinkCommand::Show(uplink) => session.show(&NOUN, &uplink.name).await,
        UplinkCommand::Edit(uplink) => edit::edit(session, &NOUN, &uplink.name).await,
        UplinkCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

async fn set_uplink(session: &Session, change: &ChangeArgs, removed: &[Name]) -> Result<()> {
    let name = &change.uplink.name;
    let mut spec = change.spec();
    let mut etag = None;
    if !change.node_nics.is_empty() || !removed.is_empty() {
        let read = session.client.call(ApiRequest::get(NOUN.path(&session.project, name))).await?;
        let stored = field!(Object<Uplink>, spec).partial(&read.value);
        etag = read.etag;

        // The patch replaces the whole list, so it stays JSON to keep unknown fields.
        let mut overrides = stored.items(field!(overrides));
        let replaced = change.node_nics.iter().map(|new| &new.node);
        for node in removed.iter().chain(replaced) {
            overrides.retain(|old| old.get(field!(node)) != node.as_str());
        }
        overrides.extend(change.node_nics.iter().map(Partial::from_model));
        spec.set(field!(overrides), overrides);
    }

    let mut request = set::patch_request(session, &NOUN, name, &change.labels, spec)?;
    if let Some(etag) = etag {
        // Otherwise the list would undo a concurrent change to another node's override.
        request = request.header(IF_MATCH, etag);
    }
    session.client.call(request).await?;

    if change.mtu.is_some() {
        output::note("running VMs keep their MTU until they are stopped and started");
    }
    wait_for_nodes(session, name, &change.wait, "changed").await
}

/// Waits until every responding node has applied the spec, or cannot.
async fn wait_for_nodes(
    session: &Session,
    name: &str,
    wait: &RolloutWait,
    done: &str,
) -> Result<()> {
    let limit = Duration::from_secs(wait.timeout.unwrap_or(DEFAULT_TIMEOUT).0);
    let show = format!("see `novacron uplink show {name}`");

    let mut last_rollout = None;
    let mut progressed_at = Instant::now();
    let (status, value) = loop {
        let value = session.read(&NOUN, name).await?;
        let status = decode::<Object<Uplink>>(&value)?.status;
        if wait.no_wait || status.state != UplinkState::Changing {
            break (status, value);
        }

        // The nodes change one at a time, and each gets the whole time limit.
        if let Some(rollout) = status.rollout
            && last_rollout.as_ref() != Some(&rollout)
        {
            output::note(format!("configuring node \"{}\"", rollout.node));
            last_rollout = Some(rollout);
            progressed_at = Instant::now();
        }

        if progressed_at.elapsed() > limit {
            return Err(Failure::new(TIMEOUT, "timed out waiting for the nodes").hint(show));
        }
        sleep(POLL_INTERVAL).await;
    };

    if !wait.no_wait {
        if status.state == UplinkState::Failed {
            let reason = one_line(status.reason.as_deref().unwrap_or("no node has a NIC for it"));
            let message = format!("uplink \"{name}\" was {done}, but has failed: {reason}");
            return Err(Failure::failed(message).hint(show));
        }
        for reason in status.nodes.iter().filter_map(|node| node.reason.as_deref()) {
            output::note(format!("warning: {}", one_line(reason)));
        }
    }

    session.report(&format!("{} {done}", NOUN.display_name(name)), &value)
}

/// `a: up, bridge on eno2, eno3`, and what is wrong.
fn describe_node(node: &UplinkNode) -> String {
    let mode = node.mode.map(|mode| format!(", {} on {}", text(&mode), text(&node.nics)));
    let change = node.phase.is_unfinished().then(|| format!(", change {}", text(&node.phase)));
    let reason = node.reason.as_ref().map(|reason| format!(" ({})", one_line(reason)));
    let details: String = [mode, change, reason].into_iter().flatten().collect();
    format!("{}: {}{details}", node.node, text(&node.link))
}
