//! `novacron fleet`: runs many workers with simulated hosts in one process, for benchmarks. Like a
//! real worker, each has its own certificate, connections, store and lease.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args as ClapArgs;
use futures::{StreamExt, TryStreamExt};
use novacron_agent::cluster::lease::LeaseConfig;
use novacron_agent::{Agent, AgentConfig, Timing};
use novacron_base::task::spawn;
use novacron_cluster::{clock, join_as_worker};
use novacron_model::{JoinString, Name};
use novacron_sim::{Options, SimNode, SimWatchdog};
use novacron_store::{RemoteStore, Store};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::MissedTickBehavior;

/// Number of workers that join concurrently.
const CONCURRENT_JOINS: usize = 8;
/// Nothing connects to these workers, so all of them advertise the same unused port.
const PORT: u16 = 1;
/// Polling interval for state that sends no notifications. It is long so that idle workers use
/// little CPU.
const IDLE_POLL_INTERVAL: Duration = Duration::from_mins(10);

#[derive(ClapArgs)]
pub struct Args {
    /// File with one join token per worker, one per line
    #[arg(long, value_name = "FILE")]
    tokens: PathBuf,
    /// Directory for the workers' keys
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Index of this process among several fleet processes, from 0 to 255
    #[arg(long, default_value_t = 0)]
    number: u8,
}

pub async fn run(args: &Args) -> Result<()> {
    let tokens = std::fs::read_to_string(&args.tokens).context("the tokens cannot be read")?;
    let tokens: Vec<JoinString> = tokens.lines().map(str::parse).collect::<Result<_, _>>()?;

    let joining = tokens.iter().enumerate().map(|(index, token)| start_worker(args, index, token));
    let joining = futures::stream::iter(joining).buffer_unordered(CONCURRENT_JOINS);
    let machines: Vec<SimNode> = joining.try_collect().await?;
    println!("{} workers", machines.len());

    // Each stdin line starts guest status changes at that rate per second; EOF stops the fleet.
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        spawn(change_guest_status(machines.clone(), line.parse()?));
    }
    Ok(())
}

/// Joins the cluster as one worker, and starts its agent on a simulated host.
async fn start_worker(args: &Args, index: usize, token: &JoinString) -> Result<SimNode> {
    let name = Name::new(format!("w{}-{index}", args.number))?;
    let [high, low] = u16::try_from(index)?.to_be_bytes();
    let address = format!("{}:{PORT}", Ipv4Addr::new(127, args.number, high, low));
    let dir: &Path = &args.dir.join(name.as_str());
    let link = Arc::new(join_as_worker(dir, name.clone(), address, token).await?);

    let store = RemoteStore::new(link.clone());
    let syncing = store.clone();
    spawn(async move { syncing.run().await });
    store.wait_for_data().await;

    let timing = Timing {
        observe: IDLE_POLL_INTERVAL,
        guest_agent: IDLE_POLL_INTERVAL,
        sample: IDLE_POLL_INTERVAL,
        ..Timing::default()
    };
    let machine = SimNode::new(name, Options { timing, ..Options::default() });

    let watchdog = Arc::new(SimWatchdog::new(machine.world.clone(), 1.0));
    let agent = AgentConfig {
        secrets: link.clone(),
        leasing: Some(LeaseConfig { lessor: link, watchdog }),
        ..machine.config()
    };
    let store: Arc<dyn Store> = store;
    machine.connected(Agent::start(agent, store));
    Ok(machine)
}

/// Makes the guests, in turn, report the current time in milliseconds as their host name.
async fn change_guest_status(machines: Vec<SimNode>, per_second: f64) {
    let guests = machines.iter().flat_map(|machine| {
        machine.world.guests().into_iter().map(move |guest| (&machine.world, guest))
    });
    let guests: Vec<_> = guests.collect();

    let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / per_second));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for (world, guest) in guests.iter().cycle() {
        ticks.tick().await;
        world.rename(*guest, &format!("at-{}", clock::now().0));
    }
}
