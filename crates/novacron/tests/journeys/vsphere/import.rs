//! `import --from`.

use super::fixture::Fixture;
use crate::support::boot_sector::disk_that_prints;

#[test]
fn a_vm_is_imported_from_vsphere_and_boots_under_qemu() {
    let fixture = Fixture::start(&[]);
    fixture.run("create old --driver vsphere --cpus 1 --memory 128MiB --disk 4MiB");
    let old = fixture.daemon.vm("old")["status"]["remote"]["vm"].clone();
    let (id, path) = (old["id"].as_str().unwrap(), old["disks"][0]["path"].as_str().unwrap());
    let (datastore, file) = path[1..].split_once("] ").unwrap();
    let content = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&content, disk_that_prints("vSphere's disk has booted")).unwrap();
    let url = format!("/folder/{}?dsName={datastore}", file.replace(".vmdk", "-flat.vmdk"));
    fixture.simulator.request(&url, &["-T", content.path().to_str().unwrap()]).unwrap();
    let wait_for = |power: &str| {
        fixture.daemon.until(&["hypervisor", "vms", "vc1"], power, |vms| {
            let mut vms = vms.as_array().unwrap().iter().map(|it| &it["spec"]["vm"]);
            vms.any(|vm| vm["id"] == id && vm["power"] == power)
        })
    };

    fixture.run("start old");
    wait_for("running");
    let mac = old["nics"][0]["mac"].as_str().unwrap();
    for flag in [" --dry-run", ""] {
        let refusal = fixture.fails_with(4, &format!("import --from vc1 {id} new{flag}"));
        assert!(refusal.contains("powered off"), "{refusal}");
    }
    fixture.run("stop old");
    wait_for("stopped");
    assert!(fixture.run(&format!("import --from vc1 {id} new --dry-run")).contains(mac));

    fixture.modifications();
    fixture.run(&format!("import --from vc1 {id} new --start"));
    fixture.daemon.wait_for_serial("new", "vSphere's disk has booted", 1);
    let spec = &fixture.daemon.vm("new")["spec"];
    assert!(spec["nics"][0]["mac"] == mac && spec["memory"] == 128 << 20, "{spec:#}");
    assert_eq!(fixture.modifications(), [""; 0]);

    assert!(fixture.fails_with(4, "start old").contains("its copy is running"));
    fixture.run("stop new --force --timeout 0s");
    fixture.run("start old");
    wait_for("running");
    assert!(fixture.fails_with(4, "start new").contains("while its source"));
    fixture.run("set new --forget-source");
    fixture.run("start new");
}

#[test]
fn the_settings_of_a_vm_are_kept_or_reported_as_those_of_its_vmx() {
    let fixture = Fixture::start(&[]);
    let old = fixture.guest("old", "disk=4194304&disk=8388608&off&efi&tpm&slot=1216");
    let boot = "<bootOrder xsi:type=\"VirtualMachineBootOptionsBootableDiskDevice\" \
                xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\"><deviceKey>2001</deviceKey></bootOrder>";
    let option = "<extraConfig><key>guestinfo.password</key><value xsi:type=\"xsd:string\" \
                  xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\">hunter2</value></extraConfig>";
    let uuid =
        "<uuid>421a2b3c-4d5e-6f70-8192-a3b4c5d6e7f8</uuid><annotation>the ledger</annotation>";
    let spec = format!("<spec>{uuid}{option}<bootOptions>{boot}</bootOptions></spec>");
    fixture.outside("ReconfigVM_Task", &old.id, &spec);

    let plan = fixture.daemon.json(&["import", "--from", "vc1", "old", "--dry-run"]);
    let spec = &plan["spec"];
    assert!(spec["tpm"] == true && spec["firmware"] == "uefi", "{plan:#}");
    assert_eq!(spec["smbios_uuid"], "3c2b1a42-5e4d-706f-8192-a3b4c5d6e7f8");
    assert_eq!(spec["notes"], "the ledger");
    assert_eq!(spec["nics"][0]["pci_slot"], 193);
    assert!(spec["boot"][0] == "root" && plan["disks"][1]["name"] == "root", "{plan:#}");
    assert_eq!(plan["disks"][1]["size"], 8 << 20);
    let text = plan.to_string();
    assert!(text.contains("guestinfo") && !text.contains("hunter2"), "{plan:#}");
}
