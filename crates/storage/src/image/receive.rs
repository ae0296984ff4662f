//! Receives a source into a staging file. The file is durable and has a known SHA-256, unless the
//! source is a client's descriptor.

use std::fs;
use std::io::Read;
use std::path::Path;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::BoxStream;
use novacron_base::file::{self, AtomicFile};
use novacron_base::task::spawn_blocking;
use novacron_model::storage::checksum::SHA512_DIGITS;
use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha512};

use super::checksum::hex;
use super::fetch::FetchError;
use super::sink::Sink;
use super::{
    Checksum, ImageInput, Progress, Published, SOURCE, boot, fetch, file_set, local_file, report,
};
use crate::catalogue::{both_failed, cannot_reach, fetch_sum};
use crate::dir::ARRIVED;
use crate::dir::files::exists;
use crate::io_error;

/// The name of the partially received source file.
pub const PART: &str = "source.part";

/// The record of a fully received source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedSource {
    /// Lower-case hex; empty if it has not been computed yet.
    pub sha256: String,
    pub size: Bytes,
    /// The id of the boot whose page cache holds the data; `None` once the data is durable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
}

impl ReceivedSource {
    pub fn is_durable(&self) -> bool {
        self.boot.is_none()
    }
}

/// Writes a source of at most `limit` bytes into `staging`, verifies it and records its arrival.
/// `sha256` is the checksum that the user expects. After an error, the caller removes `staging`.
pub async fn receive(
    staging: &Path,
    source: ImageInput,
    sha256: Option<&str>,
    limit: Bytes,
    progress: Progress<'_>,
) -> Result<ReceivedSource> {
    let create_sink = || Sink::create(&staging.join(PART), limit);
    let received = match source {
        ImageInput::Url(url) => {
            let mut sink = create_sink()?;
            fetch::fetch(&url, &mut sink, progress).await.map_err(FetchError::into_error)?;
            let received = sink.finish().await?;

            // An OVF or VMDK descriptor needs the files that it names. Any other source names none.
            let source = staging.join(PART);
            let remaining = Bytes(limit.0.saturating_sub(received.size.0));
            file_set::download_referenced(&url, &source, staging, remaining, progress).await?;
            received
        }

        // An image from the catalogue must also match its publisher's checksum.
        ImageInput::Published(published) => {
            let (received, sum) = download_published(staging, published, limit, progress).await?;
            check_published(&staging.join(PART), &received, sum).await?;
            received
        }
        ImageInput::Upload { length, content } => {
            let mut sink = create_sink()?;
            write_upload(length, content, &mut sink, progress).await?;
            sink.finish().await?
        }
        ImageInput::File(file) => {
            local_file::receive(staging, file, sha256, limit, progress).await?
        }
    };

    // This is the commit point: it compares `sha256`, and gives the file `PART` its final name.
    accept(staging, &received, sha256).await?;
    Ok(received)
}

/// Downloads a catalogue image from its URL or else its fallback URL. Returns it with the checksum
/// that it must have.
async fn download_published(
    staging: &Path,
    Published { name, url, sum, fallback }: Published,
    limit: Bytes,
    progress: Progress<'_>,
) -> Result<(ReceivedSource, Checksum)> {
    let mut sink = Sink::create(&staging.join(PART), limit)?;
    let Err(failure) = fetch::fetch(&url, &mut sink, progress).await else {
        return Ok((sink.finish().await?, sum));
    };

    let error = download_error(&name, failure);
    let Some(fallback) = fallback else { return Err(error) };
    // Another server cannot help with a full disk or an oversized image.
    if error.code != Code::Unavailable {
        return Err(error);
    }

    tracing::info!(entry = %name, reason = %error, "downloading from the fallback location");
    let second_attempt = async {
        // `sums` is the URL of the fallback's checksum file. It is `None` if the catalogue has a
        // fixed checksum for the image, which then applies to both locations.
        let sum = match &fallback.sums {
            Some(sums) => fetch_sum(&name, &fallback.url, sums).await?,
            None => sum,
        };

        sink.restart().await?;
        let fetched = fetch::fetch(&fallback.url, &mut sink, progress).await;
        fetched.map_err(|failure| download_error(&name, failure))?;
        Ok::<_, Error>((sink.finish().await?, sum))
    };
    second_attempt.await.map_err(|other| both_failed(error, &other))
}

fn download_error(name: &str, failure: FetchError) -> Error {
    match failure {
        FetchError::Broken(error) => {
            tracing::warn!(entry = name, %error, "a source of the catalogue cannot be reached");
            cannot_reach(name)
        }
        FetchError::Final(error) => error,
    }
}

/// Verifies the download against its publisher's checksum.
async fn check_published(path: &Path, received: &ReceivedSource, sum: Checksum) -> Result<()> {
    let (found, wanted, kind) = match sum {
        Checksum::Sha256(wanted) => (received.sha256.clone(), wanted, "SHA-256"),
        Checksum::Sha512(wanted) => (sha512(path).await?, wanted, "SHA-512"),
    };
    if found == wanted {
        return Ok(());
    }

    let message = format!("the image's {kind} is {found}, its publisher lists {wanted}");
    Err(Error::invalid("spec.source.catalogue", message)
        .hint("the publisher may be updating it; try again in an hour"))
}

async fn sha512(path: &Path) -> Result<String> {
    let path = path.to_owned();
    let hashed = spawn_blocking(move || sha512_blocking(&path)).await;
    hashed.map_err(|error| Error::internal(format!("the hashing task failed: {error}")))?
}

fn sha512_blocking(path: &Path) -> Result<String> {
    let mut file = fs::File::open(path).map_err(io_error::at(path, "read"))?;

    let mut hash = Sha512::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer).map_err(io_error::at(path, "read"))? {
            0 => return Ok(hex(&hash.finalize())),
            n => hash.update(&buffer[..n]),
        }
    }
}

/// The commit point of receiving: verifies the file [`PART`] and renames it to the source file.
/// `wanted` is a SHA-256 or SHA-512 in lower-case hex.
pub async fn accept(staging: &Path, received: &ReceivedSource, wanted: Option<&str>) -> Result<()> {
    if received.size == Bytes(0) {
        return Err(Error::invalid("spec.source", "the image is empty"));
    }

    let (kind, found) = match wanted.map(str::len) {
        Some(SHA512_DIGITS) => ("SHA-512", sha512(&staging.join(PART)).await?),
        _ => ("SHA-256", received.sha256.clone()),
    };
    if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
        let message = format!("the image's {kind} is {found}, not {wanted}");
        return Err(Error::invalid("spec.sha256", message).hint(
            "the file is damaged or is a different file; compare with its publisher's checksum",
        ));
    }

    let to = staging.join(SOURCE);
    fs::rename(staging.join(PART), &to).map_err(io_error::at(&to, "create"))?;
    record(staging, ARRIVED, received)
}

/// Returns the fully received source in a staging directory, if there is one.
pub fn received_source(staging: &Path) -> Result<Option<ReceivedSource>> {
    let path = staging.join(ARRIVED);
    // A record without its source is left over from a crash during removal of the directory.
    if !exists(&path)? || !exists(&staging.join(SOURCE))? {
        return Ok(None);
    }

    let text = fs::read(&path).map_err(io_error::at(&path, "read"))?;
    let damaged = |error| Error::internal(format!("{} is damaged: {error}", path.display()));
    let received: ReceivedSource = novacron_model::json::from_bytes(&text).map_err(damaged)?;

    // A source that was never synced may have lost data when the host restarted.
    let is_intact = received.boot.as_deref().is_none_or(boot::is_now);
    Ok(is_intact.then_some(received))
}

/// Writes `value` as JSON to the file `name`, atomically and durably.
pub fn record(staging: &Path, name: &str, value: &impl Serialize) -> Result<()> {
    let path = staging.join(name);
    let text = serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))?;
    AtomicFile::new(&path).write(text).map_err(io_error::at(&path, "write"))?;

    // The staging directory itself may be new.
    file::sync(staging.parent().unwrap_or(staging)).map_err(io_error::at(&path, "write"))
}

/// Writes an upload that is not resumable to the sink. It must have `length` bytes, if given.
async fn write_upload(
    length: Option<u64>,
    mut content: BoxStream<'static, Result<Chunk>>,
    sink: &mut Sink,
    progress: Progress<'_>,
) -> Result<()> {
    sink.expect(length)?;

    while let Some(chunk) = content.next().await {
        sink.write(chunk?).await?;
        report(progress, steps::RECEIVE, sink.size, length.unwrap_or(0));
    }

    match length {
        Some(length) if length != sink.size => {
            let message = format!("the upload ended after {} of {length} bytes", sink.size);
            Err(Error::invalid("spec.source", message).hint("send it again"))
        }
        _ => Ok(()),
    }
}
