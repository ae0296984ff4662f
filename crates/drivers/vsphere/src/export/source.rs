//! Describes a VM as the source of an import.

use std::collections::BTreeMap;

use novacron_model::compute::hypervisor::source::access::SourceAccess;
use novacron_model::compute::hypervisor::source::{DiskAccess, SourceDisk, SourceVm};
use novacron_model::{Bytes, Result};

use super::definition;
use crate::objects::{PORT_GROUP, VM, disk_size, disks, power_state, unescape_name};
use crate::snapshots::snapshot_trees;
use crate::soap::{Client, Properties};
use crate::xml::Element;

const PATHS: &[&str] = &[
    "name",
    "config",
    "snapshot",
    "datastore",
    "capability.changeTrackingSupported",
    "runtime.host",
    "runtime.powerState",
    "runtime.connectionState",
    "guest.toolsRunningStatus",
    "layoutEx",
];
/// The types of datastores that store disks as objects.
const OBJECT_STORES: [&str; 4] = ["vsan", "vsand", "vvol", "pmem"];

/// Reads a VM's settings, disks and snapshots. `access` is left for a separate check.
pub(super) async fn inspect(client: &Client, id: &str) -> Result<SourceVm> {
    let mut vm = client.get(VM, id, PATHS).await?;
    let config = vm.values.remove("config").unwrap_or_default();
    let devices = devices(&config);
    let ids: Vec<&str> = vm.items("datastore").iter().map(|store| store.text.as_str()).collect();
    let datastores = client.retrieve("Datastore", &ids, &["summary"]).await?;

    let name = unescape_name(vm.text("name"));
    let definition =
        definition::write(&name, &config, devices, &port_groups(client, devices).await?);
    let disks: Vec<_> =
        disks(devices).into_iter().map(|disk| describe(disk, &datastores)).collect();
    let is_connected = vm.text("runtime.connectionState") == "connected";
    let snapshots = snapshot_trees(&vm).into_iter().map(|tree| tree.text_at("name").to_owned());

    Ok(SourceVm {
        id: id.to_owned(),
        uuid: config.text_at("instanceUuid").to_owned(),
        name,
        host: vm.text("runtime.host").to_owned(),
        power: power_state(if is_connected { vm.text("runtime.powerState") } else { "" }),
        template: config.text_at("template") == "true",
        settings_digest: definition.digest(),
        definition: definition.to_string(),
        can_shut_down: vm.text("guest.toolsRunningStatus") == "guestToolsRunning",
        snapshots: snapshots.collect(),
        tracks_changes: config.text_at("changeTrackingEnabled") == "true",
        supports_tracking: vm.text("capability.changeTrackingSupported") == "true",
        used: used(&vm, &disks),
        disks,
        free_space: datastores.iter().filter_map(free_space).collect(),
        access: SourceAccess::default(),
    })
}

pub(super) fn devices(config: &Element) -> &[Element] {
    config.at("hardware").map_or(&[], |hardware| &hardware.children)
}

/// The names of the distributed port groups that the NICs use, by ID.
async fn port_groups(client: &Client, devices: &[Element]) -> Result<BTreeMap<String, String>> {
    let keys = devices.iter().map(|device| device.text_at("backing.port.portgroupKey"));
    let mut keys: Vec<&str> = keys.filter(|key| !key.is_empty()).collect();
    keys.sort_unstable();
    keys.dedup();

    let groups = client.retrieve(PORT_GROUP, &keys, &["name"]).await?;
    Ok(groups.iter().map(|group| (group.id.clone(), unescape_name(group.text("name")))).collect())
}

/// A datastore's name and its free space.
fn free_space(datastore: &Properties) -> Option<(String, Bytes)> {
    let summary = datastore.values.get("summary")?;
    Some((unescape_name(summary.text_at("name")), Bytes(summary.number_at("freeSpace")?)))
}

/// The size of the disks' files, or else of the disks.
fn used(vm: &Properties, disks: &[SourceDisk]) -> Bytes {
    let total = disks.iter().fold(0_u64, |total, disk| total.saturating_add(disk.size.0));
    let is_disk = |file: &&Element| matches!(file.text_at("type"), "diskExtent" | "diskDescriptor");
    let sizes =
        vm.items("layoutEx").iter().filter(is_disk).filter_map(|file| file.number_at("size"));
    let stored = sizes.reduce(u64::saturating_add).filter(|stored| *stored > 0);
    Bytes(stored.unwrap_or(total).min(total))
}

/// Splits `[datastore] directory/disk.vmdk`. Both parts may have brackets of their own.
pub(super) fn split_path(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix('[')?;
    let splits = rest.match_indices("] ").map(|(at, mark)| (&rest[..at], &rest[at + mark.len()..]));
    let is_balanced = |name: &str| name.matches('[').count() == name.matches(']').count();
    splits.clone().find(|(datastore, _)| is_balanced(datastore)).or_else(|| splits.clone().next())
}

pub(super) fn change_id(disk: &Element) -> Option<String> {
    Some(disk.text_at("backing.changeId").to_owned()).filter(|id| !id.is_empty())
}

/// Describes a disk, and decides from its backing and its datastore how it can be read.
fn describe(disk: &Element, datastores: &[Properties]) -> SourceDisk {
    let path = disk.text_at("backing.fileName");
    let datastore = split_path(path).map_or("", |(datastore, _)| datastore);
    let mut summaries = datastores.iter().filter_map(|store| store.values.get("summary"));
    let summary = summaries.find(|summary| unescape_name(summary.text_at("name")) == datastore);
    let kind = summary.map_or("", |summary| summary.text_at("type")).to_ascii_lowercase();

    let class = disk.at("backing").map_or("", |backing| backing.class.as_str());
    let has_parent = disk.at("backing.parent").is_some();
    let access = match class {
        _ if class.contains("RawDisk") => DiskAccess::RawDeviceMapping,
        _ if disk.at("backing.keyId").is_some() => DiskAccess::Encrypted,
        _ if OBJECT_STORES.contains(&kind.as_str()) => DiskAccess::Export,
        "VirtualDiskFlatVer2BackingInfo" => DiskAccess::FlatFile,
        // The changes under a snapshot may have a format of their own.
        _ if has_parent => DiskAccess::FlatFile,
        _ => DiskAccess::Unsupported,
    };

    SourceDisk {
        key: disk.text_at("key").to_owned(),
        path: path.to_owned(),
        datastore: datastore.to_owned(),
        size: disk_size(disk),
        access,
        has_parent,
        independent: disk.text_at("backing.diskMode").starts_with("independent"),
        shared: disk.text_at("backing.sharing") == "sharingMultiWriter",
        change_id: change_id(disk),
    }
}

#[cfg(test)]
mod tests {
    use super::split_path;

    #[test]
    fn a_datastore_and_a_directory_may_have_brackets() {
        assert_eq!(split_path("[ds [1] ssd] db/a.vmdk"), Some(("ds [1] ssd", "db/a.vmdk")));
        assert_eq!(split_path("[ds] [old] db/a.vmdk"), Some(("ds", "[old] db/a.vmdk")));
        assert_eq!(split_path("[ds [1] db/a.vmdk"), Some(("ds [1", "db/a.vmdk")));
    }
}
