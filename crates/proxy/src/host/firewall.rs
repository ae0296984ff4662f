//! Drops blocked sources in the kernel, with one nftables table per load balancer. Its elements
//! expire by themselves, so they do not depend on the daemon.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_base::tool;

use crate::config::{Blocked, Config, SocketId};

const SYN_COOKIES: &str = "/proc/sys/net/ipv4/tcp_syncookies";

/// Turns SYN cookies on if they are off.
pub fn enable_syn_cookies() -> io::Result<()> {
    if std::fs::read_to_string(SYN_COOKIES)?.trim() == "0" {
        std::fs::write(SYN_COOKIES, "1")?;
    }
    Ok(())
}

/// The table of one load balancer. It exists only while a source is blocked.
pub struct Firewall {
    table: String,
    /// Exists while the table may exist, so that the next daemon can remove it.
    marker: PathBuf,
    applied: Option<(Vec<SocketId>, Vec<Blocked>)>,
}

impl Firewall {
    /// `id` is in letters and digits, and `directory` is that of the [`crate::Instance`].
    pub fn new(id: &str, directory: &Path) -> Self {
        let table = format!("novacron_lb_{id}");
        let marker = directory.join("firewall");
        Self { table, marker, applied: None }
    }

    /// Blocks the configuration's deny list and `bans` on its listeners, in one transaction.
    pub fn apply(&mut self, config: &Config, bans: &[Blocked]) -> io::Result<()> {
        let now = crate::unix_millis();
        let blocked = config.deny.iter().chain(bans).filter(|entry| entry.applies_at(now)).cloned();
        let sockets = config.listeners.iter().map(|listener| config.socket_id(listener));
        let wanted: (Vec<_>, Vec<_>) = (sockets.collect(), blocked.collect());
        if wanted.1.is_empty() {
            return self.remove();
        }

        if self.applied.as_ref() != Some(&wanted) {
            std::fs::write(&self.marker, "")?;
            nft(&(self.delete_script() + &table_script(&self.table, &wanted.0, &wanted.1, now)))?;
            self.applied = Some(wanted);
        }
        Ok(())
    }

    /// If another program has removed the table, makes the next [`Firewall::apply`] create it.
    pub fn check_present(&mut self) {
        if self.applied.is_some() && nft(&format!("list table inet {}\n", self.table)).is_err() {
            self.applied = None;
        }
    }

    pub fn remove(&mut self) -> io::Result<()> {
        self.applied = None;
        if self.marker.exists() {
            // Without `nft` or the privilege to run it, no table was created.
            let can_exist = rustix::process::geteuid().is_root();
            match nft(&self.delete_script()) {
                Err(error) if can_exist && error.kind() != io::ErrorKind::NotFound => {
                    return Err(error);
                }
                _ => std::fs::remove_file(&self.marker)?,
            }
        }
        Ok(())
    }

    /// Deleting a missing table is an error, so it is added first.
    fn delete_script(&self) -> String {
        format!("add table inet {0}\ndelete table inet {0}\n", self.table)
    }
}

/// The script that creates a table which drops `blocked` sources on `sockets`.
///
/// One set per netmask, because the prefixes in an interval set may not overlap.
fn table_script(table: &str, sockets: &[SocketId], blocked: &[Blocked], now: i64) -> String {
    let mut by_mask: BTreeMap<IpAddr, BTreeMap<IpAddr, i64>> = BTreeMap::new();
    for Blocked { source, until, .. } in blocked {
        let set = by_mask.entry(source.0.netmask()).or_default();
        let longest = set.entry(source.0.network()).or_default();
        *longest = until.unwrap_or(i64::MAX).max(*longest);
    }

    let mut sets = String::new();
    let mut rules = String::new();
    for (index, (mask, set)) in by_mask.iter().enumerate() {
        let elements: Vec<_> =
            set.iter().map(|(address, until)| element(*address, *until, now)).collect();
        let (family, kind) = if mask.is_ipv4() { ("ip", "ipv4") } else { ("ip6", "ipv6") };
        let elements = elements.join(", ");
        let _ = writeln!(
            sets,
            "set blocked{index} {{ type {kind}_addr; flags timeout; elements = {{ {elements} }}; }}"
        );
        let _ = writeln!(rules, "{family} saddr & {mask} @blocked{index} counter drop");
    }

    let mut jumps = String::new();
    for SocketId { address, udp } in sockets {
        let destination = match address.ip() {
            // Another load balancer may have the same port on a floating IP. This misses a SYN that
            // matches a socket in `TIME_WAIT`; the proxy refuses that connection itself.
            address if address.is_unspecified() => "socket wildcard 1".to_owned(),
            IpAddr::V4(address) => format!("ip daddr {address}"),
            IpAddr::V6(address) => format!("ip6 daddr {address}"),
        };
        let protocol = if *udp { "udp" } else { "tcp" };
        let _ = writeln!(jumps, "{protocol} dport {} {destination} jump blocked", address.port());
    }

    format!(
        "table inet {table} {{\n{sets}chain blocked {{\n{rules}}}\nchain input {{\n\
         type filter hook input priority -10; policy accept;\n{jumps}}}\n}}\n"
    )
}

fn element(address: IpAddr, until: i64, now: i64) -> String {
    if until == i64::MAX {
        return address.to_string();
    }

    // `nft` rejects a large number of seconds, and the kernel more than 584 years.
    let seconds = ((until - now + 999) / 1000).clamp(1, 10_000_000_000);
    format!("{address} timeout {}d{}s", seconds / 86_400, seconds % 86_400)
}

fn nft(script: &str) -> io::Result<()> {
    let mut command = Command::new("nft");
    command.args(["-f", "-"]);
    let output = tool::run_blocking(command, script.as_bytes(), tool::QUICK).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot run nft, from the package nftables: {error}"))
    })?;

    if output.status.success() {
        return output.input_error.map_or(Ok(()), Err);
    }
    let reason = output.stderr.lines().next().unwrap_or_default();
    Err(io::Error::other(format!("nft failed: {reason}")))
}
