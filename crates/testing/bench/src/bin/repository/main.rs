//! Runs one operation on a generated backup repository, and prints its cost as JSON.
//!
//! Usage: `repository DIRECTORY OPERATION VM MIB`. The directory holds the repository, its key and
//! its index cache. `MIB` is the size of the VM's disk. Its first backup has the VM's name.

mod counted;
mod disk;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use novacron_backup::{
    BackupRequest, BlockSource, DiskInput, Format, Incremental, IndexCache, Key, Location,
    Namespace, PruneOptions, Repository, Transfer,
};
use serde_json::json;
use uuid::Uuid;

use self::counted::{CountedStorage, REQUESTS};
use self::disk::GeneratedDisk;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A real pack has 512 chunks that compress by half. A synthetic one takes 21 bytes for each.
const SYNTHETIC_PACK_BYTES: usize = 512 * 21;
const RESTORE_POINTS: u64 = 30;
/// Each restore point changes a hundredth of the disk, in this many regions.
const REGIONS: u64 = 4;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [directory, operation, vm, mib] = &args[..] else {
        bail!("usage: repository DIRECTORY OPERATION VM MIB");
    };

    let started = Instant::now();
    let namespace = open(Path::new(directory), operation.starts_with("generate")).await?;
    let vm = Vm { name: vm.clone(), size: mib.parse::<u64>()? << 20 };
    let bytes = Box::pin(run(&namespace, operation, &vm)).await?;
    let seconds = started.elapsed().as_secs_f64();

    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    let memory = peak.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0;
    let requests = REQUESTS.load(Ordering::Relaxed);
    println!(
        "{}",
        json!({"time": seconds, "memory": memory, "requests": requests, "bytes": bytes})
    );
    Ok(())
}

async fn open(directory: &Path, is_synthetic: bool) -> Result<Namespace> {
    let storage = Arc::new(CountedStorage(Location::Directory(directory.join("vault")).storage()?));
    let key_file = directory.join("key");
    if !key_file.exists() {
        let key = Key::generate()?;
        Repository::create_on(storage.clone(), Format::V2).await?.create_namespace(&key).await?;
        fs::write(&key_file, key.export())?;
    }

    let mut repository = Repository::open_on(storage).await?;
    if is_synthetic {
        repository = repository.with_pack_size(SYNTHETIC_PACK_BYTES);
    }
    let repository = repository.with_cache(IndexCache::new(directory.join("cache")));
    Ok(repository.namespace(&fs::read_to_string(key_file)?.parse()?).await?)
}

struct Vm {
    name: String,
    size: u64,
}

impl Vm {
    fn request(
        &self,
        id: &str,
        chunk_stride: u64,
        incremental: Option<Incremental>,
    ) -> BackupRequest {
        let seed =
            self.name.bytes().fold(0, |seed: u64, byte| seed.rotate_left(8) ^ u64::from(byte));
        let source = Arc::new(GeneratedDisk { size: self.size, seed, chunk_stride });

        let mut request = BackupRequest::new(id, &self.name, &self.name);
        request.disks.push(DiskInput { name: "root".into(), source, incremental });
        request
    }
}

/// Returns the bytes that the operation has stored, or else read.
async fn run(namespace: &Namespace, operation: &str, vm: &Vm) -> Result<u64> {
    let transfer = Transfer::default();
    let new_id = Uuid::now_v7().to_string();
    let outcome = match operation {
        "generate" => namespace.synthetic_backup(vm.request(&vm.name, 1, None)).await?,
        "generate-changes" => return generate_changes(namespace, vm).await,
        "backup" => namespace.backup(vm.request(&vm.name, 1, None), &transfer).await?,
        "backup-unchanged" => {
            let incremental = Incremental { parent: vm.name.clone(), dirty: Vec::new() };
            namespace.backup(vm.request(&new_id, 1, Some(incremental)), &transfer).await?
        }
        "keep-a-quarter" => {
            let outcome = namespace.backup(vm.request(&new_id, 4, None), &transfer).await?;
            namespace.delete(&vm.name).await?;
            outcome
        }
        "read" => return read(namespace, vm).await,
        "scrub" => {
            let report = namespace.scrub(&transfer).await?;
            ensure!(report.is_clean(), "{report:?}");
            return Ok(report.checked_bytes);
        }
        "prune" => {
            let options = PruneOptions { grace: Duration::ZERO, ..PruneOptions::default() };
            return Ok(namespace.prune(&options).await?.repacked_bytes);
        }
        other => bail!("unknown operation {other}"),
    };

    ensure!(outcome.created, "the backup exists");
    Ok(outcome.manifest.statistics.stored_bytes)
}

/// Reads the first page of the VM's disk, and the rest up to its size, and checks the content.
async fn read(namespace: &Namespace, vm: &Vm) -> Result<u64> {
    let length = usize::try_from(vm.size)?.max(4096);
    let data = namespace.open_disk(&vm.name, "root").await?.read_at(0, length).await?;

    let original = vm.request(&vm.name, 1, None).disks[0].source.read_at(0, length).await?;
    ensure!(data == original, "the backup has other data");
    Ok(length as u64)
}

async fn generate_changes(namespace: &Namespace, vm: &Vm) -> Result<u64> {
    let length = vm.size / 100 / REGIONS;
    let mut parent = vm.name.clone();
    let mut stored = 0;
    for point in 1..RESTORE_POINTS {
        let starts = (0..REGIONS).map(|region| region * vm.size / REGIONS + 3 * point * length);
        let dirty = starts.map(|start| start..start + length).collect();

        let id = format!("{}-{point}", vm.name);
        let request = vm.request(&id, 1, Some(Incremental { parent, dirty }));
        stored += namespace.synthetic_backup(request).await?.manifest.statistics.stored_bytes;
        parent = id;
    }
    Ok(stored)
}
