//! A guest's NBD server, which its captures and the fills of its disks share.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Duplex;
use novacron_driver::backup::{NbdExport, NbdServer};
use novacron_model::Result;
use serde_json::{Value, json};

use crate::failure::is_nbd_server_gone;
use crate::guest::Guest;
use crate::qmp::items;
use crate::run_dir::io_failed;

pub(super) const SOCKET: &str = "backup.sock";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[async_trait]
impl NbdServer for Guest {
    async fn connect(&self) -> Result<Box<dyn Duplex>> {
        let stream = self.run.connect(SOCKET).await;
        let stream = stream.map_err(|error| io_failed("connect in", self.run.path(), &error))?;
        Ok(Box::new(stream))
    }

    async fn ping(&self) -> Result<()> {
        // Only the main loop dispatches commands, and it does not run during a drain.
        self.call("query-status", Value::Null).await.map(drop)
    }
}

impl Guest {
    /// Exports a block node over NBD. `options` are those of `block-export-add`.
    pub(super) async fn export_node(
        self: &Arc<Self>,
        node: &str,
        name: String,
        mut options: Value,
    ) -> Result<NbdExport> {
        // The first export starts the NBD server for backups. Its socket file alone does not show
        // that it runs, because a daemon may have died while it started or stopped the server.
        if !self.run.has(SOCKET) || self.export_ids().await?.is_empty() {
            // QEMU has only one NBD server. A guest that was migrated here while paused still runs
            // the one that received its disks.
            self.stop_nbd_server().await?;
            self.stop_backup_server().await?;

            let socket = self.run.listen(SOCKET)?;
            let fd_name = self.pass_socket("backup", socket.as_fd()).await?;
            let address = json!({"type": "fd", "data": {"str": fd_name}});
            self.call_on_socket(&fd_name, "nbd-server-start", json!({"addr": address})).await?;
        }

        options["type"] = json!("nbd");
        options["id"] = json!(name);
        options["name"] = json!(name);
        options["node-name"] = json!(node);
        self.call("block-export-add", options).await?;
        tracing::debug!(
            uid = %self.handle.uid,
            export = %name,
            block_node = node,
            "added an NBD export"
        );
        Ok(self.existing_export(name))
    }

    pub(super) fn existing_export(self: &Arc<Self>, name: String) -> NbdExport {
        NbdExport::Guest { server: self.clone(), name }
    }

    async fn stop_backup_server(&self) -> Result<()> {
        if self.run.has(SOCKET) {
            match self.call("nbd-server-stop", Value::Null).await {
                Err(error) if !is_nbd_server_gone(&error) => return Err(error),
                _ => self.run.remove_socket(SOCKET)?,
            }
        }
        Ok(())
    }

    pub(super) async fn export_ids(&self) -> Result<Vec<String>> {
        let exports = self.call("query-block-exports", Value::Null).await?;
        Ok(items(&exports).filter_map(|export| export["id"].as_str().map(str::to_owned)).collect())
    }

    /// Removes the exports whose IDs start with `prefix`, and stops the server if it has no others.
    pub(super) async fn remove_exports(&self, prefix: &str) -> Result<()> {
        let exports = self.export_ids().await?;
        if exports.iter().all(|id| id.starts_with(prefix)) {
            self.stop_backup_server().await?;
        } else {
            for id in exports.iter().filter(|id| id.starts_with(prefix)) {
                self.call("block-export-del", json!({"id": id, "mode": "hard"})).await?;
            }
        }

        // A removed export holds its node until its last request has ended.
        while self.export_ids().await?.iter().any(|id| id.starts_with(prefix)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
