//! Uploads an image from stdin, a pipe or a block device. Its length is unknown and it cannot be
//! read twice, so it is sent in one request, which the node stores entirely or not at all.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use bytes::Bytes;
use tokio_util::io::StreamReader;

use super::content::Reader;
use crate::failure::{Failure, Result};
use crate::input;

const CHUNK: u64 = 1 << 20;

/// Opens `path` if it is `-`, a pipe or a block device.
pub fn open(path: &Path) -> Result<Option<File>> {
    if path == Path::new("-") {
        input::claim_stdin()?;
        if io::stdin().is_terminal() {
            return Err(Failure::usage("stdin is a terminal").hint("pipe the image into it"));
        }
        return Ok(Some(io::stdin().as_fd().try_clone_to_owned()?.into()));
    }

    let kind = path.metadata().map(|metadata| metadata.file_type());
    if !kind.is_ok_and(|kind| kind.is_fifo() || kind.is_block_device()) {
        return Ok(None);
    }

    let unreadable = |error| Failure::usage(format!("{} cannot be read: {error}", path.display()));
    File::open(path).map(Some).map_err(unreadable)
}

/// Reads on a thread of its own: the runtime would wait at exit for a read that blocks.
pub fn reader(file: File) -> Reader {
    let (sender, mut chunks) = tokio::sync::mpsc::channel::<io::Result<Bytes>>(4);
    std::thread::spawn(move || {
        loop {
            let mut chunk = Vec::new();
            let read = (&file).take(CHUNK).read_to_end(&mut chunk);
            let is_last = !matches!(read, Ok(1..));
            if sender.blocking_send(read.map(|_| chunk.into())).is_err() || is_last {
                return;
            }
        }
    });
    Box::new(StreamReader::new(futures::stream::poll_fn(move |context| chunks.poll_recv(context))))
}
