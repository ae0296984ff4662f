//! Runs a stream of futures as a bounded number of tasks.

use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};

/// Like [`StreamExt::buffered`], but the futures continue while the stream is not polled. One that
/// holds a lock therefore cannot block the stream's reader. Dropping the stream cancels them.
pub(crate) fn in_parallel<F>(
    futures: impl Stream<Item = F> + Send + 'static,
    limit: usize,
) -> BoxStream<'static, F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let spawn = |future: F| {
        let (task, output) = future.remote_handle();
        novacron_base::task::spawn(task);
        output
    };
    futures.map(spawn).buffered(limit).boxed()
}
