//! Resumable image upload. A local daemon receives the open file descriptor and reads the file
//! itself; remote and older daemons receive the bytes. After a broken connection or a daemon
//! restart, the upload resumes at the offset that the node reports.

use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_MATCH};
use http::{HeaderName, Method};
use novacron_base::Backoff;
use novacron_model::request::Draft;
use novacron_model::storage::image::{ImageFormat, Uploaded};
use novacron_model::{Image, Object};
use tokio::fs::File;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Duration, Instant};

use super::content::{Content, Reader};
use super::{NOUN, pipe};
use crate::client::{ApiRequest, ApiResponse, body};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::output;
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::signals::Signals;
use crate::task::{self, Progress};

const OFFSET: HeaderName = HeaderName::from_static("upload-offset");
const FROM: HeaderName = HeaderName::from_static("upload-from");
const LENGTH: HeaderName = HeaderName::from_static("upload-length");
/// How long to wait for a new image to be assigned to a node.
const NODE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The first polling interval. Assignment takes milliseconds unless no node is available.
const FIRST_POLL_DELAY: Duration = Duration::from_millis(2);
/// How long an upload is retried without progress.
const RETRY_TIMEOUT: Duration = Duration::from_mins(2);
const RETRY: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Creates the image and uploads its content. The file is opened before the image is created, and a
/// failed upload deletes the image. `implied` is the format that a name or a definition states.
pub async fn send(
    session: &Session,
    name: &str,
    path: &Path,
    draft: &Partial<Draft<Image>>,
    implied: Option<ImageFormat>,
) -> Result<ApiResponse> {
    let is_raw = implied == Some(ImageFormat::Raw)
        || field!(Draft<Image>, spec.format).equals(draft.as_json(), ImageFormat::Raw);
    let source = match pipe::open(path)? {
        Some(pipe) => Source::Pipe(pipe::reader(pipe)),
        None if is_raw => Source::Files(Content::open_raw(path).await?),
        None => Source::Files(Content::open(path).await?),
    };
    send_source(session, name, source, draft, implied).await
}

/// Like [`send`], for content that can be read only once.
pub async fn send_stream(
    session: &Session,
    name: &str,
    reader: Reader,
    draft: &Partial<Draft<Image>>,
    implied: Option<ImageFormat>,
) -> Result<ApiResponse> {
    send_source(session, name, Source::Pipe(reader), draft, implied).await
}

/// Creates the image. A cluster before version 5 takes no format, and detects it instead.
pub(super) async fn create(
    session: &Session,
    draft: &Partial<Draft<Image>>,
    implied: Option<ImageFormat>,
) -> Result<ApiResponse> {
    if let Some(format) = implied {
        let draft = draft.clone().with(field!(spec.format), format);
        match session.create(&NOUN, &draft).await {
            Err(failure) if failure.field.as_deref() == Some("spec.format") => {}
            created => return created,
        }
    }
    session.create(&NOUN, draft).await
}

async fn send_source(
    session: &Session,
    name: &str,
    source: Source,
    draft: &Partial<Draft<Image>>,
    implied: Option<ImageFormat>,
) -> Result<ApiResponse> {
    let mut signals = Signals::watch()?;
    let created = create(session, draft, implied).await?;

    let task = created.task.as_deref();
    let upload = Upload { session, name, task };
    let sent = tokio::select! {
        sent = upload.run(source) => sent,
        number = signals.next() => Err(Failure::signalled(number)),
    };
    if sent.is_err() {
        delete_partial_image(session, name, &created).await;
    }
    sent
}

enum Source {
    Files(Content),
    Pipe(Reader),
}

struct Upload<'a> {
    session: &'a Session,
    name: &'a str,
    /// ID of the import task.
    task: Option<&'a str>,
}

impl Upload<'_> {
    /// Waits until the new image is assigned to a node, then uploads the source.
    async fn run(&self, source: Source) -> Result<ApiResponse> {
        let placed_by = Instant::now() + NODE_WAIT_MAX;
        let mut backoff = Backoff::new(FIRST_POLL_DELAY, RETRY);
        while !self.has_node().await? && Instant::now() < placed_by {
            tokio::time::sleep(backoff.next_delay()).await;
        }
        match source {
            Source::Files(content) => self.send_files(&content).await,
            Source::Pipe(pipe) => self.send_pipe(pipe).await,
        }
    }

    async fn send_pipe(&self, inner: Reader) -> Result<ApiResponse> {
        let progress = Progress::new(NOUN.display_name(self.name));
        let reader = Counted { inner, done: 0, total: 0, progress };
        let call = ApiRequest::new(Method::PUT, self.path_of_content())
            .header(CONTENT_TYPE, "application/octet-stream")
            .body(body::reading(reader));
        self.session.client.call(call).await
    }

    /// Uploads the content, resuming after each interruption.
    async fn send_files(&self, content: &Content) -> Result<ApiResponse> {
        let mut pass_descriptor = self.session.client.is_local();
        let mut offset = 0;
        let mut furthest = 0;
        let mut backoff = Backoff::new(RETRY, RETRY_MAX);
        // The retry deadline. It starts at the first interruption and resets on progress.
        let mut retry_deadline = None;

        loop {
            let file =
                if pass_descriptor && offset == 0 { content.single_file().await? } else { None };
            let used_descriptor = file.is_some();
            let sent = match file {
                Some(file) => self.send_with_fd(file, content.length()).await,
                None => self.send_from(content, offset).await,
            };

            let interruption = match sent {
                Ok(response) if response.task.is_some() => return Ok(response),
                // An older daemon treated the request as an empty chunk.
                Ok(_) if used_descriptor => {
                    pass_descriptor = false;
                    continue;
                }
                Err(failure) if failure.field.as_deref() == Some("Upload-From") => {
                    pass_descriptor = false;
                    continue;
                }
                Ok(_) => Failure::failed("the upload is incomplete"),
                Err(failure) if is_resumable(&failure) => failure,
                Err(failure) => return Err(failure),
            };

            // Only the server knows how much has arrived, and it may be unreachable for a while.
            let deadline = *retry_deadline.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT);
            loop {
                if Instant::now() > deadline {
                    return Err(interruption);
                }
                tokio::time::sleep(backoff.next_delay()).await;
                match self.resume_offset().await {
                    Ok(received) => {
                        offset = received;
                        break;
                    }
                    Err(failure) if is_resumable(&failure) => {}
                    Err(failure) => return Err(failure),
                }
            }

            if offset > furthest {
                furthest = offset;
                backoff.reset();
                retry_deadline = None;
            }
        }
    }

    /// Passes the file descriptor to the daemon. The response arrives only when the import is done,
    /// so progress is read from the task.
    async fn send_with_fd(&self, file: File, length: u64) -> Result<ApiResponse> {
        let file = file.into_std().await;
        let call = ApiRequest::new(Method::PUT, self.path_of_content())
            .header(CONTENT_LENGTH, "0")
            .header(FROM, "descriptor")
            .header(OFFSET, "0")
            .header(LENGTH, length.to_string());
        tokio::select! {
            response = self.session.client.send_with_fd(call, file.into()) => response,
            never = task::show(self.session, self.task.unwrap_or_default()) => match never {},
        }
    }

    async fn send_from(&self, content: &Content, offset: u64) -> Result<ApiResponse> {
        let inner = content.read_from(offset).await?;
        let length = content.length();
        let progress = Progress::new(NOUN.display_name(self.name));
        let reader = Counted { inner, done: offset, total: length, progress };
        let call = ApiRequest::new(Method::PUT, self.path_of_content())
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, length.saturating_sub(offset).to_string())
            .header(OFFSET, offset.to_string())
            .header(LENGTH, length.to_string())
            .body(body::reading(reader));
        self.session.client.call(call).await
    }

    /// The offset at which to resume the upload.
    async fn resume_offset(&self) -> Result<u64> {
        let uploaded = self.session.client.get(&self.path_of_content()).await?;
        Ok(decode::<Uploaded>(&uploaded)?.offset.0)
    }

    fn path_of_content(&self) -> String {
        NOUN.path(&self.session.project, self.name) + "/content"
    }

    async fn has_node(&self) -> Result<bool> {
        let image = self.session.read(&NOUN, self.name).await?;
        Ok(field!(Object<Image>, status).decode(&image)?.location.is_some())
    }
}

/// Whether the upload can resume: the node is temporarily unreachable or expects another offset.
fn is_resumable(failure: &Failure) -> bool {
    failure.is_unreachable() || failure.field.as_deref() == Some("Upload-Offset")
}

/// Deletes the image that this upload created. `If-Match` protects another image that has since
/// taken its name.
async fn delete_partial_image(session: &Session, name: &str, created: &ApiResponse) {
    let mut call = ApiRequest::delete(NOUN.path(&session.project, name) + "?force=true");
    if let Some(etag) = &created.etag {
        call = call.header(IF_MATCH, etag.clone());
    }
    if session.client.call(call).await.is_err() {
        output::note(format!(
            "{} was left behind; remove it with `novacron image delete {name}`",
            NOUN.display_name(name)
        ));
    }
}

/// A reader that reports upload progress.
struct Counted<R> {
    inner: R,
    done: u64,
    total: u64,
    progress: Progress,
}

impl<R: AsyncRead + Unpin> AsyncRead for Counted<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        let count = buffer.filled().len() - before;
        if count > 0 {
            self.done += u64::try_from(count).unwrap_or(0);
            let done = self.done;
            let total = self.total;
            self.progress.at("uploading", done, total);
        }
        polled
    }
}
