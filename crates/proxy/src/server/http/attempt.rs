//! Sends a request to one target, and waits for the head of its response.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{Request, Response, StatusCode};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::body::{Content, RequestBody, Upload};
use super::exchange::Exchange;
use super::http1::Http1;
use super::sign_in::has_connection_scheme;
use super::upstream::{self, Http2, Reuse, Upstream};
use crate::config::{self, BackendProtocol};
use crate::server::backend::{Backend, Unavailable};
use crate::server::proxy_protocol;
use crate::server::target::{Target, is_local_error};

/// Why a request got no response from a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Unavailable(Unavailable),
    Connect,
    /// The connection ended, or the response was invalid.
    Response,
    Timeout,
    /// The client's body was incomplete or invalid.
    Client,
}

pub(super) struct Failed {
    pub failure: Failure,
    /// No byte of the request was written, or it is idempotent and has no body.
    pub can_retry: bool,
    /// The connection was reused, so the target may simply have closed it.
    pub is_stale: bool,
}

pub(super) struct Attempt<'a> {
    pub exchange: &'a Exchange,
    pub backend: &'a Backend,
    pub config: &'a config::Backend,
    pub target: &'a Rc<Target>,
    pub now: u64,
}

enum SendError {
    Unsent,
    Broken,
    TimedOut,
}

/// The wait for a response. It starts again for as long as the request's body makes progress.
struct ResponseTimeout {
    limit: Duration,
    upload: Option<Rc<Cell<Upload>>>,
}

impl Attempt<'_> {
    /// Sends the request on an idle or a new connection. Leaves it intact if it can be retried.
    pub async fn send(
        &self,
        request: &mut Request<RequestBody>,
    ) -> Result<Response<Content>, Failed> {
        let is_sign_in = has_connection_scheme(request.headers(), &AUTHORIZATION);
        let reused = self.reuse(is_sign_in);
        let is_reused = reused.is_some();
        let unconnected = |failure| Failed { failure, can_retry: true, is_stale: false };
        let upstream = match reused {
            Some(upstream) => upstream,
            None => Box::pin(self.connect(is_sign_in)).await.map_err(unconnected)?,
        };

        let limit = Duration::from_secs(self.config.response_timeout);
        let timeout = ResponseTimeout { limit, upload: request.body().state() };
        let is_repeatable = timeout.upload.is_none() && request.method().is_idempotent();
        let result = match upstream {
            Upstream::Http1(connection) => {
                self.send_http1(connection, request, is_sign_in, &timeout).await
            }
            Upstream::Http2(sender) => Box::pin(send_http2(sender, request, &timeout)).await,
        };

        result.map_err(|error| {
            let is_client_fault = timeout.upload.is_some_and(|state| state.get() == Upload::Failed);
            let (failure, can_retry) = match error {
                SendError::TimedOut => (Failure::Timeout, false),
                _ if is_client_fault => (Failure::Client, false),
                SendError::Unsent => (Failure::Response, true),
                SendError::Broken => (Failure::Response, is_repeatable),
            };
            Failed { failure, can_retry, is_stale: is_reused && failure == Failure::Response }
        })
    }

    /// The client's own connection to the target, or else a shared one if the request allows it.
    fn reuse(&self, is_sign_in: bool) -> Option<Upstream> {
        let own = self.exchange.session.connection.bound.take(self.target, self.exchange.client());
        if own.is_some() || is_sign_in {
            return own;
        }

        let pool = self.target.pool();
        if self.config.protocol != BackendProtocol::Http2 {
            return pool.take(self.now).map(Upstream::Http1);
        }
        pool.http2.borrow().clone().filter(|sender| !sender.is_closed()).map(Upstream::Http2)
    }

    /// Opens a connection to the target. An HTTP/2 connection is offered to other requests at once.
    async fn connect(&self, is_sign_in: bool) -> Result<Upstream, Failure> {
        let Self { exchange, backend, config, target, .. } = self;
        let session = &exchange.session;
        let client = SocketAddr::new(exchange.client(), session.connection.client.get().port());
        let preamble = proxy_protocol::header(config.proxy_protocol, client, session.local);

        let connected = timeout(Duration::from_secs(config.connect_timeout), async {
            let stream = target.connect(None, &preamble, backend.tls().as_deref()).await?;
            if config.protocol == BackendProtocol::Http2 {
                let sender = upstream::http2_handshake(stream).await?;
                self.keep_http2(sender.clone(), is_sign_in);
                return io::Result::Ok(Upstream::Http2(sender));
            }

            let mut connection = Http1::new(stream);
            if !preamble.is_empty() {
                connection.reuse = Reuse::Never;
            }
            Ok(Upstream::Http1(connection))
        });

        match connected.await {
            Ok(Ok(Upstream::Http1(mut connection))) => {
                // A port forward accepts every connection, and closes it if its guest refuses.
                let is_open = connection.is_open_and_idle();
                is_open.then_some(Upstream::Http1(connection)).ok_or(Failure::Response)
            }
            Ok(Ok(upstream)) => Ok(upstream),
            Ok(Err(error)) if is_local_error(&error) => {
                Err(Failure::Unavailable(Unavailable::Overloaded))
            }
            _ => Err(Failure::Connect),
        }
    }

    fn keep_http2(&self, sender: Http2, is_sign_in: bool) {
        let pool = self.target.pool();
        if is_sign_in {
            let bound = &self.exchange.session.connection.bound;
            let client = self.exchange.client();
            bound.keep(self.target, client, pool.generation(), Upstream::Http2(sender));
        } else {
            pool.http2.replace(Some(sender));
        }
    }

    /// Sends a request over HTTP/1, and waits for the head of its response. Credentials or a challenge
    /// of a sign-in reserve the connection for this client.
    async fn send_http1(
        &self,
        mut connection: Box<Http1>,
        request: &mut Request<RequestBody>,
        is_sign_in: bool,
        timeout: &ResponseTimeout,
    ) -> Result<Response<Content>, SendError> {
        let generation = self.target.pool().generation();
        connection.begin(request);
        connection.timer.as_mut().reset(Instant::now() + timeout.limit);

        let head = poll_fn(|context| match connection.poll_head(context, request) {
            Poll::Ready(head) => Poll::Ready(head.map_err(|_| SendError::Broken)),
            Poll::Pending => timeout.poll_expired(connection.timer.as_mut(), context).map(Err),
        });
        let head = head.await?;

        if is_sign_in || has_connection_scheme(head.headers(), &WWW_AUTHENTICATE) {
            connection.reuse = Reuse::SameClient { generation };
        }

        // The next step needs both connections, and an unfinished request would close them.
        if is_sign_in && head.status() == StatusCode::UNAUTHORIZED {
            finish_request(&mut connection, timeout).await?;
        }
        Ok(head.map(|()| Content::Http1(connection)))
    }
}

/// Sends the rest of an answered request, for as long as the target reads it.
async fn finish_request(
    connection: &mut Http1,
    timeout: &ResponseTimeout,
) -> Result<(), SendError> {
    poll_fn(|context| match connection.poll_finish_request(context) {
        Poll::Ready(result) => Poll::Ready(result.map_err(|_| SendError::Broken)),
        Poll::Pending => timeout.poll_expired(connection.timer.as_mut(), context).map(|_| Ok(())),
    })
    .await
}

/// Sends a request over HTTP/2, and waits for the head of its response.
async fn send_http2(
    mut sender: Http2,
    request: &mut Request<RequestBody>,
    timeout: &ResponseTimeout,
) -> Result<Response<Content>, SendError> {
    // `hyper` consumes the request, so one without a body is copied for a retry.
    let mut copy = Request::new(RequestBody::empty());
    if timeout.upload.is_none() {
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.version_mut() = request.version();
        *copy.headers_mut() = request.headers().clone();
    }

    let sent = sender.try_send_request(std::mem::replace(request, copy));
    let mut timer = pin!(sleep(timeout.limit));
    let result = tokio::select! {
        biased;
        result = sent => result,
        error = poll_fn(|context| timeout.poll_expired(timer.as_mut(), context)) => return Err(error),
    };

    result.map(|response| response.map(Content::Http2)).map_err(|mut error| {
        let Some(unsent) = error.take_message() else { return SendError::Broken };
        *request = unsent;
        SendError::Unsent
    })
}

impl ResponseTimeout {
    fn poll_expired(
        &self,
        mut timer: Pin<&mut Sleep>,
        context: &mut Context<'_>,
    ) -> Poll<SendError> {
        loop {
            // Endless interim responses would use up the task's budget before each poll.
            ready!(pin!(tokio::task::unconstrained(timer.as_mut())).poll(context));
            if self.upload.as_ref().map(|state| state.replace(Upload::Quiet))
                != Some(Upload::Active)
            {
                return Poll::Ready(SendError::TimedOut);
            }
            timer.as_mut().reset(Instant::now() + self.limit);
        }
    }
}
