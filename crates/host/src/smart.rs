//! The health of the host's disks, from `smartctl --json`.

use std::collections::BTreeSet;
use std::time::Duration;

use novacron_base::tool::{self, Kill, Limit};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(30);
const DISKS_MAX: usize = 256;
/// The ATA attributes that count reallocated and pending sectors.
const BAD_SECTOR_ATTRIBUTES: [u64; 2] = [5, 197];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHealth {
    /// `/dev/sda`, with the disk's number if it is behind a RAID controller.
    pub device: String,
    pub model: Option<String>,
    pub serial: Option<String>,
    /// The disk's own assessment.
    pub is_healthy: bool,
    pub temperature_celsius: Option<i32>,
    /// It can exceed 100.
    pub wear_percent: Option<u32>,
    pub media_errors: Option<u64>,
}

/// Reads all disks that have SMART; none if `smartctl` is not installed. A disk in standby is not
/// woken. It keeps its entry from `previous`, as does one that has stopped responding.
pub async fn read(previous: &[DiskHealth]) -> Vec<DiskHealth> {
    let Some(scan) = smartctl(&["--scan"]).await else { return previous.to_vec() };
    let mut disks = Vec::new();
    for found in scan["devices"].as_array().into_iter().flatten().take(DISKS_MAX) {
        let Some((name, kind)) = found["name"].as_str().zip(found["type"].as_str()) else {
            continue;
        };
        let mut arguments = vec!["--info", "--health", "--attributes", "--nocheck=standby", name];
        let mut device = name.to_owned();
        // Without opening a SATA disk, the scan takes it for SCSI, which would hide its attributes.
        if kind.contains(',') {
            arguments.extend(["--device", kind]);
            device = format!("{name} {kind}");
        }
        let current = smartctl(&arguments).await.and_then(|report| parse(&device, &report));
        disks.extend(
            current.or_else(|| previous.iter().find(|disk| disk.device == device).cloned()),
        );
    }
    // A disk behind a RAID controller can be listed both as a block device and by its number.
    let mut seen = BTreeSet::new();
    disks.retain(|disk: &DiskHealth| {
        disk.serial.is_none() || seen.insert((disk.model.clone(), disk.serial.clone()))
    });
    disks
}

/// The exit status is a bit mask of findings, so only the output counts.
async fn smartctl(arguments: &[&str]) -> Option<Value> {
    let mut command = Command::new("smartctl");
    command.arg("--json").args(arguments);
    serde_json::from_slice(
        &tool::run(command, Kill::OnDrop, Limit::After(TIMEOUT)).await.ok()?.stdout,
    )
    .ok()
}

fn parse(device: &str, report: &Value) -> Option<DiskHealth> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let nvme = &report["nvme_smart_health_information_log"];
    let attributes = report["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
    let bad_sectors = attributes
        .filter(|entry| entry["id"].as_u64().is_some_and(|id| BAD_SECTOR_ATTRIBUTES.contains(&id)))
        // The number may be followed by a vendor's counters, which `value` includes.
        .filter_map(|entry| entry["raw"]["string"].as_str()?.split(' ').next()?.parse().ok())
        .reduce(u64::saturating_add);
    let wear = [
        &nvme["percentage_used"],
        &report["scsi_percentage_used_endurance_indicator"],
        &report["endurance_used"]["current_percent"],
    ];
    let errors = nvme["media_errors"].as_u64().or(report["scsi_grown_defect_list"].as_u64());
    Some(DiskHealth {
        device: device.to_owned(),
        model: text(&report["model_name"]).or_else(|| text(&report["scsi_model_name"])),
        serial: text(&report["serial_number"]),
        is_healthy: report["smart_status"]["passed"].as_bool()?,
        temperature_celsius: report["temperature"]["current"].as_i64().and_then(narrow),
        wear_percent: wear.into_iter().find_map(Value::as_i64).and_then(narrow),
        media_errors: errors.or(bad_sectors),
    })
}

fn narrow<T: TryFrom<i64>>(number: i64) -> Option<T> {
    number.try_into().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_of_disk_reports_its_errors() {
        let passed = json!({"passed": true});
        let raw =
            |id: u64, value: u64| json!({"id": id, "raw": {"string": format!("{value} (0 1)")}});
        let table = json!({"table": [raw(5, 8), raw(9, 30_000), raw(197, 2)]});
        let log = json!({"media_errors": 10, "percentage_used": 104});
        for report in [
            json!({"smart_status": passed, "ata_smart_attributes": table}),
            json!({"smart_status": passed, "nvme_smart_health_information_log": log}),
            json!({"smart_status": passed, "scsi_grown_defect_list": 10}),
        ] {
            assert_eq!(parse("/dev/x", &report).unwrap().media_errors, Some(10), "{report}");
        }
    }

    #[test]
    fn a_disk_without_smart_is_neither_healthy_nor_failing() {
        assert_eq!(parse("/dev/x", &json!({"model_name": "RAID volume"})), None);
    }
}
