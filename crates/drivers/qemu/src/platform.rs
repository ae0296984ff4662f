//! Reads the platform of a running guest.

use novacron_model::compute::vm::Platform;
use novacron_model::compute::vm::platform::{ETHERNET_MTU, SATA_TRIM, UDP_OFFLOADS};
use novacron_model::{Error, Result};
use serde_json::json;

use super::command::VIRTIO_NET;
use super::guest::Guest;
use super::qmp::items;

/// On the command line of a guest whose SATA disks do not offer TRIM.
const NO_TRIM: &str = r#""discard_granularity":0"#;

impl Guest {
    /// Asks the process itself, because it may be older than the installed QEMU.
    pub(super) async fn platform(&self) -> Result<Platform> {
        let class = self.call("qom-get", json!({"path": "/machine", "property": "type"})).await?;
        let name = class.as_str().and_then(|class| class.strip_suffix("-machine"));
        let name = name.ok_or_else(|| Error::internal(format!("unknown machine class {class}")))?;

        Ok(Platform {
            machine_type: name.to_owned(),
            pvpanic_pci: self.has_argument(r#""driver":"pvpanic-pci""#)?,
            nic_mtus: self.nic_mtus().await?,
            address_bits: self.address_bits().await?,
            disabled_features: self.disabled_features()?,
        })
    }

    fn disabled_features(&self) -> Result<Vec<String>> {
        let mut features = Vec::new();
        if self.has_argument(NO_TRIM)? {
            features.push(SATA_TRIM.to_owned());
        }
        if self.has_argument(&format!("{VIRTIO_NET}.host_uso=off"))? {
            features.push(UDP_OFFLOADS.to_owned());
        }
        Ok(features)
    }

    /// Whether the guest has SATA disks that offer TRIM. They cannot be hot-plugged.
    pub(super) fn can_trim_sata(&self) -> Result<bool> {
        Ok(self.has_argument(r#""driver":"ide-hd""#)? && !self.has_argument(NO_TRIM)?)
    }

    pub(super) fn has_argument(&self, text: &str) -> Result<bool> {
        self.process.mentions(text).map_err(|error| {
            Error::unavailable(format!("cannot read QEMU's command line: {error}"))
        })
    }

    async fn address_bits(&self) -> Result<Option<u32>> {
        if !self.has_argument(",phys-bits=")? {
            return Ok(None);
        }

        let cpus = self.call("query-cpus-fast", json!({})).await?;
        let property = json!({"path": cpus[0]["qom-path"], "property": "phys-bits"});
        let bits = self.call("qom-get", property).await?;
        Ok(bits.as_u64().and_then(|bits| u32::try_from(bits).ok()))
    }

    /// The MTUs by NIC index, up to the last virtio NIC.
    async fn nic_mtus(&self) -> Result<Vec<u32>> {
        let mut mtus = Vec::new();
        for parent in ["/machine/peripheral", "/machine/peripheral-anon"] {
            let children = self.call("qom-list", json!({"path": parent})).await?;
            for nic in items(&children).filter(|child| child["type"] == "child<virtio-net-pci>") {
                let path = format!("{parent}/{}", nic["name"].as_str().unwrap_or_default());
                let netdev =
                    self.call("qom-get", json!({"path": path, "property": "netdev"})).await?;
                let index = netdev.as_str().and_then(|id| id.strip_prefix("net")?.parse().ok());
                let Some(index): Option<usize> = index else { continue };

                let mtu =
                    self.call("qom-get", json!({"path": path, "property": "host_mtu"})).await?;
                let mtu = mtu.as_u64().and_then(|mtu| u32::try_from(mtu).ok());

                mtus.resize(mtus.len().max(index + 1), ETHERNET_MTU);
                mtus[index] = mtu.filter(|mtu| *mtu != 0).unwrap_or(ETHERNET_MTU);
            }
        }
        Ok(mtus)
    }
}
