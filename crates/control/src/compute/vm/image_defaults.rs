//! Fills the omitted fields of a VM draft from a full-VM image.

use novacron_model::storage::image::{ImageDisk, ImageMachine};
use novacron_model::{Error, Image, Result};
use novacron_store::object;
use serde_json::{Map, Value, json};

use crate::admission::Request;

/// Spec fields that are copied whole, not merged.
const FIELDS: [&str; 9] =
    ["cpus", "memory", "preset", "firmware", "tpm", "restart", "nics", "cdroms", "notes"];

pub(super) fn fill(request: &Request<'_>, draft: &mut Value) -> Result<()> {
    let Some(name) = draft["spec"]["image"].as_str() else { return Ok(()) };
    let image = object::get::<Image>(request.state, Some(request.project_ref()?.uid), name)?;
    let content = image.and_then(|image| image.status.content);
    let Some(machine) = content.and_then(|content| content.machine) else { return Ok(()) };
    fill_from(&machine, draft)
}

fn fill_from(machine: &ImageMachine, draft: &mut Value) -> Result<()> {
    let defaults = serde_json::to_value(machine)
        .map_err(|error| Error::internal(format!("image machine definition: {error}")))?;
    merge(&mut draft["meta"]["labels"], &defaults["labels"]);

    let spec = &mut draft["spec"];
    for field in FIELDS {
        if spec[field].is_null() && !defaults[field].is_null() {
            spec[field] = defaults[field].clone();
        }
    }
    merge(&mut spec["cloud_init"], &defaults["cloud_init"]);
    // Other drivers would refuse the machine type and the hardware version.
    if spec["driver"].as_str().is_none_or(|driver| driver == "qemu") {
        merge(spec, &defaults["settings"]);
    }

    let disks = disks(machine, spec["disks"].take());
    spec["disks"] = disks.into();
    if spec["boot"].is_null() {
        // Drop boot entries for drives that the draft has replaced.
        let drives = [&spec["disks"], &spec["cdroms"]].map(drive_names).concat();
        spec["boot"] = machine.boot.iter().filter(|name| drives.contains(name)).cloned().collect();
    }

    drop_absent(draft);
    Ok(())
}

/// Removes the `null` values that mutable indexing inserts for missing fields.
fn drop_absent(draft: &mut Value) {
    for part in ["meta", "spec"] {
        if let Value::Object(fields) = &mut draft[part] {
            fields.retain(|_, value| !value.is_null());
        }
    }
}

/// Adds the fields that are not there.
fn merge(into: &mut Value, from: &Value) {
    let Value::Object(from) = from else { return };
    if into.is_null() {
        *into = Map::new().into();
    }
    if let Value::Object(into) = into {
        for (name, value) in from {
            into.entry(name).or_insert_with(|| value.clone());
        }
    }
}

/// Returns the disks of a VM that is created from the image of an exported VM: the image's disks,
/// followed by the additional disks in the request.
///
/// `machine` is the exported VM's definition, and `drafted` is the request's `spec.disks` as JSON.
/// A requested disk overrides the settings of the image's disk of the same name.
fn disks(machine: &ImageMachine, drafted: Value) -> Vec<Value> {
    // A request without a list of disks gets only those of the image.
    let Value::Array(mut others) = drafted else {
        return machine.disks.iter().map(|disk| merge_disk(disk, None)).collect();
    };

    // The CLI does not know the names of the image's disks. It sends the user's choice of
    // encryption on a disk named `root`, even if the image has no such disk.
    let root = others.iter().find(|disk| disk["name"] == "root");
    let encrypted = root.map(|root| root["encrypted"].clone()).filter(Value::is_boolean);

    let mut all = Vec::new();
    for disk in &machine.disks {
        let position = others.iter().position(|other| other["name"] == disk.name.as_str());
        let mut disk = merge_disk(disk, position.map(|position| others.remove(position)));
        // That choice applies to each of the image's disks that gets a new volume. `merge` adds
        // only missing fields, so a disk's own choice wins.
        if let Some(encrypted) = &encrypted
            && disk.get("volume").is_none()
        {
            merge(&mut disk, &json!({"encrypted": encrypted}));
        }
        all.push(disk);
    }

    // An entry that only asked for encryption is not a disk of its own.
    others.retain(|disk| *disk != json!({"name": "root", "encrypted": encrypted}));
    all.extend(others);
    all
}

fn merge_disk(disk: &ImageDisk, drafted: Option<Value>) -> Value {
    let mut merged = drafted.unwrap_or_else(|| json!({}));
    let mut defaults = json!({"name": disk.name});
    if let Some(bus) = disk.bus {
        defaults["bus"] = json!(bus);
    }
    merge(&mut merged, &defaults);
    merged
}

fn drive_names(drives: &Value) -> Vec<String> {
    let Some(drives) = drives.as_array() else { return Vec::new() };
    drives.iter().filter_map(|drive| drive["name"].as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use novacron_model::compute::vm::{CopyKind, VmSpec};
    use novacron_model::storage::image::ImageSettings;

    use super::*;

    #[test]
    fn an_import_gets_the_settings_of_its_export() {
        let original: VmSpec = serde_json::from_value(json!({
            "cpu_model": "host", "machine_type": "pc-q35-8.2", "hardware_version": 1,
            "restart_order": 3, "start_delay": 20, "wait_for_agent": true,
            "shutdown_timeout": 90, "freeze_timeout": 30, "quiesce": false, "nics": [],
        }))
        .unwrap();
        let exported = original.copy_for(CopyKind::Export).spec;
        let machine = json!({
            "name": "win", "cpus": exported.cpus, "memory": exported.memory,
            "settings": ImageSettings::of(&exported),
        });

        let mut draft = json!({"meta": {}, "spec": {}});
        fill_from(&serde_json::from_value(machine).unwrap(), &mut draft).unwrap();
        assert_eq!(serde_json::from_value::<VmSpec>(draft["spec"].take()).unwrap(), original);
    }

    fn machine() -> ImageMachine {
        serde_json::from_value(json!({
            "name": "web", "labels": {"tier": "web"}, "cpus": 4, "memory": 1 << 30,
            "firmware": "uefi", "notes": "kept",
            "disks": [{"name": "root", "size": 1 << 30, "bus": "sata"}, {"name": "data", "size": 1 << 20}],
            "nics": [{"ports": [{"host": 8080, "guest": 80}]}], "cdroms": [{"name": "cd"}],
            "boot": ["cd", "root"], "cloud_init": {"hostname": "web", "ssh_keys": ["old"]},
        }))
        .unwrap()
    }

    #[test]
    fn the_encryption_of_the_root_disk_applies_to_all_disks_of_the_image() {
        let (drafted, mut machine) = (json!([{"name": "root", "encrypted": true}]), machine());
        let is_encrypted = |disk: &Value| disk["encrypted"] == true;
        assert!(disks(&machine, drafted.clone()).iter().all(is_encrypted));
        machine.disks.remove(0);
        assert_eq!(disks(&machine, drafted), [json!({"name": "data", "encrypted": true})]);
    }

    fn filled(spec: &Value) -> Value {
        let mut draft = json!({"meta": {"name": "web2"}, "spec": spec});
        fill_from(&machine(), &mut draft).unwrap();
        draft
    }

    #[test]
    fn omitted_fields_come_from_the_image() {
        let draft = filled(&json!({"image": "web"}));
        assert_eq!(draft["meta"], json!({"name": "web2", "labels": {"tier": "web"}}));
        let spec = &draft["spec"];
        assert_eq!((&spec["cpus"], &spec["memory"]), (&json!(4), &json!(1 << 30)));
        assert_eq!((&spec["firmware"], &spec["notes"]), (&json!("uefi"), &json!("kept")));
        assert_eq!(spec["disks"], json!([{"name": "root", "bus": "sata"}, {"name": "data"}]));
        assert_eq!(spec["boot"], json!(["cd", "root"]));
        assert_eq!(spec["nics"][0]["ports"][0]["host"], 8080);
        assert_eq!(spec["cloud_init"]["hostname"], "web");
    }

    #[test]
    fn explicit_fields_are_kept_even_if_they_equal_the_default() {
        let draft = filled(&json!({
            "image": "web", "cpus": 2, "firmware": "bios", "nics": [], "cdroms": [],
            "disks": [{"name": "more", "size": 7}, {"name": "root", "size": 9, "bus": "virtio"}],
            "cloud_init": {"ssh_keys": ["new"]},
        }));
        let spec = &draft["spec"];
        assert_eq!((&spec["cpus"], &spec["firmware"]), (&json!(2), &json!("bios")));
        assert_eq!((&spec["nics"], &spec["cdroms"]), (&json!([]), &json!([])));
        assert_eq!(
            spec["disks"],
            json!([{"name": "root", "size": 9, "bus": "virtio"}, {"name": "data"},
                {"name": "more", "size": 7}])
        );
        assert_eq!(spec["boot"], json!(["root"]), "the removed drive leaves the boot order");
        assert_eq!(spec["cloud_init"], json!({"ssh_keys": ["new"], "hostname": "web"}));
    }
}
