//! The guest's graphical console. One end of a socket pair is passed to QEMU's VNC server over QMP.
//! No socket listens, so no one else can connect.

use async_trait::async_trait;
use novacron_model::Result;
use serde_json::json;

use super::QemuHypervisor;
use novacron_driver::{Duplex, Handle, Screen};

#[async_trait]
impl Screen for QemuHypervisor {
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>> {
        let guest = self.guest(handle)?;
        let (local, name) = guest.pass_socket_pair("screen").await?;
        let client = json!({"protocol": "vnc", "fdname": name, "skipauth": true});
        guest.call_on_socket(&name, "add_client", client).await?;
        Ok(Box::new(local))
    }

    async fn press_keys(&self, handle: &Handle, keys: &[String]) -> Result<()> {
        let keys: Vec<_> = keys.iter().map(|key| json!({"type": "qcode", "data": key})).collect();
        self.guest(handle)?.call("send-key", json!({"keys": keys})).await.map(drop)
    }
}
