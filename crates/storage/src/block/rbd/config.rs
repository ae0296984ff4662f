//! Writes the `ceph.conf` of one pool, which QEMU and Ceph's tools read. It is self-contained, so
//! that a guest without access to `/etc/ceph` can use a copy, and no key is on a command line.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_base::file::AtomicFile;
use novacron_model::storage::pool::RbdPool;
use novacron_model::{Error, Result};
use tokio::process::Command;

use crate::block::tool;
use crate::io_error;

/// It sets no timeout for requests: a guest's I/O waits until Ceph is back.
const SETTINGS: &str = "\
keyring = /dev/null
log_file =
admin_socket =
client_mount_timeout = 8
";

/// Writes the pool's `ceph.conf` to `directory`, and returns its path. `key` is the decrypted key
/// of the pool's Ceph user. If neither the pool nor the host provides one, the client does not
/// authenticate.
pub(super) async fn write(spec: &RbdPool, key: Option<&str>, directory: &Path) -> Result<PathBuf> {
    let mut monitors = spec.monitors.join(",");
    let mut key = key.map(str::to_owned);

    // A pool without monitors uses the host's Ceph cluster. Only then may it use the host's key, so
    // that key is never used with monitors that a pool's spec has chosen.
    if monitors.is_empty() {
        let client = format!("client.{}", spec.user());
        monitors = host_setting(&client, "mon_host").await?;
        if key.is_none() {
            key = host_key(&client).await?;
        }
    }
    if monitors.is_empty() {
        let message = "the pool names no Ceph monitor, and neither does /etc/ceph/ceph.conf";
        return Err(Error::unavailable(message));
    }

    let auth = match key {
        Some(key) => format!("key = {key}"),
        None => "auth_client_required = none".to_owned(),
    };
    let text = format!("[global]\nmon_host = {monitors}\n{auth}\n{SETTINGS}");

    let path = directory.join("ceph.conf");
    let replace = || {
        fs::DirBuilder::new().mode(0o700).recursive(true).create(directory)?;
        // It needs no fsync, because it is written again each time the pool is opened.
        AtomicFile::new(&path).private().volatile().write(&text)
    };
    replace().map_err(io_error::at(&path, "write"))?;
    Ok(path)
}

async fn run(program: &str, args: &[&str]) -> Result<tool::ToolOutput> {
    let mut command = Command::new(program);
    command.args(args);
    tool::run(command, program, "ceph-common", Duration::from_secs(30)).await
}

/// A setting from this host's own Ceph configuration.
async fn host_setting(client: &str, name: &str) -> Result<String> {
    let value = run("ceph-conf", &["--name", client, "--show-config-value", name]).await?.text()?;
    Ok(value.trim().to_owned())
}

/// The client's key from the first of this host's keyrings that has it.
async fn host_key(client: &str) -> Result<Option<String>> {
    let keyrings = host_setting(client, "keyring").await?;
    for keyring in keyrings.split(',').filter(|path| Path::new(path).is_file()) {
        let printed = run("ceph-authtool", &[keyring, "--name", client, "--print-key"]).await?;
        if let Ok(key) = printed.text() {
            return Ok(Some(key.trim().to_owned()));
        }
    }
    Ok(None)
}
