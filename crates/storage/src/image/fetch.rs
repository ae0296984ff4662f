//! Downloads over HTTP. A broken download is resumed if the server supports it, or else restarted.
//!
//! Errors never include the URL's path or query, because pre-signed links are secrets.

use std::time::Duration;

use futures::StreamExt;
use novacron_base::Backoff;
use novacron_http::{
    Addresses, BodyError, Policy, Proxy, Redirect, Redirects, Timeouts, Trust, read_body,
    root_cause,
};
use novacron_model::task::step as steps;
use novacron_model::{Error, Result};
use reqwest::header::{
    ACCEPT_ENCODING, CONTENT_RANGE, ETAG, HeaderMap, HeaderValue, IF_RANGE, LAST_MODIFIED, RANGE,
};
use reqwest::{Client, Response, StatusCode, Url};

use super::sink::Sink;
use super::{Progress, report};

const REDIRECTS_MAX: usize = 5;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection that delivers no data for this long counts as broken.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of consecutive attempts without progress.
const STALLED_ATTEMPTS_MAX: u32 = 4;
/// The maximum total number of attempts.
const TRIES_MAX: u32 = 100;
/// The prefix of the rustls error message for a rejected certificate.
const UNTRUSTED: &str = "invalid peer certificate";
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// Downloads a small text file of at most `limit` bytes, in one attempt. A transient failure,
/// including the status 429 or 5xx, is reported as `Unreachable`. An untrusted certificate is not
/// transient, and gets an error of its own.
pub async fn text(url: &str, limit: u64) -> Result<String, TextFetchError> {
    let url = check_url(url)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let transport_error = |error: reqwest::Error| {
        let cause = root_cause(error);
        match certificate_error(&host, &cause) {
            Some(untrusted) => TextFetchError::Other(untrusted),
            None => TextFetchError::Unreachable(host.clone()),
        }
    };

    let request = client()?.get(url).timeout(READ_TIMEOUT);
    let response = request.send().await.map_err(transport_error)?;

    let status = response.status();
    if is_transient(status) {
        return Err(TextFetchError::Unreachable(host));
    }
    if !status.is_success() {
        return Err(Error::unavailable(format!("{host} returned {status}")).into());
    }

    let body = read_body(response, limit).await.map_err(|error| match error {
        BodyError::TooLarge => {
            Error::unavailable(format!("{host} sent more than {limit} bytes")).into()
        }
        BodyError::Transport(error) => transport_error(error),
    })?;
    let no_text = |error| Error::unavailable(format!("{host} sent data that {error}"));
    Ok(novacron_model::text::decode(&body).map_err(no_text)?)
}

/// Why a text download failed.
#[derive(Debug)]
pub enum TextFetchError {
    /// The host is unreachable.
    Unreachable(String),
    Other(Error),
}

impl From<Error> for TextFetchError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// Downloads `url` into `sink`, and resumes or restarts after a transient failure. Gives up with
/// [`FetchError::Broken`] after `STALLED_ATTEMPTS_MAX` consecutive attempts without progress, or
/// after `TRIES_MAX` attempts in total.
pub async fn fetch(url: &str, sink: &mut Sink, progress: Progress<'_>) -> Result<(), FetchError> {
    let url = check_url(url)?;
    let client = client()?;
    let mut fetch = Fetch { client, url, validator: None, total: None };

    let mut stalled_attempts = 0;
    let mut furthest_offset = 0;
    for _ in 0..TRIES_MAX {
        let error = match fetch.resume(sink, progress).await {
            Ok(()) => return Ok(()),
            Err(FetchError::Broken(error)) => error,
            Err(fatal) => return Err(fatal),
        };

        // A failed attempt's data may be discarded, so only a new maximum offset is progress.
        if sink.size > furthest_offset {
            furthest_offset = sink.size;
            stalled_attempts = 0;
        } else {
            stalled_attempts += 1;
        }
        if stalled_attempts >= STALLED_ATTEMPTS_MAX {
            return Err(FetchError::Broken(error));
        }

        tracing::info!(host = fetch.host(), offset = sink.size, %error, "retrying a download");
        // Without a validator (`ETag` or `Last-Modified`), the rest might come from another version
        // of the file.
        if fetch.validator.is_none() {
            sink.restart().await?;
        }
        tokio::time::sleep(BACKOFF.delay_after(stalled_attempts)).await;
    }

    let message = format!("the connection to {} breaks too often", fetch.host());
    Err(FetchError::Broken(Error::unavailable(message)))
}

struct Fetch {
    client: Client,
    url: Url,
    /// The `If-Range` validator, which proves that the file is unchanged. Required to resume.
    validator: Option<HeaderValue>,
    total: Option<u64>,
}

pub enum FetchError {
    /// Trying again may help.
    Broken(Error),
    Final(Error),
}

impl FetchError {
    pub fn into_error(self) -> Error {
        let (Self::Broken(error) | Self::Final(error)) = self;
        error
    }
}

impl From<Error> for FetchError {
    fn from(error: Error) -> Self {
        Self::Final(error)
    }
}

impl Fetch {
    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }

    /// Makes one request for the data that `sink` still lacks, and appends the response to it. If
    /// the file has changed or the server cannot resume, `accept_response` empties `sink` first.
    async fn resume(&mut self, sink: &mut Sink, progress: Progress<'_>) -> Result<(), FetchError> {
        // Ask for no HTTP compression, so that lengths and ranges refer to the file's own bytes.
        let mut request = self.client.get(self.url.clone()).header(ACCEPT_ENCODING, "identity");
        if sink.size > 0
            && let Some(validator) = self.validator.clone()
        {
            request =
                request.header(RANGE, format!("bytes={}-", sink.size)).header(IF_RANGE, validator);
        }

        let response = request.send().await.map_err(|error| self.classify_error(error))?;
        self.accept_response(&response, sink).await?;

        let mut body = response.bytes_stream();
        while let Some(chunk) = body.next().await {
            sink.write(chunk.map_err(|error| self.classify_error(error))?).await?;
            report(progress, steps::DOWNLOAD, sink.size, self.total.unwrap_or(0));
        }

        // If the server has announced no length, the end of the body counts as the end of the file.
        match self.total {
            Some(total) if sink.size < total => {
                let message = format!("{} sent {} of {total} bytes", self.host(), sink.size);
                Err(FetchError::Broken(Error::unavailable(message)))
            }
            _ => Ok(()),
        }
    }

    /// Checks the status and headers, and positions the sink at the start of the body.
    ///
    /// The sink's data is discarded if the server sends the whole file, or cannot resume at the
    /// sink's end. For a whole file, this records its length and its validator (`ETag` or
    /// `Last-Modified`), with which a later attempt resumes.
    async fn accept_response(
        &mut self,
        response: &Response,
        sink: &mut Sink,
    ) -> Result<(), FetchError> {
        let status = response.status();
        tracing::debug!(host = self.host(), %status, offset = sink.size, "the server responded");

        match status {
            // The body is the whole file, even if a range was requested.
            StatusCode::OK => {
                if sink.size > 0 {
                    sink.restart().await?;
                }

                self.total = response.content_length();
                self.validator = validator(response.headers());
                // Fail early if the file exceeds the size limit or the free space.
                sink.expect(self.total)?;
                Ok(())
            }
            StatusCode::PARTIAL_CONTENT if resumes_at(response.headers(), sink.size) => Ok(()),
            // The server cannot resume here, so the next attempt asks for the whole file.
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => {
                self.validator = None;
                sink.restart().await?;

                let message =
                    format!("{} sent a different byte range than was requested", self.host());
                Err(FetchError::Broken(Error::unavailable(message)))
            }
            _ => {
                let error = Error::unavailable(format!("{} returned {status}", self.host()));
                if is_transient(status) {
                    Err(FetchError::Broken(error))
                } else {
                    Err(FetchError::Final(error))
                }
            }
        }
    }

    fn classify_error(&self, error: reqwest::Error) -> FetchError {
        let is_final = error.is_redirect() || error.is_builder();
        let cause = root_cause(error);
        if let Some(untrusted) = certificate_error(self.host(), &cause) {
            return FetchError::Final(untrusted);
        }

        let message = format!("the image cannot be fetched from {}: {cause}", self.host());
        let wrapped = Error::unavailable(message);
        if is_final { FetchError::Final(wrapped) } else { FetchError::Broken(wrapped) }
    }
}

/// Whether a later request may succeed.
fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}

/// Turns a rejected certificate into an error with a hint, because retrying does not help.
fn certificate_error(host: &str, cause: &str) -> Option<Error> {
    let why = cause.strip_prefix(UNTRUSTED)?.trim_start_matches(": ");
    let message = format!("this node does not trust the certificate of {host} ({why})");
    Some(Error::unavailable(message).hint(
        "to trust it, add its CA to the node's trust store: on Debian, put NAME.crt in \
         /usr/local/share/ca-certificates and run update-ca-certificates",
    ))
}

fn check_url(url: &str) -> Result<Url> {
    let field = "spec.source.url";
    let url = Url::parse(url)
        .map_err(|error| Error::invalid(field, format!("the image's URL is invalid: {error}")))?;

    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
        let message = format!("images are not fetched over \"{}\"", url.scheme());
        return Err(Error::invalid(field, message).hint("use an http or https URL, or a file"));
    }
    Ok(url)
}

fn check_redirect(redirect: &Redirect<'_>) -> Result<(), String> {
    let from_https = redirect.previous.last().is_some_and(|url| url.scheme() == "https");
    if redirect.previous.len() > REDIRECTS_MAX {
        Err("too many redirects".to_owned())
    } else if from_https && redirect.target.scheme() != "https" {
        Err("a redirect from https to http".to_owned())
    } else {
        Ok(())
    }
}

fn client() -> Result<Client> {
    let policy = Policy {
        trust: Trust::System,
        proxy: Proxy::Environment,
        addresses: Addresses::Any,
        redirects: Redirects::Checked(Box::new(check_redirect)),
        timeouts: Timeouts {
            connect: Some(CONNECT_TIMEOUT),
            read: Some(READ_TIMEOUT),
            ..Timeouts::default()
        },
    };

    policy.client().map_err(|error| {
        Error::unavailable(format!("this node cannot fetch anything: {}", root_cause(error)))
            .hint("install the trusted CA certificates (sudo apt install ca-certificates)")
    })
}

/// A strong `ETag`, else the date (RFC 9110, 13.1.5).
fn validator(headers: &HeaderMap) -> Option<HeaderValue> {
    let strong = |tag: &&HeaderValue| !tag.as_bytes().starts_with(b"W/");
    headers.get(ETAG).filter(strong).or_else(|| headers.get(LAST_MODIFIED)).cloned()
}

fn resumes_at(headers: &HeaderMap, at: u64) -> bool {
    let range = headers.get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
    range.is_some_and(|range| range.starts_with(&format!("bytes {at}-")))
}
