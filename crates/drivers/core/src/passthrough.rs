//! The `passthrough` capability: host devices in guests.

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::compute::host_device::{AssignedDevice, HostDevice};

use crate::Handle;

/// `ensure` takes a machine's devices from the host, and they return when its process exits.
#[async_trait]
pub trait Passthrough: Send + Sync {
    /// The host's devices. The list may be a few seconds old.
    async fn inventory(&self) -> Vec<HostDevice>;

    /// Unplugs and plugs host devices until a live guest has exactly these. Idempotent.
    async fn set_devices(&self, handle: &Handle, devices: &[AssignedDevice]) -> Result<()>;
}
