//! `novacron shut-down-guests`: presses the power button of the guests that outlive the daemon.
//!
//! The service runs it while the host shuts down. Guests are left then only if the cluster had no
//! quorum for `node stop-guests`, and they would lose power.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use novacron_cli::Globals;
use novacron_driver::{Handle, Hypervisor, Phase, Stop};
use novacron_driver_qemu::QemuHypervisor;

use crate::config::Config;
use crate::data_dir::DataDir;

/// Less than the service's `TimeoutStopSec`.
const TIMEOUT: Duration = Duration::from_secs(50);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub struct Args {
    /// Settings file (TOML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub async fn run(args: &Args, globals: &Globals) -> Result<()> {
    let config = Config::read_installed(args.config.as_deref(), globals)?;
    // The lock keeps a daemon from using the guests' monitors meanwhile.
    let data = DataDir::open(&std::path::absolute(config.data_dir(globals))?)?;
    let qemu = QemuHypervisor::new(crate::drivers::qemu_config(&config, &data)).await?;

    let guests = qemu.guests().await?;
    let all = futures::future::join_all(guests.iter().map(|guest| shut_down(&qemu, guest)));
    let results = tokio::time::timeout(TIMEOUT, all).await;
    results.context("some guests did not shut down in time")?.into_iter().collect()
}

async fn shut_down(qemu: &QemuHypervisor, guest: &Handle) -> Result<()> {
    qemu.stop(guest, Stop::PowerButton).await?;
    while qemu.observe(guest).await?.phase == Phase::Running {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
