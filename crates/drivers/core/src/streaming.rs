//! The capability to run a program in a guest with streamed input and output.

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::compute::guest_access::{ExecItem, ExecStart};
use tokio::sync::mpsc::Receiver;

use crate::Handle;

#[async_trait]
pub trait StreamingExec: Send + Sync {
    /// Starts the program and returns its output and events. Closing `stdin` closes the program's
    /// input, and dropping the result hangs up on the program. `Unsupported` means that this guest
    /// cannot stream and that nothing was started.
    async fn start(
        &self,
        handle: &Handle,
        program: ExecStart,
        stdin: Receiver<Vec<u8>>,
        signals: Receiver<u8>,
    ) -> Result<Receiver<ExecItem>>;
}
