//! Streaming request and response bodies.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt, TryStreamExt};
use novacron_base::task::spawn;
use novacron_model::{Code, Error};
use tokio::time::{Instant, timeout};

use super::context::RequestContext;
use crate::agents::ByteStream;
use crate::auth::stream_expiry;

/// How long a client may pause in the middle of a file.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// Minimum bytes that a reader must consume per minute of waiting for it. Far below any realistic
/// link speed, but it ensures that an export slot is eventually freed.
const READ_MIN_BYTES: u64 = 1 << 20;
const READ_WINDOW: Duration = Duration::from_mins(1);

/// Streams a request body.
pub fn request_stream(body: Body) -> ByteStream {
    let chunks = body.into_data_stream();
    futures::stream::unfold(Some(chunks), |chunks| async {
        let mut chunks = chunks?;
        let broken = || Error::new(Code::Invalid, "the body could not be read to its end");
        let idle = || Error::new(Code::Timeout, "timed out waiting for the request body");
        let chunk: Result<Bytes, Error> = match timeout(IDLE_MAX, chunks.next()).await {
            Err(_) => Err(idle()),
            Ok(None) => return None,
            Ok(Some(Err(_))) => Err(broken()),
            Ok(Some(Ok(chunk))) => return Some((Ok(chunk), Some(chunks))),
        };
        Some((chunk, None))
    })
    .boxed()
}

/// A response body that streams until the caller's credential becomes invalid.
pub fn response_body(call: &RequestContext, content: ByteStream) -> Body {
    let ended = Box::pin(stream_expiry::ended(call.api.clone(), call.caller.clone()));
    Body::from_stream(content.take_until(ended).map_err(std::io::Error::other))
}

/// Drops `content`, and the space or slot that it holds, when the reader stalls or falls below the
/// minimum rate. The reader then gets a truncated body.
pub fn with_min_rate(mut content: ByteStream) -> ByteStream {
    let (mut reader, chunks) = mpsc::channel(0);
    spawn(async move {
        let mut rate = MinRate::default();
        while let Some(chunk) = content.next().await {
            let size = chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
            let started = Instant::now();
            match timeout(rate.time_left(), reader.send(chunk)).await {
                Ok(Ok(())) => rate.record_read(size, started.elapsed()),
                Ok(Err(_)) => return,
                Err(_) => return tracing::info!("download aborted: the client stopped reading"),
            }
        }
    });
    chunks.boxed()
}

/// Tracks a reader's throughput. Time spent producing the content does not count against it.
#[derive(Default)]
struct MinRate {
    taken: u64,
    waited: Duration,
}

impl MinRate {
    /// The remaining time to wait for the reader.
    fn time_left(&self) -> Duration {
        READ_WINDOW.saturating_sub(self.waited)
    }

    fn record_read(&mut self, size: u64, waited: Duration) {
        self.taken += size;
        self.waited += waited;
        if self.taken >= READ_MIN_BYTES {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;

    /// An endless stream of `size`-byte chunks, and a handle that shows whether it was dropped.
    fn endless(size: u64) -> (ByteStream, std::sync::Weak<()>) {
        let held = Arc::new(());
        let weak = Arc::downgrade(&held);
        let chunk = Bytes::from(vec![0; usize::try_from(size).unwrap()]);
        let chunks = futures::stream::repeat_with(move || {
            assert!(Arc::strong_count(&held) > 0);
            Ok(chunk.clone())
        });
        (chunks.boxed(), weak)
    }

    #[tokio::test(start_paused = true)]
    async fn download_is_aborted_when_the_reader_stalls() {
        let (content, held) = endless(READ_MIN_BYTES);
        let mut read = with_min_rate(content);
        for _ in 0..10 {
            sleep(READ_WINDOW / 2).await;
            read.next().await.unwrap().unwrap();
        }
        assert!(held.upgrade().is_some(), "a slow reader is served");
        sleep(READ_WINDOW * 2).await;
        assert!(held.upgrade().is_none(), "a stalled reader is dropped");
        assert!(read.count().await <= 2, "only buffered chunks remain");
    }

    #[tokio::test(start_paused = true)]
    async fn download_is_aborted_below_the_minimum_rate() {
        let (content, held) = endless(READ_MIN_BYTES / 8);
        let mut read = with_min_rate(content);
        for _ in 0..10 {
            sleep(READ_WINDOW / 2).await;
            read.next().await;
        }
        assert!(held.upgrade().is_none(), "256 KiB per minute is below the minimum");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_producer_does_not_count_against_the_reader() {
        let (content, held) = endless(READ_MIN_BYTES / 8);
        let slow = content.then(|chunk| async {
            sleep(READ_WINDOW / 2).await;
            chunk
        });
        let mut read = with_min_rate(slow.boxed());
        for _ in 0..10 {
            read.next().await.unwrap().unwrap();
        }
        assert!(held.upgrade().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn content_is_dropped_with_its_reader() {
        let (content, held) = endless(1);
        let mut read = with_min_rate(content);
        read.next().await.unwrap().unwrap();
        drop(read);
        sleep(Duration::from_millis(1)).await;
        assert!(held.upgrade().is_none());
    }
}
