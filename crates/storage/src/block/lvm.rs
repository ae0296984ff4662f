//! Thin logical volumes, managed with the `lvm` tool. A snapshot is an inactive thin snapshot named
//! `VOLUME_sTAG`, and a clone is an active one.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::pool::LvmPool;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use serde::Deserialize;
use tokio::process::Command;
use uuid::Uuid;

use super::{Backend, tool};
use crate::Usage;

/// Longer than the 60 s for which a full thin pool queues I/O.
const TIMEOUT: Duration = Duration::from_mins(3);
const FIELDS: &str = "lv_name,lv_size,lv_attr,data_percent,metadata_percent";

/// A thin pool on this host.
pub struct LvmThin {
    group: String,
    pool: String,
    /// Held during a rollback, whose replacement volume must not be taken for a crash leftover.
    rollback: tokio::sync::Mutex<()>,
}

#[derive(Default, Deserialize)]
struct Report {
    report: Vec<Section>,
}

#[derive(Deserialize)]
struct Section {
    lv: Vec<LogicalVolume>,
}

/// A row of `lvs`. The percentages are empty for an inactive volume.
#[derive(Deserialize)]
struct LogicalVolume {
    #[serde(rename = "lv_name")]
    name: String,
    #[serde(rename = "lv_size")]
    size: String,
    #[serde(rename = "lv_attr")]
    attributes: String,
    data_percent: String,
    metadata_percent: String,
}

impl LogicalVolume {
    fn size(&self) -> Bytes {
        Bytes(self.size.parse().unwrap_or(0))
    }

    /// LVM prints percentages with two decimals.
    fn used(&self) -> Bytes {
        let hundredths: u64 = self.data_percent.replace('.', "").parse().unwrap_or(0);
        Bytes(self.size().0.saturating_mul(hundredths) / 10_000)
    }

    /// The character of `lv_attr` at this index, as lvs(8) lists them.
    fn attribute(&self, index: usize) -> char {
        self.attributes.chars().nth(index).unwrap_or('-')
    }

    /// The capacity of a thin pool, or why it cannot be used.
    fn pool_usage(&self, location: &str) -> Result<Usage> {
        let problem = match (self.attribute(0), self.attribute(7), self.attribute(8)) {
            ('t', 'z', 'F' | 'M' | 'p') => "has failed or its metadata is full; see `lvs`",
            ('t', 'z', health) => {
                let is_full = health == 'D' || self.metadata_percent == "100.00";
                let free = if is_full { 0 } else { self.size().0.saturating_sub(self.used().0) };
                return Ok(Usage { total: self.size(), free: Bytes(free) });
            }
            // A guest could read the data of deleted volumes.
            ('t', ..) => "does not zero new blocks; run `lvchange --zero y` on it",
            _ => "is not a thin pool",
        };
        Err(Error::unavailable(format!("{location} {problem}")))
    }
}

fn snapshot_name(volume: &str, tag: Uuid) -> String {
    format!("{volume}_s{}", tag.simple())
}

/// The name of the volume that is about to replace `volume` in a rollback.
fn replacement_name(volume: &str) -> String {
    format!("{volume}_rollback")
}

async fn lvm(args: &[&str]) -> Result<tool::ToolOutput> {
    let mut command = Command::new("lvm");
    command.args(args).env("LVM_SUPPRESS_FD_WARNINGS", "1");
    tool::run(command, args.first().unwrap_or(&"lvm"), "lvm2", TIMEOUT).await
}

async fn change(args: &[&str]) -> Result<()> {
    lvm(args).await?.text().map(drop)
}

impl LvmThin {
    /// Checks that this host has the thin pool.
    pub async fn open(spec: &LvmPool) -> Result<Self> {
        let (group, pool) = (spec.volume_group.clone(), spec.thin_pool.clone());
        let thin = Self { group, pool, rollback: tokio::sync::Mutex::default() };
        thin.usage().await?;
        Ok(thin)
    }

    fn qualified(&self, name: &str) -> String {
        format!("{}/{name}", self.group)
    }

    /// The volumes whose names start with `prefix`, which has no special characters but `.`.
    async fn list(&self, prefix: &str) -> Result<Vec<LogicalVolume>> {
        let select = format!("lv_name=~\"^{prefix}\"");
        let format = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", FIELDS];
        let args =
            [&["lvs", "--select", &select][..], &format[..], &[self.group.as_str()][..]].concat();
        let report: Report = lvm(&args).await?.json()?;
        Ok(report.report.into_iter().flat_map(|section| section.lv).collect())
    }

    async fn find(&self, name: &str) -> Result<Option<LogicalVolume>> {
        Ok(self.list(name).await?.into_iter().find(|volume| volume.name == name))
    }

    async fn remove_one(&self, name: &str) -> Result<()> {
        change(&["lvremove", "--yes", &self.qualified(name)]).await
    }

    /// Renames the replacement of a volume whose rollback was interrupted after its removal.
    /// Returns whether the volume exists.
    async fn finish_rollback(&self, name: &str) -> Result<bool> {
        let _guard = self.rollback.lock().await;
        let (volumes, replacement) = (self.list(name).await?, replacement_name(name));
        let exists = |name: &str| volumes.iter().any(|volume| volume.name == name);
        if !exists(name) && exists(&replacement) {
            self.rename(&replacement, name).await?;
        }
        Ok(exists(name) || exists(&replacement))
    }
}

#[async_trait]
impl Backend for LvmThin {
    fn location(&self) -> String {
        self.qualified(&self.pool)
    }

    async fn usage(&self) -> Result<Usage> {
        let location = self.location();
        let missing = || Error::unavailable(format!("the thin pool {location} does not exist"));
        self.find(&self.pool).await?.ok_or_else(missing)?.pool_usage(&location)
    }

    async fn size(&self, name: &str) -> Result<Option<Bytes>> {
        Ok(self.find(name).await?.map(|volume| volume.size()))
    }

    async fn activate(&self, name: &str) -> Result<Option<DiskSource>> {
        let device = PathBuf::from("/dev").join(&self.group).join(name);
        if !device.exists() {
            if !self.finish_rollback(name).await? {
                return Ok(None);
            }
            change(&["lvchange", "--activate", "y", &self.qualified(name)]).await?;
        }
        Ok(Some(DiskSource::Block(device)))
    }

    async fn used(&self, name: &str) -> Result<Bytes> {
        Ok(self.find(name).await?.map(|volume| volume.used()).unwrap_or_default())
    }

    async fn create(&self, name: &str, size: Bytes) -> Result<()> {
        let (size, pool) = (format!("{}b", size.0), self.location());
        change(&["lvcreate", "--name", name, "--virtualsize", &size, "--thinpool", &pool]).await
    }

    async fn create_clone(&self, from: &str, snapshot: Option<Uuid>, to: &str) -> Result<()> {
        let origin = snapshot.map_or_else(|| from.to_owned(), |tag| snapshot_name(from, tag));
        let origin = self.qualified(&origin);
        change(&["lvcreate", "--snapshot", "--setactivationskip", "n", "--name", to, &origin]).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        change(&["lvrename", &self.group, from, to]).await
    }

    async fn grow(&self, name: &str, size: Bytes) -> Result<()> {
        change(&["lvextend", "--size", &format!("{}b", size.0), &self.qualified(name)]).await
    }

    async fn remove(&self, name: &str) -> Result<()> {
        let (snapshots, replacement) = (format!("{name}_s"), replacement_name(name));
        let mut volumes = self.list(name).await?;
        volumes.retain(|it| {
            it.name == name || it.name == replacement || it.name.starts_with(&snapshots)
        });
        // The volume goes first: LVM refuses while it is open, and its snapshots then stay too.
        volumes.sort_by_key(|volume| volume.name != name);
        for volume in volumes {
            self.remove_one(&volume.name).await?;
        }
        Ok(())
    }

    async fn snapshots(&self, name: &str) -> Result<Vec<Uuid>> {
        let prefix = format!("{name}_s");
        let tag = |volume: &LogicalVolume| volume.name.strip_prefix(&prefix)?.parse().ok();
        Ok(self.list(&prefix).await?.iter().filter_map(tag).collect())
    }

    async fn take_snapshot(&self, name: &str, tag: Uuid) -> Result<()> {
        let snapshot = snapshot_name(name, tag);
        change(&["lvcreate", "--snapshot", "--name", &snapshot, &self.qualified(name)]).await
    }

    async fn delete_snapshot(&self, name: &str, tag: Uuid) -> Result<()> {
        self.remove_one(&snapshot_name(name, tag)).await
    }

    /// Replaces the volume with a clone of the snapshot. A merge would consume the snapshot.
    async fn roll_back(&self, name: &str, tag: Uuid) -> Result<()> {
        self.finish_rollback(name).await?;
        let (_guard, replacement) = (self.rollback.lock().await, replacement_name(name));
        self.remove(&replacement).await?;
        self.create_clone(name, Some(tag), &replacement).await?;
        self.remove_one(name).await?;
        self.rename(&replacement, name).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn usage(attributes: &str, data: &str) -> Result<Usage> {
        let row = json!({
            "lv_name": "thin", "lv_size": "1000000", "lv_attr": attributes, "data_percent": data,
            "metadata_percent": "10.00",
        });
        serde_json::from_value::<LogicalVolume>(row).unwrap().pool_usage("vg/thin")
    }

    #[test]
    fn a_thin_pool_reports_its_free_space_or_its_problem() {
        assert_eq!(usage("twi-aotz--", "12.50").unwrap().free, Bytes(875_000));
        assert_eq!(usage("twi-aotzD-", "99.99").unwrap().free, Bytes(0));
        assert!(usage("twi-aot---", "0.00").unwrap_err().message.contains("--zero y"));
        assert!(usage("twi-aotzM-", "0.00").unwrap_err().message.contains("metadata is full"));
        assert_eq!(usage("-wi-a-----", "").unwrap_err().message, "vg/thin is not a thin pool");
    }
}
