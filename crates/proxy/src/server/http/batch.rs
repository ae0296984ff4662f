//! Collects the small writes of all connections, and sends them after the ready tasks have run.
//!
//! A write that finds its receiver asleep has to wake it, and the kernel's send path displaces the
//! proxy's code from the CPU's caches. Consecutive writes share both costs.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::unconstrained;

/// The most bytes that one stream adds to a batch. Larger writes are not copied.
const STREAM_BYTES_MAX: usize = 4 << 10;
/// A batch is sent early when it has this many streams, so that their receivers can start to work.
const STREAMS_MAX: usize = 32;

thread_local! {
    static BATCH: RefCell<Vec<Weak<dyn Queued>>> = const { RefCell::new(Vec::new()) };
}

trait Queued {
    fn send(&self);
}

/// A stream whose small writes join the current batch.
///
/// A flush succeeds as soon as the bytes are in the batch. If the batch cannot send all of them,
/// the writer is woken and has to flush again, which a connection does whenever it is polled.
pub(super) struct Batched<S>(Rc<RefCell<State<S>>>);

struct State<S> {
    stream: S,
    unsent: Vec<u8>,
    /// `unsent` waits for the batch, and not for the stream.
    is_queued: bool,
    writer: Waker,
    /// The batch's error, until the writer has seen it.
    error: Option<io::Error>,
}

impl<S: AsyncWrite + Unpin> State<S> {
    /// Writes `unsent` now.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_queued = false;
        if let Some(error) = self.error.take() {
            return Poll::Ready(Err(error));
        }

        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.unsent.drain(..written)),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncWrite + Unpin> Queued for RefCell<State<S>> {
    fn send(&self) {
        let state = &mut *self.borrow_mut();
        if !state.is_queued {
            return;
        }

        let writer = std::mem::replace(&mut state.writer, Waker::noop().clone());
        if let Poll::Ready(Err(error)) = state.poll_flush(&mut Context::from_waker(&writer)) {
            state.error = Some(error);
            writer.wake();
        }
    }
}

fn send_batch() {
    let send_all = async {
        BATCH.with_borrow_mut(|batch| {
            batch.drain(..).filter_map(|stream| stream.upgrade()).for_each(|stream| stream.send());
        });
    };
    // The writes must not use up the budget of the task that happens to send them. It never waits.
    let _ = pin!(unconstrained(send_all)).poll(&mut Context::from_waker(Waker::noop()));
}

fn join_batch(stream: Weak<dyn Queued>) {
    let length = BATCH.with_borrow_mut(|batch| {
        batch.push(stream);
        batch.len()
    });

    if length >= STREAMS_MAX {
        send_batch();
    } else if length == 1 {
        // A new task runs after those that are ready.
        tokio::task::spawn_local(async { send_batch() });
    }
}

impl<S: AsyncWrite + Unpin + 'static> Batched<S> {
    pub fn new(stream: S) -> Self {
        let unsent = Vec::new();
        let writer = Waker::noop().clone();
        Self(Rc::new(RefCell::new(State { stream, unsent, is_queued: false, writer, error: None })))
    }

    /// Returns the stream after it has been flushed, or `None` if that fails.
    pub async fn into_inner(self) -> Option<S> {
        poll_fn(|context| self.0.borrow_mut().poll_flush(context)).await.ok()?;
        Some(Rc::into_inner(self.0)?.into_inner().stream)
    }

    /// Adds the slices to the batch if they are small, and otherwise calls `write`.
    fn poll_write_with(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.borrow_mut();
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        // Bytes that were accepted earlier must reach the stream first.
        if !state.is_queued || state.unsent.len() + length > STREAM_BYTES_MAX {
            ready!(state.poll_send(context))?;
        }
        if length > STREAM_BYTES_MAX {
            return write(Pin::new(&mut state.stream), context);
        }

        for slice in slices {
            state.unsent.extend_from_slice(slice);
        }
        state.writer.clone_from(context.waker());

        if !std::mem::replace(&mut state.is_queued, true) {
            // Joining may send the batch, which borrows the state again.
            drop(state);
            let stream = Rc::downgrade(&self.0);
            join_batch(stream);
        }
        Poll::Ready(Ok(length))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Batched<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin + 'static> AsyncWrite for Batched<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let slices = [IoSlice::new(bytes)];
        self.poll_write_with(context, &slices, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(context, slices, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.0.borrow().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.borrow_mut();
        if state.is_queued { Poll::Ready(Ok(())) } else { state.poll_flush(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.borrow_mut();
        ready!(state.poll_send(context))?;
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::task::{LocalSet, spawn_local, yield_now};

    use super::*;

    #[tokio::test]
    async fn bytes_keep_their_order_when_the_stream_blocks() {
        let (near, mut far) = duplex(7);
        let bytes: Vec<u8> = (0..=250).cycle().take(3 * STREAM_BYTES_MAX).collect();
        let sent = bytes.clone();
        let write = async move {
            let (mut stream, mut rest) = (Batched::new(near), &sent[..]);
            for length in [1, 20, STREAM_BYTES_MAX - 5, 3, STREAM_BYTES_MAX + 1, 9] {
                stream.write_all(rest.split_off(..length).unwrap()).await.unwrap();
                if length > 10 {
                    yield_now().await;
                }
            }
            stream.write_all(rest).await.unwrap();
            stream.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let read = async {
            spawn_local(write);
            far.read_to_end(&mut received).await.unwrap();
        };
        LocalSet::new().run_until(read).await;
        assert_eq!(received, bytes);
    }

    #[tokio::test]
    async fn an_error_of_the_batch_wakes_the_writer_and_fails_its_next_flush() {
        let mut stream = Batched::new(duplex(7).0);
        let write = async {
            stream.write_all(b"lost").await.unwrap();
            poll_fn(|context| match Pin::new(&mut stream).poll_flush(context) {
                Poll::Ready(Err(error)) => Poll::Ready(error.kind()),
                _ => Poll::Pending,
            })
            .await
        };
        assert_eq!(LocalSet::new().run_until(write).await, io::ErrorKind::BrokenPipe);
    }
}
