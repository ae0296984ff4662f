//! Keeps this host's inventory of disks current. It is saved in a file, because a disk often fails
//! to come back after a reboot.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use novacron_base::task::spawn_blocking;
use novacron_host::smart::DiskInventory;
use novacron_model::{Node, Time};
use novacron_store::{Store, object};
use novacron_trace::recorder;
use tokio::sync::watch;

const FILE: &str = "disks.json";
const SCAN_INTERVAL: Duration = Duration::from_mins(10);
/// While a disk is unavailable, so that one failed read ends before its alert fires.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
const REQUEST_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Publishes the inventory after each scan, and never returns.
pub(super) async fn monitor(
    store: &dyn Store,
    data_dir: &Path,
    published: &watch::Sender<DiskInventory>,
) {
    let path = data_dir.join(FILE);
    let mut inventory = DiskInventory::load(&path).unwrap_or_else(|error| {
        tracing::warn!(%error, file = FILE, "cannot read the list of known disks");
        DiskInventory::default()
    });
    // The first scan can be slow, and no alert may resolve meanwhile.
    published.send_replace(inventory.clone());

    loop {
        // The scan follows the request, which thus covers a disk that was pulled just before it.
        let request = new_forget_request(store, &inventory);
        inventory.refresh().await;
        if let Some(requested_at) = request {
            inventory.forget_unavailable(requested_at);
        }

        // A host without SMART needs no file.
        if inventory != DiskInventory::default() {
            published.send_replace(inventory.clone());
            if let Err(error) = save(inventory.clone(), path.clone()).await {
                tracing::warn!(%error, file = FILE, "cannot save the list of known disks");
            }
        }

        let interval = if inventory.has_unavailable() { RETRY_INTERVAL } else { SCAN_INTERVAL };
        let scanned_at = Instant::now();
        while scanned_at.elapsed() < interval && new_forget_request(store, &inventory).is_none() {
            tokio::time::sleep(REQUEST_POLL_INTERVAL).await;
        }
    }
}

/// The time of a `forget-disks` request that has not been carried out.
fn new_forget_request(store: &dyn Store, inventory: &DiskInventory) -> Option<Time> {
    let node = object::get::<Node>(&store.snapshot(), None, recorder::node()).ok()??;
    node.status.disks_forgotten_at.filter(|time| Some(*time) != inventory.forgotten_at)
}

async fn save(inventory: DiskInventory, path: PathBuf) -> io::Result<()> {
    spawn_blocking(move || inventory.save(&path)).await?
}
