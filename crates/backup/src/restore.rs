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
        let pieces = self.prepare_restore(sink, transfer).await?;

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

    /// Writes the disk's holes to `sink`, and returns the ranges with data in pieces of at most
    /// one batch. Adds their size to the progress total.
    async fn prepare_restore(
        &self,
        sink: &dyn BlockSink,
        transfer: &Transfer,
    ) -> Result<Vec<Range<u64>>> {
        let batch_bytes = BATCH as u64 * CHUNK_SIZE;
        let mut pieces = Vec::new();
        let mut hole_start = 0;
        for Range { start, end } in self.allocated(0..self.size()).await? {
            if hole_start < start {
                sink.write_zeros(hole_start..start).await?;
            }
            hole_start = end;

            transfer.progress.add_total(end - start);
            for offset in (start..end).step_by(batch_bytes as usize) {
                pieces.push(offset..end.min(offset + batch_bytes));
            }
        }

        if hole_start < self.size() {
            sink.write_zeros(hole_start..self.size()).await?;
        }
        Ok(pieces)
    }

    /// Restores to a sparse raw file with mode 0600. The data goes to `PATH.partial`, which
    /// replaces `path` when it is complete and durable. Only one restore at a time may use a path.
    pub async fn restore_file(&self, path: impl AsRef<Path>, transfer: &Transfer) -> Result<()> {
        let target: Arc<Path> = std::path::absolute(&path).unwrap_or(path.as_ref().into()).into();
        let partial: Arc<Path> = target.with_added_extension("partial").into();

        let size = self.size();
        let temporary = partial.clone();
        let create_sink = file_io(&target, move |target| {
            // The final rename would replace a device node instead of writing to the device.
            if fs::metadata(target).is_ok_and(|metadata| !metadata.is_file()) {
                return Err(io::Error::other("it exists and is not a regular file"));
            }

            // Holes are not written, so the file of an interrupted restore cannot be reused. If it
            // cannot be removed, `create_new` fails.
            let _ = fs::remove_file(&temporary);
            let file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;

            // After an error or a cancellation, dropping the sink removes the partial file.
            let sink = PartialFile { file: Arc::new(file), path: temporary };
            sink.file.set_len(size)?;
            Ok(sink)
        });

        let sink = create_sink.await?;
        self.restore(&sink, transfer).await?;

        file_io(&target, move |target| {
            // `restore` has synced the data. Syncing the directory makes the rename durable.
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
