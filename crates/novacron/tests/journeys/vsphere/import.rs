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
    assert!(fixture.run(&format!("import --from vc1 {id} new --dry-run")).contains(mac));
    assert!(fixture.fails_with(4, &format!("import --from vc1 {id} new")).contains("powered off"));
    fixture.run("stop old");
    wait_for("stopped");

    fixture.modifications();
    fixture.run(&format!("import --from vc1 {id} new --start"));
    fixture.daemon.wait_for_serial("new", "vSphere's disk has booted", 1);
    let spec = &fixture.daemon.vm("new")["spec"];
    assert!(spec["nics"][0]["mac"] == mac && spec["memory"] == 128 << 20, "{spec:#}");
    assert_eq!(fixture.modifications(), [""; 0]);
}
