//! `novacron cluster join`: turns a freshly installed host into a member of another cluster.
//!
//! The package starts a one-node cluster. This command stops that daemon, joins, and starts it
//! again. The join has one commit point, so after a crash the daemon is either its old self or a
//! member.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use novacron_cli::{Failure, Globals, JoinArgs, LocalApi};
use novacron_cluster::Membership;
use novacron_model::error::display_chain;
use novacron_model::{Error, JoinString, Name};
use novacron_network::firewall::cluster_port;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::config::{Config, SYSTEM_FILE};
use crate::data_dir::{self, DataDir};

const SERVICE: &str = "novacron.service";
/// How long the command waits for the new member to catch up.
const READY_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

type Result<T> = std::result::Result<T, Failure>;

/// Stops the service if it runs, joins the cluster, and waits for the service to catch up.
pub async fn run(args: &JoinArgs, globals: &Globals) -> Result<()> {
    let token = args.token()?;
    let config = Config::read_installed(args.config.as_deref(), globals)
        .map_err(|error| Failure::usage(display_chain(&*error)))?;
    let data = std::path::absolute(config.data_dir(globals))?;

    let has_service = is_data_dir_of_service(&data);
    if has_service && !rustix::process::geteuid().is_root() {
        return Err(Failure::usage("joining needs root").hint("run the same command with sudo"));
    }

    let is_running = data_dir::in_use(&data);
    refuse_member(&data, is_running)?;
    if is_running {
        refuse_busy_daemon(&data).await?;
        if !has_service {
            let message = format!("a daemon that is not the service uses {}", data.display());
            return Err(Error::conflict(message).hint("stop it, and run this again").into());
        }
        systemctl(&["stop", SERVICE])?;
    }

    let joined = join(&config, &data, &token).await;

    // The service also returns after a failed join, and after an interrupted run left it stopped.
    let is_enabled = || systemctl(&["is-enabled", SERVICE]).is_ok();
    if has_service && (is_running || joined.is_ok() || is_enabled()) {
        systemctl(&["start", "--no-block", SERVICE])?;
    }
    let name = joined?;

    let port = config.cluster.listen.port();
    let mut summary = format!("node \"{name}\" has joined the cluster");
    if has_service {
        wait_until_ready(&name, port).await?;
    } else {
        summary.push_str("; start its daemon now");
    }
    novacron_cli::print(globals.output, &json!({"node": name, "summary": summary}), || {
        summary.clone()
    })
}

/// Joins with a stopped daemon's data directory, and returns the name of the new node.
async fn join(config: &Config, data: &Path, token: &JoinString) -> Result<Name> {
    let data = DataDir::open(data).map_err(|error| Failure::failed(display_chain(&*error)))?;
    crate::state::restore::finish(data.path())
        .map_err(|error| Failure::failed(display_chain(&*error)))?;
    let cluster = config.cluster_config();
    novacron_cluster::check_unused(data.path()).await?;

    // Before the commit point, so that starting the daemon is all that remains after it.
    let port = config.cluster.listen.port();
    let opened = if config.network.manages_firewall(data.path()) {
        cluster_port::open(data.path(), port)?
    } else {
        Vec::new()
    };

    if let Err(error) = novacron_cluster::join(&cluster, data.path(), token).await {
        cluster_port::close(data.path())?;
        return Err(error.into());
    }

    for firewall in opened {
        eprintln!("opened TCP port {port} in {}", firewall.name());
    }
    Ok(Membership::load(&cluster, data.path())?.name)
}

fn refuse_member(data: &Path, is_running: bool) -> Result<()> {
    if !novacron_cluster::has_joined(data)? {
        return Ok(());
    }
    let hint = if is_running {
        "`novacron cluster status` shows which"
    } else {
        "start it with `sudo systemctl start novacron`"
    };
    Err(Error::conflict("this host has already joined a cluster").hint(hint).into())
}

/// Stopping a daemon is harmless only if it has neither peers nor guests.
async fn refuse_busy_daemon(data: &Path) -> Result<()> {
    let api = LocalApi::new(data)?;
    if api.member_count().await? > 1 {
        let error = Error::conflict("this host is in a cluster with other nodes");
        return Err(error.hint("`novacron cluster status` shows them").into());
    }

    let vms: Vec<_> =
        api.vm_names().await?.into_iter().map(|name| (novacron_model::KindId::Vm, name)).collect();
    Ok(novacron_cluster::refuse_user_objects(&vms)?)
}

/// Whether systemd has the service, and the service's settings name this directory.
fn is_data_dir_of_service(data: &Path) -> bool {
    let Ok(installed) = Config::read(Some(Path::new(SYSTEM_FILE))) else { return false };
    let service_dir = installed.data_dir.unwrap_or_else(|| novacron_cli::SYSTEM_DATA_DIR.into());

    service_dir == data
        && systemctl(&["show", "--property=LoadState", "--value", SERVICE])
            .is_ok_and(|state| state == "loaded")
}

/// The service is active once its node has caught up with the cluster.
async fn wait_until_ready(name: &Name, port: u16) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    while systemctl(&["is-active", SERVICE]).is_err() {
        if Instant::now() >= deadline {
            let message = format!("node \"{name}\" has joined, but has not caught up yet");
            let hint = format!(
                "check that the other nodes reach its TCP port {port}, and see `sudo journalctl -u novacron`"
            );
            return Err(Error::new(novacron_model::Code::Timeout, message).hint(hint).into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn systemctl(arguments: &[&str]) -> Result<String> {
    let failed =
        |reason: &str| Failure::failed(format!("systemctl {} failed: {reason}", arguments[0]));
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;

    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
