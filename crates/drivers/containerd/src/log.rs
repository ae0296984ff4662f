//! A container's log: a file that containerd's shim appends both output streams to.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use novacron_driver_container::ContainerDir;
use rustix::fs::{FallocateFlags, fallocate};

/// How much of the log is kept, in bytes.
const KEPT: u64 = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub fn path(dir: &ContainerDir) -> PathBuf {
    dir.path.join("output.log")
}

/// The log's path as the URI that the shim expects.
pub fn uri(dir: &ContainerDir) -> String {
    let path = path(dir).to_string_lossy().replace('%', "%25");
    format!("file://{}", path.replace('?', "%3F").replace('#', "%23").replace(' ', "%20"))
}

/// Frees the space of old output. The file keeps its length, so no concurrent write is lost.
pub fn trim(dir: &ContainerDir) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path(dir))?;
    let metadata = file.metadata()?;
    if metadata.blocks() * 512 > 2 * KEPT && metadata.len() > KEPT {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(&file, flags, 0, metadata.len() - KEPT)?;
    }
    Ok(())
}

pub fn tail(dir: &ContainerDir, limit: u64) -> io::Result<Vec<u8>> {
    match File::open(path(dir)) {
        Ok(file) => read_after(&file, 0, limit).map(|(bytes, _)| bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

pub fn follow(dir: &ContainerDir) -> io::Result<BoxStream<'static, Vec<u8>>> {
    let file = File::open(path(dir))?;
    let end = file.metadata()?.len();
    let chunks = futures::stream::unfold((file, end), |(file, seen)| async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (bytes, end) = read_after(&file, seen, KEPT).ok()?;
            if !bytes.is_empty() {
                return Some((bytes, (file, end)));
            }
        }
    });
    Ok(chunks.boxed())
}

/// At most the last `limit` bytes after `offset`, and the file's length.
fn read_after(file: &File, offset: u64, limit: u64) -> io::Result<(Vec<u8>, u64)> {
    let end = file.metadata()?.len();
    let length = end.saturating_sub(offset).min(limit).min(KEPT);
    let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut bytes, end - length)?;
    Ok((bytes, end))
}
