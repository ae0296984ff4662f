//! `novacron fleet`: many workers of one cluster in this process, whose machines are simulated. Each is a member
//! with a certificate, connections, a store and a lease of its own, as a real one is. For measurements.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args as ClapArgs;
use futures::{StreamExt, TryStreamExt};
use novacron_agent::lease::Leasing;
use novacron_agent::{Agent, AgentConfig, Timing};
use novacron_model::{Invitation, Name};
use novacron_sim::{Options, SimKeeper, SimNode};
use novacron_store::{RemoteStore, Store};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::MissedTickBehavior;

use crate::{clock, cluster};

/// Workers that join at the same moment.
const JOINING: usize = 8;
/// Nobody calls these machines: a port that none listens on will do for all.
const PORT: u16 = 1;
/// What does not announce itself is looked at this seldom, so that the machines leave their CPU to others.
const SELDOM: Duration = Duration::from_mins(10);

#[derive(ClapArgs)]
pub struct Args {
    /// File with a join token for each worker, one a line
    #[arg(long, value_name = "FILE")]
    tokens: PathBuf,
    /// Directory for their keys
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Number of this process among others: from 0 to 255
    #[arg(long, default_value_t = 0)]
    number: u8,
}

pub async fn run(args: &Args) -> Result<()> {
    let tokens = std::fs::read_to_string(&args.tokens).context("the tokens cannot be read")?;
    let tokens: Vec<Invitation> = tokens.lines().map(str::parse).collect::<Result<_, _>>()?;
    let joining = tokens.iter().enumerate().map(|(place, token)| start(args, place, token));
    let joining = futures::stream::iter(joining).buffer_unordered(JOINING);
    let machines: Vec<SimNode> = joining.try_collect().await?;
    println!("{} workers", machines.len());
    // The next line says how many guests are to tell something new in a second; the end ends all.
    let mut orders = BufReader::new(tokio::io::stdin()).lines();
    while let Some(order) = orders.next_line().await? {
        tokio::spawn(change(machines.clone(), order.parse()?));
    }
    Ok(())
}

async fn start(args: &Args, place: usize, token: &Invitation) -> Result<SimNode> {
    let name = Name::new(format!("w{}-{place}", args.number))?;
    let place = u16::try_from(place)?.to_be_bytes();
    let own = format!("{}:{PORT}", Ipv4Addr::new(127, args.number, place[0], place[1]));
    let dir: &Path = &args.dir.join(name.as_str());
    let uplink = Arc::new(cluster::enlist(dir, name.clone(), own, token).await?);
    let store = RemoteStore::new(uplink.clone());
    let following = store.clone();
    tokio::spawn(async move { following.run().await });
    store.filled().await;
    let timing =
        Timing { observe: SELDOM, guest_agent: SELDOM, sample: SELDOM, ..Timing::default() };
    let machine = SimNode::new(name, Options { timing, ..Options::default() });
    let keeper = Arc::new(SimKeeper::new(machine.world.clone(), 1.0));
    let agent = AgentConfig {
        secrets: uplink.clone(),
        leasing: Some(Leasing { lessor: uplink, keeper }),
        ..machine.config()
    };
    let store: Arc<dyn Store> = store;
    machine.connected(Agent::start(agent, store));
    Ok(machine)
}

/// Has one guest after the other tell what time it is, in milliseconds.
async fn change(machines: Vec<SimNode>, each_second: f64) {
    let guests = machines.iter().flat_map(|machine| {
        machine.world.guests().into_iter().map(move |guest| (&machine.world, guest))
    });
    let guests: Vec<_> = guests.collect();
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / each_second));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for (world, guest) in guests.iter().cycle() {
        ticks.tick().await;
        world.rename(*guest, &format!("at-{}", clock::now().0));
    }
}
