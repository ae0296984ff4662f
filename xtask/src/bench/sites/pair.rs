//! Two clusters of one node each, with 50 ms between them.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::Wan;
use tempfile::TempDir;

use crate::bench::create::text;
use crate::bench::daemon::Daemon;

const ROUND_TRIP: Duration = Duration::from_millis(50);
pub const RPO: Duration = Duration::from_secs(15);
const SETTINGS: &str = "[network]\nallow_loopback = true\n[metrics]\nscrape_interval = 1\n";
/// That interval, and as long again for a busy machine.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The replication is `shop`, and selects the label `app=shop`.
pub struct Pair {
    pub source: Daemon,
    pub standby: Daemon,
    pub wan: Wan,
    _settings: TempDir,
}

impl Pair {
    pub fn start() -> Result<Self> {
        let wan = Wan::new(ROUND_TRIP);
        let settings = tempfile::tempdir()?;
        let start = |name: &str| {
            let listen: SocketAddr = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
            let advertise = wan.route_to(listen)?;
            let sites = format!("[sites]\nlisten = \"{listen}\"\nadvertise = \"{advertise}\"\n");
            let file = settings.path().join(name);
            fs::write(&file, format!("{SETTINGS}{sites}"))?;
            Daemon::start_with(&["--config", text(&file)?])
        };
        let source = start("source.toml")?;
        let standby = start("standby.toml")?;

        let token = standby.run("site token create")?;
        source.run(&format!("site add dr {token}"))?;
        Ok(Self { source, standby, wan, _settings: settings })
    }

    pub fn replicate(&self) -> Result<()> {
        let rpo = RPO.as_secs();
        self.source
            .run(&format!("replication create shop --to dr --selector app=shop --rpo {rpo}s"))?;
        wait_for_state(&self.source, "current")?;
        wait_for_state(&self.standby, "current")
    }

    /// Fails over with these flags, and swaps the roles. It does not wait for a guest's agent.
    pub fn fail_over(&mut self, flags: &str) -> Result<()> {
        self.standby.run("dr set shop --boot-timeout 1s")?;
        if let Err(error) = self.standby.run(&format!("dr failover shop --yes {flags}")) {
            ensure!(error.to_string().contains("no guest agent or login prompt"), error);
        }
        std::mem::swap(&mut self.source, &mut self.standby);
        Ok(())
    }

    /// Waits until the standby has everything that the VM has written so far.
    pub fn catch_up(&self, vm: &str) -> Result<()> {
        let started = Instant::now();
        wait_until("a newer point", || {
            let limit = started.elapsed().saturating_sub(SAMPLE_AGE_MAX).as_secs_f64();
            Ok(metric(&self.standby, "lag_seconds", vm)?.is_some_and(|lag| lag < limit))
        })
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.source.lose_power();
        self.standby.lose_power();
    }
}

/// The value of `novacron_replication_NAME` for a VM.
pub fn metric(site: &Daemon, name: &str, vm: &str) -> Result<Option<f64>> {
    let (_, metrics) = site.client()?.exchange("GET", "/metrics", None)?;
    let prefix = format!("novacron_replication_{name}{{");
    let label = format!("vm=\"{vm}\"");
    let line = metrics.lines().find(|line| line.starts_with(&prefix) && line.contains(&label));
    let value = line.and_then(|line| line.rsplit(' ').next());
    value.map(|value| value.parse().context("not a number")).transpose()
}

pub fn wait_for_state(site: &Daemon, state: &str) -> Result<()> {
    wait_until(state, || {
        let list = site.client()?.get("/v1/projects/default/replications")?;
        Ok(list["items"][0]["status"]["state"] == state)
    })
}

pub fn wait_until(what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !condition()? {
        ensure!(started.elapsed() < TIMEOUT, "timed out waiting for: {what}");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
