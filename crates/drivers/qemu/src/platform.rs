//! Reads the machine type of a running guest.

use novacron_model::compute::vm::Platform;
use novacron_model::{Error, Result};
use serde_json::json;

use super::guest::Guest;

impl Guest {
    /// Asks the process itself, because it may be older than the installed QEMU.
    pub(super) async fn platform(&self) -> Result<Platform> {
        let class = self.call("qom-get", json!({"path": "/machine", "property": "type"})).await?;
        let name = class.as_str().and_then(|class| class.strip_suffix("-machine"));
        let name = name.ok_or_else(|| Error::internal(format!("unknown machine class {class}")))?;
        let pvpanic_pci = self.process.mentions(r#""driver":"pvpanic-pci""#);
        Ok(Platform { machine_type: name.to_owned(), pvpanic_pci })
    }
}
