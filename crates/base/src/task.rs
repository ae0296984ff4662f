//! Starts tokio tasks through trait objects.
//!
//! Tokio compiles its task machinery again for each type of future or closure, at about 8 KB a
//! time. These functions share it between all callers, for one more allocation per task.

use std::any::Any;
use std::pin::Pin;

use tokio::task::{JoinError, JoinHandle};

type BlockingWork = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let boxed: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
    tokio::spawn(boxed)
}

/// Like [`tokio::task::spawn_blocking`]: the work starts at once, and continues if the returned
/// future is dropped.
pub fn spawn_blocking<T, F>(work: F) -> impl Future<Output = Result<T, JoinError>> + use<T, F>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let task = start_blocking(Box::new(move || Box::new(work())));
    async move { Ok(*task.await?.downcast().expect("the work returns a `T`")) }
}

fn start_blocking(work: BlockingWork) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_starts_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        let failed = spawn_blocking(|| -> u8 { panic!("planted") }).await;
        assert!(failed.unwrap_err().is_panic());
    }
}
