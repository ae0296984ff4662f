//! Repositories with one damaged part.
//!
//! The key can be exported, so an authenticated object may still be malformed. These tests
//! therefore also damage the plain text, and then seal it.

use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_fuzz::Fuzzer;
use serde_json::json;

use super::runtime;
use crate::key::Cipher;
use crate::tests::fixtures::{CHUNK, empty, incremental, key, no_grace, submit};
use crate::{BlockSink, BlockSource, Error, Location, Namespace, Repository, Result, Transfer};

const FUZZER: Fuzzer = Fuzzer { cases: 300, input_max: 1 << 20, memory_max: 128 << 20 };
const PACK: &str = "session-0-2";
const DISK_SIZE: usize = 3 * CHUNK + 4;
const LAST_CHUNK: &[u8] = b"last";

/// The plain text in a repository with one backup.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Manifest,
    ChunkMap,
    Chunk,
    PackTable,
    IndexSegment,
}

/// Gets the plain text of each part, and returns what to seal.
type Change<'a> = &'a mut dyn FnMut(Part, Vec<u8>) -> Vec<u8>;

/// The objects of the backup `a`, by directory and name.
fn objects(change: Change<'_>) -> [(&'static str, &'static str, Vec<u8>); 3] {
    let cipher = Cipher::new(&key());
    let seal = |context: &[u8], plain: &[u8]| cipher.seal(context, &[plain]).unwrap();
    let first = vec![7; CHUNK];
    let ids = [cipher.chunk_id(&first), cipher.chunk_id(LAST_CHUNK)];
    let compressed = [&[1], &zstd::bulk::compress(&first, 1).unwrap()[..]].concat();
    let blobs = [
        seal(&ids[0], &change(Part::Chunk, compressed)),
        seal(&ids[1], &[&[0], LAST_CHUNK].concat()),
    ];
    let row = |at: usize| [&ids[at][..], &(blobs[at].len() as u32).to_le_bytes()].concat();
    let table = change(Part::PackTable, [row(0), row(1)].concat());
    let pack = [blobs.concat(), seal(format!("pack table {PACK}").as_bytes(), &table)].concat();

    let size = (pack.len() as u32).to_le_bytes();
    let segment = [&[PACK.len() as u8], PACK.as_bytes(), &size, &table].concat();
    let segment = seal(b"index segment 5", &change(Part::IndexSegment, segment));

    let manifest = json!({
        "id": "a", "time_ms": 1, "source_id": "vm-1", "source_name": "web", "metadata": [[1], 2],
        "disks": [{"name": "root", "size": DISK_SIZE, "chunks": 2, "parent": null}],
        "attachments": [{"name": "nvram", "size": 3}],
        "statistics": {"read_bytes": 1, "new_bytes": 1, "stored_bytes": 1, "duration_ms": 1},
    });
    let header = seal(b"backup manifest a", &change(Part::Manifest, manifest.to_string().into()));
    let section =
        |number: u32, plain: &[u8]| seal(&[&header[..24], &number.to_le_bytes()].concat(), plain);
    let map = [&0_u64.to_le_bytes()[..], &ids[0], &3_u64.to_le_bytes(), &ids[1]].concat();
    let sections = [section(0, &change(Part::ChunkMap, map)), section(1, b"abc")].concat();
    let backup = [&(header.len() as u32).to_le_bytes()[..], &header, &sections].concat();
    [("packs", PACK, pack), ("index", "5", segment), ("backups", "a", backup)]
}

/// Checks that a restore writes only inside the disk of this size.
struct BoundedSink(u64);

#[async_trait]
impl BlockSink for BoundedSink {
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<()> {
        assert!(offset + data.len() as u64 <= self.0);
        Ok(())
    }

    async fn write_zeros(&self, range: std::ops::Range<u64>) -> Result<()> {
        assert!(range.start < range.end && range.end <= self.0);
        Ok(())
    }

    async fn flush(&self) -> Result<()> {
        Ok(())
    }
}

async fn read_disk(namespace: &Namespace) -> Result<()> {
    let disk = namespace.open_disk("a", "root").await?;
    let length = DISK_SIZE.min(disk.size() as usize);
    let results = [
        disk.find_damage().await.map(drop),
        disk.read_at(0, length).await.map(drop),
        disk.read_at(disk.size() - length as u64, length).await.map(drop),
        disk.read_uncached(0, length).await.map(drop),
        disk.restore(&BoundedSink(disk.size()), &Transfer::default()).await,
    ];
    results.into_iter().collect()
}

/// Runs every operation that reads the objects, and returns the first error.
async fn use_repository(objects: &[(&str, &str, Vec<u8>)]) -> Result<()> {
    let (storage, namespace) = empty().await;
    for (directory, name, content) in objects {
        let object = (Bytes::copy_from_slice(content), SystemTime::now());
        storage.objects().insert(namespace.path(directory, name), object);
    }
    let (_, target) = empty().await;
    let results = [
        read_disk(&namespace).await,
        namespace.attachment("a", "nvram").await.map(drop),
        namespace.scrub(&Transfer::default()).await.map(drop),
        namespace.sync_to(&target, None, &Transfer::default()).await.map(drop),
        submit(&namespace, incremental("b", &vec![0; DISK_SIZE], "a", &[])).await.map(drop),
        namespace.prune(&no_grace()).await.map(drop),
    ];
    results.into_iter().collect()
}

fn with_part(part: Part, input: &[u8]) -> [(&'static str, &'static str, Vec<u8>); 3] {
    objects(&mut |each, plain| if each == part { input.to_vec() } else { plain })
}

fn sample_of(part: Part) -> Vec<u8> {
    let mut sample = Vec::new();
    objects(&mut |each, plain| {
        if each == part {
            sample.clone_from(&plain);
        }
        plain
    });
    sample
}

#[test]
fn malformed_parts_are_read_or_reported() {
    let runtime = runtime();
    for part in [Part::Manifest, Part::ChunkMap, Part::Chunk, Part::PackTable, Part::IndexSegment] {
        FUZZER.run(&[sample_of(part)], |input| {
            runtime.block_on(use_repository(&with_part(part, input))).is_ok()
        });
    }
}

#[test]
fn damaged_objects_are_read_or_reported() {
    let runtime = runtime();
    let intact = objects(&mut |_, plain| plain);
    for (position, (directory, _, sample)) in intact.iter().enumerate() {
        // A scan of the packs replaces a damaged segment, so nothing would be refused.
        if *directory == "index" {
            continue;
        }
        FUZZER.run(&[sample], |input| {
            let mut objects = intact.clone();
            objects[position].2 = input.to_vec();
            runtime.block_on(use_repository(&objects)).is_ok()
        });
    }
}

#[test]
fn a_manifest_beyond_the_limits_counts_as_damaged() {
    let runtime = runtime();
    let manifest = String::from_utf8(sample_of(Part::Manifest)).unwrap();
    let largest = u64::MAX.to_string();
    for malformed in [
        manifest.replace("\"chunks\":2", &format!("\"chunks\":{largest}")),
        manifest.replace("\"size\":3", &format!("\"size\":{largest}")),
        manifest.replace(&DISK_SIZE.to_string(), &largest),
        manifest.replace("\"id\":\"a\"", "\"id\":\"../b\""),
        manifest.replace("[[1],2]", &format!("[{}0]", "{\"\":0},".repeat(2 << 20))),
    ] {
        assert_ne!(malformed, manifest);
        let objects = with_part(Part::Manifest, malformed.as_bytes());
        let result = FUZZER.check(&[], |_| runtime.block_on(use_repository(&objects)));
        assert_eq!(result, Err(Error::Damaged("backup \"a\"".into())));
    }
}

#[test]
fn a_huge_file_in_a_repository_is_not_read() {
    let runtime = runtime();
    let directory = tempfile::tempdir().unwrap();
    let location = Location::Directory(directory.path().into());
    let repository = runtime.block_on(Repository::create(&location)).unwrap();
    let namespace = runtime.block_on(repository.create_namespace(&key())).unwrap();
    let inflate = |path: &str| {
        let path = directory.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::File::create(path).unwrap().set_len(100 << 30).unwrap();
    };
    inflate(&namespace.path("packs", "session-0-4294967295"));
    let report = FUZZER.check(&[], |_| runtime.block_on(namespace.scrub(&Transfer::default())));
    assert_eq!(report.unwrap().damaged_objects.len(), 1);
    inflate("config");
    let opened = FUZZER.check(&[], |_| runtime.block_on(Repository::open(&location)));
    assert_eq!(opened.unwrap_err(), Error::Damaged("config (too large)".into()));
}
