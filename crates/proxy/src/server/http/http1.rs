//! An HTTP/1 connection to a target.
//!
//! It has no task of its own: the request that uses it writes and reads it directly. `hyper`'s
//! client would pass each request, response and chunk through a channel, and consume the head that a
//! retry needs. See `docs/decisions/0041-own-http1-client.md`.

mod request;
mod response;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, Method, Request, Response};
use hyper::body::{Body, Frame};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Sleep, sleep};

use super::HEAD_MAX;
use super::batch::Batched;
use super::body::RequestBody;
use super::upstream::Reuse;
use crate::server::stream::Rewind;
use crate::server::target_stream::TargetStream;
use request::BodyEncoder;
use response::{BodyDecoder, invalid};

/// The size of the read buffer: for heads and small bodies, and while reads fill it.
const SMALL_BUFFER: usize = 8 << 10;
const LARGE_BUFFER: usize = 64 << 10;
/// A buffer with less space than this is replaced.
const READ_MIN: usize = 1 << 10;

pub(in crate::server) struct Http1 {
    stream: Batched<TargetStream>,
    unsent: BytesMut,
    /// The request's body, until all of it is encoded.
    upload: Option<(RequestBody, BodyEncoder)>,
    has_write_failed: bool,
    /// Received, and not yet parsed.
    unread: Bytes,
    read_buffer: BytesMut,
    read_buffer_size: usize,
    download: BodyDecoder,
    /// The last response allows another request.
    keeps_alive: bool,
    /// An empty map, whose memory the next response uses.
    spare_headers: HeaderMap,
    /// For the response timeout. Postponing a timer is much cheaper than starting one.
    pub timer: Pin<Box<Sleep>>,
    pub reuse: Reuse,
}

impl Http1 {
    pub fn new(stream: TargetStream) -> Box<Self> {
        Box::new(Self {
            stream: Batched::new(stream),
            unsent: BytesMut::new(),
            upload: None,
            has_write_failed: false,
            unread: Bytes::new(),
            read_buffer: BytesMut::new(),
            read_buffer_size: SMALL_BUFFER,
            download: BodyDecoder::Length(0),
            keeps_alive: false,
            spare_headers: HeaderMap::new(),
            timer: Box::pin(sleep(Duration::ZERO)),
            reuse: Reuse::AnyClient,
        })
    }

    /// Starts to send a request, and takes its body.
    pub fn begin(&mut self, request: &mut Request<RequestBody>) {
        let encoder = request::encode_head(request, &mut self.unsent);
        let body = std::mem::replace(request.body_mut(), RequestBody::empty());
        self.upload = (!encoder.is_complete()).then_some((body, encoder));
        self.keeps_alive = false;
    }

    /// Waits for the head of the final response to `request`, and then takes that request's headers.
    pub fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        request: &mut Request<RequestBody>,
    ) -> Poll<io::Result<Response<()>>> {
        // A target may respond before it has read the whole request.
        let _ = self.poll_upload(context)?;

        let is_head_request = request.method() == Method::HEAD;
        loop {
            let parsed =
                response::parse_head(&mut self.unread, is_head_request, &mut self.spare_headers)?;
            if let Some(head) = parsed {
                self.download = head.body;
                self.keeps_alive = head.keeps_alive;
                self.spare_headers = std::mem::take(request.headers_mut());
                self.spare_headers.clear();
                return Poll::Ready(Ok(head.response));
            }

            if ready!(self.poll_read(context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Sends the rest of a request that the target has answered early, unless the target will close
    /// the connection anyway.
    pub fn poll_finish_request(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.keeps_alive { self.poll_upload(context) } else { Poll::Ready(Ok(())) }
    }

    /// The next part of the response's body.
    pub fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        let _ = self.poll_upload(context)?;
        loop {
            let frame = self.download.decode(&mut self.unread)?;
            if frame.is_some() || self.remaining_bytes() == Some(0) {
                return Poll::Ready(Ok(frame));
            }
            if ready!(self.poll_read(context))? == 0 {
                self.download.close()?;
            }
        }
    }

    /// How much of the response's body is left, if that is known.
    pub fn remaining_bytes(&self) -> Option<u64> {
        self.download.remaining_bytes()
    }

    /// Whether both messages have ended exactly, so that the next byte starts another response.
    pub fn is_reusable(&self) -> bool {
        let is_sent = self.upload.is_none() && self.unsent.is_empty() && !self.has_write_failed;
        let is_received = self.remaining_bytes() == Some(0) && self.unread.is_empty();
        is_sent && is_received && self.keeps_alive
    }

    /// Whether the target has neither closed an idle connection nor sent anything on it.
    pub fn is_open_and_idle(&mut self) -> bool {
        let read = poll_fn(|context| self.poll_read(context));
        // A task that has used up its budget would see every socket as idle.
        let read = pin!(tokio::task::unconstrained(read));
        read.poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// The socket, after a response that has switched protocols.
    pub(super) async fn into_upgraded(mut self: Box<Self>) -> Option<Rewind<TargetStream>> {
        poll_fn(|context| self.poll_upload(context)).await.ok()?;
        Some(Rewind { unread: self.unread, inner: self.stream.into_inner().await? })
    }

    /// Sends the request. Fails only if its body does: after a failed write, the read side delivers
    /// the response that the target has sent before it closed, or the error.
    fn poll_upload(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If the body is not polled below, the proxy waits for the target and not for the client.
        self.upload.iter_mut().for_each(|(body, _)| body.stop_waiting());
        while !self.has_write_failed {
            self.has_write_failed = ready!(self.poll_write(context)).is_err();

            let upload = self.upload.as_mut().filter(|_| !self.has_write_failed);
            let Some((body, encoder)) = upload else { break };
            let frame = ready!(Pin::new(body).poll_frame(context));
            let frame = frame.transpose().map_err(io::Error::other)?;
            encoder.encode(frame.as_ref(), &mut self.unsent)?;
            if encoder.is_complete() {
                self.upload = None;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written == self.unsent.len() => self.unsent.clear(),
                written => self.unsent.advance(written),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Appends to `unread`, and returns the number of new bytes.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let buffer = &mut self.read_buffer;
        buffer.extend_from_slice(&std::mem::take(&mut self.unread));
        if buffer.len() >= HEAD_MAX as usize {
            return Poll::Ready(Err(invalid("a head, chunk size or trailer is too large")));
        }

        // Chunks that wait for a slow client share the buffer, which is then used up first.
        let space = buffer.capacity() - buffer.len();
        if !buffer.try_reclaim(self.read_buffer_size) && space < READ_MIN {
            buffer.reserve(self.read_buffer_size);
        }

        let length = ready!(pin!(self.stream.read_buf(buffer)).poll(context))?;
        let is_full = buffer.len() == buffer.capacity();
        self.read_buffer_size = if is_full { LARGE_BUFFER } else { SMALL_BUFFER };
        self.unread = buffer.split().freeze();
        Poll::Ready(Ok(length))
    }
}
