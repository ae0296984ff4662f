//! Restoring a whole disk to a sink or a sparse file.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};

use crate::block::file_io;
use crate::fetch::{BATCH, PARALLEL_BATCHES};
use crate::transfer::Throttle;
use crate::{BlockSink, BlockSource, CHUNK_SIZE, DiskReader, Result, Transfer};

impl DiskReader {
    /// Writes every byte of the disk to `sink`, as data or as zeros, and flushes it.
    pub async fn restore(&self, sink: &dyn BlockSink, transfer: &Transfer) -> Result<()> {
        let step = BATCH as u64 * CHUNK_SIZE;
        let mut pieces = Vec::new();
        let mut covered = 0;
        for extent in self.allocated(0..self.size()).await? {
            if covered < extent.start {
                sink.write_zeros(covered..extent.start).await?;
            }
            covered = extent.end;
            transfer.progress.add_total(extent.end - extent.start);
            pieces.extend(extent.step_by(step as usize).map(|at| at..covered.min(at + step)));
        }
        if covered < self.size() {
            sink.write_zeros(covered..self.size()).await?;
        }
        let mut throttle = Throttle::new(transfer.bandwidth_limit);
        let mut copies = stream::iter(pieces)
            .map(|piece| self.restore_piece(sink, piece))
            .buffer_unordered(PARALLEL_BATCHES)
            .boxed();
        while let Some(bytes) = copies.next().await {
            let bytes = bytes?;
            transfer.progress.add_done(bytes);
            throttle.admit(bytes).await;
        }
        sink.flush().await
    }

    /// Restores to a sparse raw file with mode 0600. The data goes to `PATH.partial`, which
    /// replaces `path` when it is complete and durable. Only one restore at a time may use a path.
    pub async fn restore_file(&self, path: impl AsRef<Path>, transfer: &Transfer) -> Result<()> {
        let target: Arc<Path> = std::path::absolute(&path).unwrap_or(path.as_ref().into()).into();
        let partial: Arc<Path> = target.with_added_extension("partial").into();
        let (size, temporary) = (self.size(), partial.clone());
        let file = file_io(&target, move |target| {
            if fs::metadata(target).is_ok_and(|metadata| !metadata.is_file()) {
                return Err(io::Error::other("it exists and is not a regular file"));
            }
            let _ = fs::remove_file(&temporary);
            let file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(temporary)?;
            file.set_len(size)?;
            Ok(Arc::new(file))
        });
        let sink = PartialFile { file: file.await?, path: partial.clone() };
        self.restore(&sink, transfer).await?;
        file_io(&target, move |target| {
            fs::rename(partial, target)?;
            File::open(target.parent().unwrap_or(target))?.sync_all()
        })
        .await
    }

    async fn restore_piece(&self, sink: &dyn BlockSink, piece: Range<u64>) -> Result<u64> {
        let length = piece.end - piece.start;
        let mut data = Vec::with_capacity(length as usize);
        for (_, chunk) in self.read_chunks(piece.clone()).await? {
            data.extend_from_slice(&chunk);
        }
        sink.write_at(piece.start, data.into()).await?;
        Ok(length)
    }
}

/// A new sparse file that is removed unless it has been renamed.
struct PartialFile {
    file: Arc<File>,
    path: Arc<Path>,
}

#[async_trait]
impl BlockSink for PartialFile {
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<()> {
        let file = self.file.clone();
        file_io(&self.path, move |_| file.write_all_at(&data, offset)).await
    }

    async fn write_zeros(&self, _: Range<u64>) -> Result<()> {
        Ok(())
    }

    async fn flush(&self) -> Result<()> {
        let file = self.file.clone();
        file_io(&self.path, move |_| file.sync_all()).await
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
