//! Boots a guest from a repository with 20 ms of latency, with prefetching and with read-ahead.
//!
//! Usage: `restore_boot DISK.raw ROUNDS [--no-copy]`. The guest must print a login prompt on its
//! serial port. With `--no-copy`, no background copy fills the disk. Each boot is reported on
//! stderr, and the medians as one line of JSON on stdout.

mod guest;
mod latency;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use novacron_backup::nbd::serve_unix;
use novacron_backup::{
    BackupRequest, BlockSource, DiskInput, FileSource, Key, Location, Namespace, Repository,
    Transfer,
};
use serde_json::json;
use tokio::net::UnixListener;

use guest::Boot;
use latency::DelayedStorage;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const DISK: &str = "root";

// The runtime of `novacron nbd-server`.
#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (image, rounds, with_copy) = match &arguments[..] {
        [image, rounds] => (image, rounds, true),
        [image, rounds, flag] if flag == "--no-copy" => (image, rounds, false),
        _ => return Err("usage: restore_boot DISK.raw ROUNDS [--no-copy]".into()),
    };
    let directory = tempfile::tempdir()?;
    let location = Location::Directory(directory.path().join("repository"));
    let key = Key::generate()?;
    let direct = Repository::create(&location).await?.create_namespace(&key).await?;
    let storage = Arc::new(DelayedStorage(location.storage()?));
    let delayed = Repository::open_on(storage).await?.namespace(&key).await?;

    let mut boots: BTreeMap<&str, Vec<Boot>> = BTreeMap::new();
    for round in 0..rounds.parse::<usize>()? {
        // Profiles belong to a VM, so each round backs up a new one.
        let backup = format!("vm-{round}");
        back_up(&direct, &backup, Path::new(image)).await?;
        for reader in ["read_ahead", "no_profile", "profile", "no_latency"] {
            let boot = match reader {
                "read_ahead" => serve(delayed.open_disk(&backup, DISK).await?, with_copy).await?,
                "no_latency" => serve(direct.open_disk(&backup, DISK).await?, with_copy).await?,
                _ => {
                    let disk = delayed.open_disk_for_guest(&backup, DISK, &[]).await?;
                    let boot = serve(disk.clone(), with_copy).await?;
                    disk.save_profile().await?;
                    boot
                }
            };
            eprintln!("{reader}: {boot:.2?}");
            boots.entry(reader).or_default().push(boot);
        }
    }
    let medians = boots.iter().map(|(reader, boots)| {
        let boot_seconds = median(boots.iter().map(|boot| boot.seconds));
        let wait_seconds = median(boots.iter().map(|boot| boot.wait_seconds));
        (reader, json!({"boot_seconds": boot_seconds, "wait_seconds": wait_seconds}))
    });
    println!("{}", json!(medians.collect::<BTreeMap<_, _>>()));
    Ok(())
}

async fn back_up(namespace: &Namespace, name: &str, image: &Path) -> Result<()> {
    let mut request = BackupRequest::new(name, name, name);
    request.disks.push(DiskInput::full(DISK, Arc::new(FileSource::open(image).await?)));
    namespace.backup(request, &Transfer::default()).await?;
    Ok(())
}

/// Serves `disk` over NBD for one boot.
async fn serve(disk: impl BlockSource + 'static, with_copy: bool) -> Result<Boot> {
    let directory = tempfile::tempdir()?;
    let listener = UnixListener::bind(directory.path().join(guest::SOCKET))?;
    let server = tokio::spawn(serve_unix(listener, "", Arc::new(disk)));
    let boot = guest::boot(directory.path(), with_copy).await;
    server.abort();
    boot
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
