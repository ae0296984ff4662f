//! The messages between the daemon and the process that reads a disk, and that process's side.
//!
//! The daemon sends a [`Request`]. The process then sends [`Message`]s: each is one line of JSON.
//! The daemon answers `Read` with the raw bytes, and raw bytes follow `Data`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, BufRead, BufWriter, Write};
use std::rc::Rc;

use novacron_model::backup::files::FileListing;
use novacron_model::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::file_system::not_written;
use crate::{Disk, Location, Region};

/// The most bytes of one `Read` or `Data`.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;
/// File systems read a few bytes at a time, so the process asks for whole chunks and keeps some.
const CACHED_CHUNKS: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub disk_size: u64,
    /// See [`Location::find`].
    pub path: Vec<String>,
    pub download: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    Read {
        offset: u64,
        length: usize,
    },
    Listing(Box<FileListing>),
    /// `Data` with this many bytes in total follows.
    Download {
        size: u64,
        is_archive: bool,
    },
    Data {
        length: usize,
    },
    Failed(Error),
}

struct Pipes {
    input: RefCell<Box<dyn BufRead>>,
    output: RefCell<Box<dyn Write>>,
}

impl Pipes {
    fn send(&self, message: &Message, bytes: &[u8]) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');

        let mut output = self.output.borrow_mut();
        output.write_all(&line)?;
        output.write_all(bytes)?;
        output.flush()
    }
}

/// Serves one request.
pub fn serve(mut input: Box<dyn BufRead>, output: Box<dyn Write>) -> io::Result<()> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let request: Request = serde_json::from_str(&line)?;

    let pipes = Rc::new(Pipes { input: RefCell::new(input), output: RefCell::new(output) });
    answer(&request, &pipes).or_else(|error| pipes.send(&Message::Failed(error), &[]))
}

fn answer(request: &Request, pipes: &Rc<Pipes>) -> Result<()> {
    let size = request.disk_size;
    let disk = RemoteDisk { pipes: Rc::clone(pipes), size, cache: RefCell::default() };
    let location = Location::find(Region::new(Rc::new(disk), size), &request.path)?;
    if !request.download {
        return pipes.send(&Message::Listing(Box::new(location.list()?)), &[]).map_err(not_written);
    }

    let download = location.download()?;
    let announcement = Message::Download { size: download.size, is_archive: download.is_archive() };
    pipes.send(&announcement, &[]).map_err(not_written)?;

    let mut output = BufWriter::with_capacity(CHUNK_BYTES_MAX, DataWriter(pipes));
    download.write(&mut output)?;
    output.flush().map_err(not_written)
}

struct DataWriter<'a>(&'a Pipes);

impl Write for DataWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES_MAX);
        self.0.send(&Message::Data { length }, &bytes[..length]).map(|()| length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct RemoteDisk {
    pipes: Rc<Pipes>,
    size: u64,
    /// Chunks by offset, the most recently used last.
    cache: RefCell<VecDeque<(u64, Vec<u8>)>>,
}

impl RemoteDisk {
    fn fetch(&self, offset: u64) -> io::Result<(u64, Vec<u8>)> {
        let left = usize::try_from(self.size - offset).unwrap_or(usize::MAX);
        let mut chunk = vec![0; left.min(CHUNK_BYTES_MAX)];
        self.pipes.send(&Message::Read { offset, length: chunk.len() }, &[])?;
        self.pipes.input.borrow_mut().read_exact(&mut chunk)?;
        Ok((offset, chunk))
    }
}

impl Disk for RemoteDisk {
    fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        let mut cache = self.cache.borrow_mut();
        while !buffer.is_empty() {
            let within = offset % CHUNK_BYTES_MAX as u64;
            let cached = cache.iter().rposition(|(start, _)| *start == offset - within);
            let chunk = match cached.and_then(|index| cache.remove(index)) {
                Some(chunk) => chunk,
                None => self.fetch(offset - within)?,
            };
            offset += buffer.write(&chunk.1[usize::try_from(within).unwrap_or_default()..])? as u64;

            if cache.len() == CACHED_CHUNKS {
                cache.pop_front();
            }
            cache.push_back(chunk);
        }
        Ok(())
    }
}
