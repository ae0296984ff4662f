//! The health of the host's disks, from `smartctl --json`.

mod inventory;
#[cfg(test)]
mod recorded;

use std::time::Duration;

use novacron_base::tool::{self, Kill, Limit};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;

pub use inventory::DiskInventory;

const TIMEOUT: Duration = Duration::from_secs(30);
const DISKS_MAX: usize = 256;
/// By default, a skipped disk has the same exit status as one that cannot be opened.
const SKIP_STANDBY: &str = "--nocheck=standby,3";
const STANDBY_STATUS: u64 = 3;
/// The ATA attributes that count reallocated and pending sectors.
const BAD_SECTOR_ATTRIBUTES: [u64; 2] = [5, 197];
/// The ATA attributes whose normalized value counts an SSD's life down from 100, with the value at
/// which it ends. Vendors reuse both IDs and names, so both must match smartmontools' `drivedb.h`.
const LIFE_ATTRIBUTES: [(u64, &str, i64); 6] = [
    (169, "Remaining_Lifetime_Perc", 0),
    (177, "Wear_Leveling_Count", 1),
    (202, "Percent_Lifetime_Remain", 0),
    (231, "SSD_Life_Left", 0),
    (233, "Media_Wearout_Indicator", 1),
    (245, "Percent_Life_Remaining", 0),
];
/// Some Silicon Motion and Phison controllers keep these at 100, and count down the raw value.
const RAW_LIFE_ATTRIBUTES: [u64; 2] = [169, 231];
/// Where the ATA device statistics have the used percentage of the endurance.
const SSD_STATISTICS_PAGE: u64 = 7;
const ENDURANCE_OFFSET: u64 = 8;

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
    /// It is still listed but has stopped answering. The other fields hold its last values.
    #[serde(default)]
    pub is_unreadable: bool,
}

/// The devices that `smartctl` lists, by their answer.
#[derive(Default)]
struct Scan {
    disks: Vec<DiskHealth>,
    in_standby: Vec<String>,
    /// Includes the devices that have no SMART.
    unreadable: Vec<String>,
}

impl Scan {
    /// `None` if `smartctl` is not installed or fails. A disk in standby is not woken.
    async fn run() -> Option<Self> {
        let listing = smartctl(&["--scan"]).await?;

        let mut scan = Self::default();
        for found in listing["devices"].as_array().into_iter().flatten().take(DISKS_MAX) {
            let Some((name, kind)) = found["name"].as_str().zip(found["type"].as_str()) else {
                continue;
            };
            let mut arguments =
                vec!["--info", "--health", "--attributes", "--log=ssd", SKIP_STANDBY, name];
            let mut device = name.to_owned();
            // Without opening a SATA disk, the scan takes it for SCSI, which hides its attributes.
            if kind.contains(',') {
                arguments.extend(["--device", kind]);
                device = format!("{name} {kind}");
            }

            let report = smartctl(&arguments).await.unwrap_or_default();
            scan.add(device, &report);
        }
        Some(scan)
    }

    fn add(&mut self, device: String, report: &Value) {
        match parse(&device, report) {
            // A disk behind a RAID controller can be listed as a block device and by its number.
            Some(disk) if disk.is_among(&self.disks) => {}
            Some(disk) => self.disks.push(disk),
            None if is_in_standby(report) => self.in_standby.push(device),
            None => self.unreadable.push(device),
        }
    }
}

impl DiskHealth {
    /// Device names change between boots, so they identify only a disk without a serial number.
    fn is_among(&self, disks: &[Self]) -> bool {
        disks.iter().any(|other| {
            other.model == self.model
                && other.serial == self.serial
                && (self.serial.is_some() || other.device == self.device)
        })
    }
}

fn is_in_standby(report: &Value) -> bool {
    report["smartctl"]["exit_status"] == STANDBY_STATUS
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

    let attributes = items(&report["ata_smart_attributes"]["table"]);
    let bad_sectors = attributes
        .filter(|entry| entry["id"].as_u64().is_some_and(|id| BAD_SECTOR_ATTRIBUTES.contains(&id)))
        // The number may be followed by a vendor's counters, which `value` includes.
        .filter_map(|entry| entry["raw"]["string"].as_str()?.split(' ').next()?.parse().ok())
        .reduce(u64::saturating_add);
    let errors = nvme["media_errors"].as_u64().or(report["scsi_grown_defect_list"].as_u64());

    Some(DiskHealth {
        device: device.to_owned(),
        model: text(&report["model_name"]).or_else(|| text(&report["scsi_model_name"])),
        serial: text(&report["serial_number"]),
        is_healthy: report["smart_status"]["passed"].as_bool()?,
        temperature_celsius: report["temperature"]["current"].as_i64().and_then(narrow),
        wear_percent: wear_percent(report).and_then(narrow),
        media_errors: errors.or(bad_sectors),
        is_unreadable: false,
    })
}

/// `endurance_used` exists only since smartctl 7.5, and covers fewer attributes.
fn wear_percent(report: &Value) -> Option<i64> {
    report["nvme_smart_health_information_log"]["percentage_used"]
        .as_i64()
        .or_else(|| report["scsi_percentage_used_endurance_indicator"].as_i64())
        .or_else(|| wear_from_statistics(report))
        .or_else(|| items(&report["ata_smart_attributes"]["table"]).find_map(wear_from_attribute))
        .or_else(|| report["endurance_used"]["current_percent"].as_i64())
}

fn wear_from_statistics(report: &Value) -> Option<i64> {
    let mut pages = items(&report["ata_device_statistics"]["pages"]);
    let page = pages.find(|page| page["number"] == SSD_STATISTICS_PAGE)?;

    let entry = items(&page["table"]).find(|entry| entry["offset"] == ENDURANCE_OFFSET)?;
    entry["value"].as_i64().filter(|_| entry["flags"]["valid"] == true)
}

fn wear_from_attribute(attribute: &Value) -> Option<i64> {
    let (id, _, last_value) = LIFE_ATTRIBUTES
        .into_iter()
        .find(|(id, name, _)| attribute["id"] == *id && attribute["name"] == *name)?;

    // Outside this range, the disk uses the attribute for something else.
    let life = attribute["value"].as_i64().filter(|life| (last_value..=100).contains(life))?;

    // Other controllers keep zero or a flag in the raw value.
    let is_raw = life == 100 && RAW_LIFE_ATTRIBUTES.contains(&id);
    let raw_life =
        attribute["raw"]["value"].as_i64().filter(|raw| is_raw && (2..100).contains(raw));
    let life = raw_life.unwrap_or(life);
    Some(if life == last_value { 100 } else { 100 - life })
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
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

    /// The layout is that of `print_device_statistics_page` in smartmontools' `ataprint.cpp`.
    #[test]
    fn a_sata_ssd_reports_its_wear_in_valid_statistics() {
        for (is_valid, expected) in [(true, 120), (false, 60)] {
            let entry = json!({"offset": 8, "value": 120, "flags": {"valid": is_valid}});
            let attribute = json!({"id": 233, "name": "Media_Wearout_Indicator", "value": 40});
            let report = json!({
                "smart_status": {"passed": true},
                "ata_smart_attributes": {"table": [attribute]},
                "ata_device_statistics": {"pages": [{"number": 7, "table": [entry]}]},
            });
            assert_eq!(parse("/dev/x", &report).unwrap().wear_percent, Some(expected));
        }
    }

    #[test]
    fn the_raw_life_counts_if_the_normalized_one_stays_at_100() {
        for (value, raw, expected) in [(100, 70, 30), (100, 0, 0), (100, 1, 0), (90, 10, 10)] {
            let raw = json!({"value": raw});
            let attribute = json!({"id": 231, "name": "SSD_Life_Left", "value": value, "raw": raw});
            assert_eq!(wear_from_attribute(&attribute), Some(expected), "{attribute}");
        }
    }

    #[test]
    fn only_known_attributes_count_as_wear() {
        for (id, name, value, expected) in [
            (177, "Wear_Leveling_Count", 93, Some(7)),
            (202, "Percent_Lifetime_Remain", 0, Some(100)),
            (233, "Media_Wearout_Indicator", 1, Some(100)),
            (233, "Media_Wearout_Indicator", 0, None),
            (230, "Media_Wearout_Indicator", 1, None),
            (231, "Temperature_Celsius", 35, None),
        ] {
            let attribute = json!({"id": id, "name": name, "value": value});
            assert_eq!(wear_from_attribute(&attribute), expected, "{attribute}");
        }
    }
}
