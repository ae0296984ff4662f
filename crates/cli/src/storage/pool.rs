//! `novacron pool …`

mod discover;
mod san;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use novacron_model::storage::pool::{PoolCost, PoolKind, PoolSpec};
use novacron_model::{Bytes, Object, Pool, Seconds};

use self::san::{SanCredentials, SanFlags};
use crate::args::{bandwidth, typed};
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::prompt;
use crate::session::Session;
use crate::table::{Column, duration, lines, size, text};
use crate::verbs::{Help, Resource, StandardCommand};

const KEY_FILE_MAX: u64 = 64 << 10;

#[derive(Debug, Clone, Subcommand)]
pub enum PoolCommand {
    #[command(flatten)]
    Standard(Box<StandardCommand<Pool>>),
    /// List the targets and LUNs of an iSCSI array
    Discover(discover::DiscoverArgs),
}

pub async fn run(session: &Session, command: PoolCommand) -> Result<()> {
    match command {
        PoolCommand::Standard(command) => command.run(session).await,
        PoolCommand::Discover(args) => discover::run(session, args).await,
    }
}

impl Resource for Pool {
    const HELP: Help = Help {
        placeholder: "POOL",
        create: "Create a storage pool in a directory, on LVM, on a SAN or in Ceph, or a replicated one",
        list: "List pools",
        set: "Change a pool's labels, tier, cost, replication settings, or access to Ceph or a SAN",
        delete: "Delete empty pools",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |pool| text(&pool.status.state)),
        Column::detail("Reason", |pool| text(&pool.status.reason)),
        Column::new("Kind", |pool| text(&pool.spec.kind)),
        Column::new("Tier", |pool| text(&pool.spec.tier)),
        Column::detail("Cost", |pool| {
            text(&pool.spec.cost.map(|cost| cost.per_gib_month().to_string()))
        }),
        Column::detail("Encrypts volumes", |pool| text(&pool.spec.encrypt_volumes)),
        Column::detail("Monitors", |pool| text(&pool.spec.rbd.as_ref().map(|rbd| &rbd.monitors))),
        Column::detail("Replication", replication),
        Column::detail("LUN", san::lun),
        Column::number("Size", |pool| size(pool.status.usage.as_ref().map(|usage| usage.total))),
        Column::number("Provisioned", |pool| size(pool.status.provisioned)),
        Column::number("Free", |pool| size(pool.status.usage.as_ref().map(|usage| usage.free))),
        Column::new("Path", path),
        Column::new("Nodes", ready_nodes),
        Column::detail("On nodes", nodes),
        Column::detail("Paths", san::paths),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SetFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<PoolSpec>> {
        let mut spec = flags.changeable.spec()?;
        spec.set_some(field!(path), flags.path.as_deref());
        spec.set(field!(shared), flags.shared);

        if let Some((volume_group, thin_pool)) = &flags.lvm {
            spec.set(field!(kind), if flags.replicated { PoolKind::Drbd } else { PoolKind::Lvm });
            spec.set(field!(lvm?.volume_group), volume_group);
            spec.set(field!(lvm?.thin_pool), thin_pool);
        }
        if let Some(pool) = &flags.rbd {
            spec.set(field!(kind), PoolKind::Rbd);
            spec.set(field!(rbd?.pool), pool);
        } else if spec.has(field!(rbd)) {
            return Err(Failure::usage("--monitor, --ceph-user and --key-file require --rbd"));
        }
        flags.san.apply(&mut spec)?;

        // A new pool has no tier or cost to clear.
        spec.retain(|_, value| !value.is_null());
        Ok(spec)
    }

    fn set_spec(flags: &SetFlags) -> Result<Partial<PoolSpec>> {
        let mut spec = flags.changeable.spec()?;
        spec.set_nonempty(field!(san?.portals), &flags.portals);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// Absolute path on each node [default: inside the node's data directory]
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Mark the directory as shared storage that all nodes mount, such as an NFS export
    #[arg(long, requires = "path")]
    shared: bool,
    /// Use an existing LVM thin pool on each node that has it
    #[arg(long, value_name = "VG/THIN", value_parser = thin_pool,
        conflicts_with_all = ["path", "rbd"])]
    lvm: Option<(String, String)>,
    /// Keep a copy of each volume in that thin pool on two nodes, with DRBD
    #[arg(long, requires = "lvm")]
    replicated: bool,
    /// Use an existing pool of a Ceph cluster
    #[arg(long, value_name = "CEPH_POOL", conflicts_with = "path")]
    rbd: Option<String>,
    #[command(flatten)]
    san: SanFlags,
    #[command(flatten)]
    changeable: ChangeableFlags,
}

#[derive(Debug, Clone, Args)]
pub struct SetFlags {
    /// Replace the portals of a SAN pool, each as IP or IP:PORT
    #[arg(long = "portal", value_name = "ADDRESS", value_delimiter = ',')]
    portals: Vec<String>,
    #[command(flatten)]
    changeable: ChangeableFlags,
}

#[derive(Debug, Clone, Args)]
struct ChangeableFlags {
    #[command(flatten)]
    credentials: SanCredentials,
    /// Ceph monitor, as HOST or HOST:PORT; repeatable [default: from each node's ceph.conf]
    #[arg(long = "monitor", value_name = "ADDRESS", value_delimiter = ',')]
    monitors: Vec<String>,
    /// Ceph user, without "client." [default: admin]
    #[arg(long, value_name = "USER")]
    ceph_user: Option<String>,
    /// File with the user's cephx key or keyring, or - to read the key from stdin
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Limit of each replicated volume's resync in bytes per second [default: 100MiB]
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    resync_rate: Option<Bytes>,
    /// How long a copy may be stale before it is rebuilt on another node [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    rebuild_delay: Option<Seconds>,
    /// Time between comparisons of a replicated volume's copies; 0 for none [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    verify_interval: Option<Seconds>,
    /// Speed class, for tiering
    #[arg(long, value_parser = ["hot", "warm", "cold", "none"])]
    tier: Option<String>,
    /// Price per GiB and month (0.08), or none
    #[arg(long, value_name = "PRICE", value_parser = cost)]
    cost: Option<Partial<PoolSpec>>,
    /// Encrypt new volumes, unless they have --encrypted=false
    #[arg(long, value_name = "true|false")]
    encrypt_volumes: Option<bool>,
}

impl ChangeableFlags {
    /// The merge patch of the spec.
    fn spec(&self) -> Result<Partial<PoolSpec>> {
        let mut spec = Partial::<PoolSpec>::new();
        spec.set_nonempty(field!(rbd?.monitors), &self.monitors);
        spec.set_some(field!(rbd?.user), self.ceph_user.as_deref());
        spec.set_some(field!(rbd?.key), self.key_file.as_deref().map(read_key).transpose()?);
        spec.set_nonempty(field!(san), self.credentials.spec()?);

        spec.set_some(field!(replication?.resync_rate), self.resync_rate);
        spec.set_some(field!(replication?.rebuild_delay), self.rebuild_delay);
        spec.set_some(field!(replication?.verify_interval), self.verify_interval);

        match self.tier.as_deref() {
            Some("none") => spec.clear(field!(tier)),
            tier => spec.set_some(field!(tier), tier),
        }
        if let Some(cost) = &self.cost {
            spec.extend(cost.clone());
        }
        spec.set_some(field!(encrypt_volumes), self.encrypt_volumes);
        Ok(spec)
    }
}

fn thin_pool(text: &str) -> std::result::Result<(String, String), &'static str> {
    let (group, pool) = text.split_once('/').ok_or("write it as VG/THIN, such as vg0/thin")?;
    Ok((group.to_owned(), pool.to_owned()))
}

/// Parses `--cost` into the merge patch that sets or clears it.
fn cost(text: &str) -> std::result::Result<Partial<PoolSpec>, &'static str> {
    let mut patch = Partial::<PoolSpec>::new();
    match text.parse().ok().and_then(PoolCost::new) {
        Some(cost) => patch.set(field!(cost), cost),
        None if text == "none" => patch.clear(field!(cost)),
        None => return Err("give a number between 0 and 1000000, or none"),
    }
    Ok(patch)
}

fn read_key(path: &Path) -> Result<String> {
    if path == Path::new("-") {
        return prompt::hidden("Cephx key: ", "cephx key");
    }
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(KEY_FILE_MAX).read_to_string(&mut text));
    read.map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
    let several = || Failure::usage(format!("{} must hold exactly one key", path.display()));
    only_key(&text).map(str::to_owned).ok_or_else(several)
}

/// The key in a keyring, or a bare key.
fn only_key(text: &str) -> Option<&str> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let entries = text.lines().filter_map(|line| line.split_once('='));
    let keys: Vec<&str> =
        entries.filter(|(name, _)| name.trim() == "key").map(|(_, key)| key.trim()).collect();
    match keys[..] {
        [key] => Some(key),
        [] if text.lines().count() == 1 => Some(text),
        _ => None,
    }
}

fn replication(pool: &Object<Pool>) -> String {
    let Some(settings) = pool.spec.replication else { return String::new() };
    let delay = duration(settings.rebuild_delay.0.saturating_mul(1000));
    let verification = match settings.verify_interval.0 {
        0 => "never verified".to_owned(),
        interval => format!("verified every {}", duration(interval.saturating_mul(1000))),
    };
    format!("resync at up to {}/s, rebuilt after {delay}, {verification}", settings.resync_rate)
}

/// The directory that the nodes report, or else the one in the spec.
fn path(pool: &Object<Pool>) -> String {
    match &pool.status.usage {
        Some(usage) if !usage.path.is_empty() => usage.path.clone(),
        _ => text(&pool.spec.path),
    }
}

/// Counts the nodes that can use the pool, out of those that have reported.
fn ready_nodes(pool: &Object<Pool>) -> String {
    let nodes = &pool.status.nodes;
    let ready = nodes.iter().filter(|node| node.usage.error.is_none()).count();
    let shared = if pool.spec.shared { ", shared" } else { "" };
    format!("{ready} of {}{shared}", nodes.len())
}

/// The status reported by each node, one per line.
fn nodes(pool: &Object<Pool>) -> String {
    lines(pool.status.nodes.iter().map(|report| match &report.usage.error {
        Some(error) => format!("{}: {error}", report.node),
        None => format!("{}: {} free", report.node, report.usage.free),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn a_key_file_holds_a_key_or_a_keyring_with_one_key() {
        assert_eq!(only_key("AQx==\r\n"), Some("AQx=="));
        assert_eq!(only_key("[client.a]\n\tkey = AQx==\n\tcaps mon = \"x\"\n"), Some("AQx=="));
        assert_eq!(only_key("[client.a]\nkey = A\n[client.b]\nkey = B\n"), None);
        assert_eq!(only_key(""), None);
    }

    #[test]
    fn a_pool_counts_the_nodes_that_reach_it() {
        let pool = fixture(json!({"spec": {"shared": true}, "status": {"nodes": [
            {"node": "a", "usage": {"path": "/srv/nfs", "total": 4096, "free": 1024}},
            {"node": "c", "usage": {"path": "", "total": 0, "free": 0, "error": "not there"}}]}}));
        assert_eq!(ready_nodes(&pool), "1 of 2, shared");
        assert_eq!(nodes(&pool), "a: 1 KiB free\nc: not there");
        assert_eq!(ready_nodes(&fixture(json!({"spec": {}}))), "0 of 0");
    }
}
