//! No stored object or NBD message makes a parser panic, hang or exceed its memory limit.

mod format;
mod nbd;

use tokio::runtime::{Builder, Runtime};

/// A runtime whose blocking threads count towards the limits.
fn runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().on_thread_start(novacron_fuzz::watch_current_thread).build().unwrap()
}
