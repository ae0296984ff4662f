//! Password hashing, which is deliberately expensive: 64 MiB and a large fraction of a second per
//! hash. A few low-priority threads hash concurrently and the queue is bounded; further requests
//! are asked to retry.

use std::sync::Arc;

use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params, PasswordHash, Version};
use novacron_model::{Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::entropy;
use crate::problem::{ApiError, ApiResult};

/// KiB, passes, lanes.
const COST: (u32, u32, u32) = (64 << 10, 3, 2);
/// Maximum running and queued requests per hashing thread.
const WAITING_MAX: usize = 16;
/// Niceness of the hashing threads; see nice(2).
const NICE: i32 = 15;
/// `Retry-After` in seconds when the queue is full.
const RETRY_AFTER_S: u64 = 3;
/// A dummy hash with the same cost, verified when an account has no password. It matches nothing.
pub const DUMMY_HASH: &str = "$argon2id$v=19$m=65536,t=3,p=2$bm9ib2R5IGhhcyB0aGlzLg$\
    AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

#[derive(Debug)]
pub struct Passwords {
    hashing: Arc<Semaphore>,
    queue: Arc<Semaphore>,
}

impl Default for Passwords {
    /// Uses half of the cores, at most four.
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (cores / 2).clamp(1, 4);
        let queue = threads * WAITING_MAX;
        Self { hashing: Arc::new(Semaphore::new(threads)), queue: Arc::new(Semaphore::new(queue)) }
    }
}

impl Passwords {
    /// Whether a password matches a hash.
    pub async fn verify(&self, password: &str, hash: &str) -> ApiResult<bool> {
        let password = password.to_owned();
        let hash = hash.to_owned();
        self.run(move || {
            Argon2::default().verify_password(password.as_bytes(), hash.as_str()).is_ok()
        })
        .await
    }

    /// The hash of a new password.
    pub async fn hash(&self, password: &str) -> ApiResult<String> {
        let password = password.to_owned();
        let salt = entropy::random_bytes::<16>()?;
        Ok(self.run(move || hash(&password, &salt)).await??)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        let slot = self.queue.clone().try_acquire_owned().map_err(|_| busy())?;
        let closed = |_| Error::internal("password hashing is unavailable");
        let permit = self.hashing.clone().acquire_owned().await.map_err(closed)?;

        // Hold both permits until the work is done, even if the client disconnects.
        let done = spawn(work, [slot, permit])?;
        Ok(done.await.map_err(|_| Error::internal("a password could not be hashed"))?)
    }
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
    held: [OwnedSemaphorePermit; 2],
) -> Result<oneshot::Receiver<T>> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("password".to_owned()).spawn(move || {
        // Linux priorities are per thread. On failure, hashing just competes more with other work.
        let _ = rustix::process::setpriority_process(None, NICE);
        let result = work();
        drop(held);
        // The client may have disconnected.
        let _ = sender.send(result);
    });
    thread.map_err(|error| {
        Error::unavailable(format!("cannot start a thread to hash a password: {error}"))
    })?;
    Ok(receiver)
}

fn hash(password: &str, salt: &[u8]) -> Result<String> {
    let failed = |error: &dyn std::fmt::Display| Error::internal(error.to_string());
    let (memory, passes, lanes) = COST;
    let cost = Params::new(memory, passes, lanes, None).map_err(|error| failed(&error))?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);

    let hashed: PasswordHash = argon2
        .hash_password_with_salt(password.as_bytes(), salt)
        .map_err(|error| failed(&error))?;
    Ok(hashed.to_string())
}

fn busy() -> ApiError {
    let error = Error::unavailable("too many concurrent sign-ins");
    ApiError::from(error.hint(format!("try again in {RETRY_AFTER_S} s"))).retry_after(RETRY_AFTER_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dummy_hash_costs_as_much_as_a_real_one() {
        let hashed = hash("correct horse battery staple", &[1; 16]).unwrap();
        let cost = |hash: &str| hash.split('$').take(4).collect::<Vec<_>>().join("$");
        assert_eq!(cost(&hashed), cost(DUMMY_HASH));
        assert_eq!(hashed.len(), DUMMY_HASH.len());
        let verify = |password: &str, hash: &str| {
            Argon2::default().verify_password(password.as_bytes(), hash)
        };
        assert!(verify("correct horse battery staple", &hashed).is_ok());
        assert!(verify("correct horse battery stable", &hashed).is_err());
        // The dummy hash must parse, and fail only at the comparison.
        assert_eq!(verify("", DUMMY_HASH), Err(argon2::password_hash::Error::PasswordInvalid));
    }

    #[tokio::test]
    async fn full_queue_returns_retry_after() {
        let (hashing, queue) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(2)));
        let passwords = Passwords { hashing, queue };
        let (go, held) = std::sync::mpsc::channel::<()>();
        let first = passwords.run(move || held.recv().is_ok());
        let second = passwords.run(|| 2);
        let third = async {
            let refused = passwords.run(|| 3).await.unwrap_err();
            go.send(()).unwrap();
            refused
        };
        let (first, second, refused) = tokio::join!(first, second, third);
        assert_eq!((first.unwrap(), second.unwrap()), (true, 2));
        assert_eq!((refused.status.as_u16(), refused.retry_after), (503, Some(RETRY_AFTER_S)));
        assert_eq!(passwords.run(|| 4).await.unwrap(), 4);
    }
}
