//! Resumable uploads. Received data is kept when the connection breaks or the daemon dies, and the
//! client resumes from that offset.
//!
//! ```text
//!  STAGING/source.part    the data received so far
//!  STAGING/upload.json    the total length, and how much of the data is durable
//! ```
//!
//! After a daemon crash, the file's length is reliable, because the kernel has all the data. After
//! a host crash, only synced data is reliable, and the rest is truncated.

use std::fs::{self, OpenOptions};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::BoxStream;
use novacron_model::storage::image::Uploaded;
use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::receive::{PART, accept, record};
use super::sink::{AtEnd, Sink, Written};
use super::{Progress, boot, report};
use crate::dir::UPLOAD;
use crate::dir::files::exists;
use crate::io_error;

/// How long an incomplete upload is kept for its client to resume.
pub const UPLOAD_RETENTION: Duration = Duration::from_hours(24);

/// The part of an upload that one request carries.
pub struct Part {
    /// The part's byte offset in the image.
    pub offset: u64,
    /// Bytes of the whole image.
    pub total: u64,
    pub content: BoxStream<'static, Result<Chunk>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct State {
    total: u64,
    durable: u64,
    /// The host's boot id when this state was written.
    boot: String,
}

/// Returns the progress of an upload.
pub fn uploaded(staging: &Path) -> Result<Uploaded> {
    let offset = match State::read(staging)? {
        Some(state) => state.length(staging)?,
        None => 0,
    };
    Ok(Uploaded { offset: Bytes(offset), complete: false })
}

/// Whether an upload has been idle for so long that it counts as abandoned.
pub fn is_stale(staging: &Path) -> Result<bool> {
    let modified = |name: &str| {
        let path = staging.join(name);
        match fs::metadata(&path).and_then(|meta| meta.modified()) {
            Ok(time) => Ok(Some(time)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error::from_io(&path, "read", &error)),
        }
    };

    let newest = modified(UPLOAD)?.max(modified(PART)?);
    Ok(newest.is_none_or(|time| time.elapsed().is_ok_and(|age| age > UPLOAD_RETENTION)))
}

/// Checks that a part starts where the previous one ended. Changes nothing.
pub fn check(staging: &Path, part: &Part) -> Result<()> {
    resume_point(staging, part).map(drop)
}

/// Returns the length of the upload that a part continues, and how much of it is durable.
fn resume_point(staging: &Path, part: &Part) -> Result<(u64, u64)> {
    if part.offset > part.total {
        let message = format!("offset {} is past the end at {}", part.offset, part.total);
        return Err(Error::invalid("Upload-Offset", message));
    }
    if part.offset == 0 {
        return Ok((0, 0));
    }

    let state = State::read(staging)?.ok_or_else(|| offset_mismatch(0, part.offset))?;
    let length = state.length(staging)?;
    if length != part.offset {
        return Err(offset_mismatch(length, part.offset));
    }
    if state.total != part.total {
        let message = format!("the upload started with a length of {} bytes", state.total);
        return Err(Error::invalid("Upload-Length", message)
            .hint("send the same file, or restart at offset 0"));
    }

    Ok((length, state.durable))
}

/// Opens the upload's file to append a part. `cached` is the size and running hash that this
/// process kept from the previous part, which saves hashing the file again. `at_end` receives their
/// new values if the sink closes before the upload is complete.
///
/// A part at offset 0 empties the file. Any other part is refused, before anything is changed,
/// unless it starts at the upload's end and states the same total length.
pub fn open(
    staging: &Path,
    part: &Part,
    cached: Option<Written>,
    limit: Bytes,
    at_end: impl FnOnce(Written) + Send + 'static,
) -> Result<Sink> {
    // The first `length` bytes of the file are valid, and `durable` of them have been synced.
    let (length, durable) = resume_point(staging, part)?;
    let state = State { total: part.total, durable, boot: boot::id() };

    // After a reboot, the file may have unreliable bytes beyond `length`. They are cut off first,
    // because the next part trusts the whole file if the recorded state has the current boot id.
    let path = staging.join(PART);
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(io_error::at(&path, "create"))?;
    file.set_len(length).map_err(io_error::at(&path, "write"))?;
    record(staging, UPLOAD, &state)?;

    let directory = staging.to_owned();
    let save_state: AtEnd = Box::new(move |written| {
        let Some(written) = written else {
            // A write has failed, so the file's content is unknown. Without its state, the upload
            // restarts.
            let path = directory.join(UPLOAD);
            return fs::remove_file(&path).map_err(io_error::at(&path, "remove"));
        };

        // The sink has synced the file before this call, so all written bytes are durable.
        record(&directory, UPLOAD, &State { durable: written.size, ..state })?;
        at_end(written);
        Ok(())
    });
    Ok(Sink::resume(&path, file, (length, cached), limit, Some(save_state)))
}

/// Why a part ended early.
pub enum UploadError {
    /// The client or its connection failed; the received data is kept.
    Broken(Error),
    /// A retry would fail in the same way.
    Final(Error),
}

/// Writes a part's data to the sink.
pub async fn write_part(
    part: &mut Part,
    sink: &mut Sink,
    progress: Progress<'_>,
) -> Result<(), UploadError> {
    let total = part.total;
    sink.expect(Some(total.saturating_sub(sink.size))).map_err(UploadError::Final)?;
    report(progress, steps::RECEIVE, sink.size, total);

    while let Some(chunk) = part.content.next().await {
        let chunk = chunk.map_err(UploadError::Broken)?;
        if sink.size.saturating_add(chunk.len() as u64) > total {
            let message = format!("received more than the declared {total} bytes");
            return Err(UploadError::Final(Error::invalid("Upload-Length", message)));
        }

        sink.write(chunk).await.map_err(UploadError::Final)?;
        report(progress, steps::RECEIVE, sink.size, total);
    }
    Ok(())
}

/// Completes an upload whose data has all been received.
pub async fn finish(staging: &Path, sink: Sink, sha256: Option<&str>) -> Result<Uploaded> {
    let received = sink.finish().await?;
    accept(staging, &received, sha256).await?;
    Ok(Uploaded { offset: received.size, complete: true })
}

impl State {
    fn read(staging: &Path) -> Result<Option<Self>> {
        let path = staging.join(UPLOAD);
        if !exists(&path)? || !exists(&staging.join(PART))? {
            return Ok(None);
        }

        let text = fs::read(&path).map_err(io_error::at(&path, "read"))?;
        // Treat an unparsable state as missing: the upload restarts.
        Ok(novacron_model::json::from_bytes(&text).ok())
    }

    /// Bytes that can be relied on.
    fn length(&self, staging: &Path) -> Result<u64> {
        let path = staging.join(PART);
        let length = fs::metadata(&path).map_err(io_error::at(&path, "read"))?.len();
        let same_boot = boot::is_now(&self.boot);
        Ok(if same_boot { length } else { length.min(self.durable) })
    }
}

fn offset_mismatch(received: u64, requested: u64) -> Error {
    Error::conflict(format!("{received} bytes of the image have arrived, not {requested}"))
        .at("Upload-Offset")
        .hint("query the offset and resume from there")
}
