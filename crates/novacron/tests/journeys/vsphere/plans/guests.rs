//! Imported guests that boot: in a test, and after their cutover.

use std::io::Read;
use std::net::TcpStream;

use novacron_lab::VsphereGuest;

use super::Fixture;
use crate::compute::debian::BOOT;
use crate::support::daemon::{eventually, free_port, guest, run_on_host};

/// The address that a user network forwards ports to. The guest asks no DHCP server for it.
const CONFIGURE: &str = "touch /etc/cloud/cloud-init.disabled; rm -f /etc/systemd/network/*
    printf '[Match]\\nName=ens192\\n[Network]\\nAddress=10.0.2.15/24\\n' > /etc/systemd/network/10-a.network";

#[test]
fn a_test_that_does_not_come_up_says_so_and_keeps_its_screen() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "efi");
    fixture.create_plan("--vm db --boot-timeout 3s");
    fixture.run("import-plan start wave");
    assert!(fixture.fails_with(1, "import-plan test wave").contains("did not come up"));
    let file = fixture.daemon.data().join("db.png");
    fixture.run(&format!("import-plan screenshot wave db {}", file.display()));
    assert!(std::fs::read(file).unwrap().starts_with(b"\x89PNG"));
    assert!(fixture.is_on(&source) && fixture.entry("db")["state"] == "ready");
    let copy = fixture.daemon.vm("db");
    assert_eq!(copy["status"]["state"], "stopped");
    let variables = format!("vms/{}/variables.fd", copy["meta"]["uid"].as_str().unwrap());
    assert!(!fixture.daemon.data().join(variables).exists());
}

/// The source `web`, whose guest has a static address on `ens192`.
fn debian_source(fixture: &Fixture) -> VsphereGuest {
    let daemon = &fixture.daemon;
    daemon.run(&["image", "import", guest("debian").to_str().unwrap(), "--name", "debian"]);
    fixture.run("launch debian original --memory 1GiB --disk 4GiB --password sesame");
    daemon.wait_for_agent(BOOT, "original");
    fixture.run("exec original --timeout 360s -- cloud-init status --wait");
    daemon.sh("original", CONFIGURE);
    fixture.run("stop original --timeout 120s");
    let source = fixture.guest("web", "disk=4294967296&slot=192&memory=1024");
    let (exported, flat) =
        (daemon.data().join("original.qcow2"), source.disks[0].to_str().unwrap());
    fixture.run(&format!("volume export original-root {}", exported.display()));
    run_on_host(
        "qemu-img",
        &["convert", "-f", "qcow2", "-O", "raw", exported.to_str().unwrap(), flat],
    );
    source
}

#[test]
#[ignore = "needs virt-v2v"]
fn virt_v2v_converts_a_guest_whose_source_stays_off() {
    let fixture = Fixture::start(&[]);
    let source = debian_source(&fixture);
    fixture.create_plan("--vm web --convert");
    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave --no-wait");
    let query = "{ bulkImportProgress(project: \"default\", name: \"wave\") { vms { activity } } }";
    eventually("virt-v2v", || fixture.daemon.graphql(query).to_string().contains("convert"));
    fixture.outside("PowerOnVM_Task", &source.id, "");
    let task = fixture.entry("web")["requests"][0]["task"].as_str().unwrap().to_owned();
    let failure = fixture.fails_with(1, &format!("task wait {task}"));
    assert!(failure.contains("source was started"), "{failure}");

    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.daemon.vm("web")["spec"]["disks"][0]["bus"], "virtio");
    fixture.daemon.wait_in_guest_within(BOOT, "web", "test -b /dev/vda");
    let traces = fixture.daemon.sh("web", "ls /boot; grep -rl virt-v2v /etc; true");
    assert!(traces.contains(".pre-v2v") || traces.contains("/etc/"), "{traces}");
}

#[test]
fn a_debian_guest_answers_on_its_static_address_on_ens192() {
    let fixture = Fixture::start(&[]);
    let daemon = &fixture.daemon;
    debian_source(&fixture);
    // Debian's cloud kernel has no drivers for SATA and e1000e.
    fixture.create_plan("--vm web --disk-bus virtio --nic-model virtio --boot-timeout 6m --verify");
    fixture.run("import-plan start wave");
    let port = free_port();
    fixture.run(&format!("set web --port {port}:22"));
    fixture.run("import-plan test wave --no-wait");
    fixture.wait_for_state("web", "running");
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "the test is connected");
    let signal = fixture.wait_for_entry("web", "ready")["last_test"]["signal"].clone();
    assert!(signal.is_string(), "{signal}");

    // The comparison would find what the test has written to the copy.
    assert!(fixture.run("import-plan cutover wave").contains("no differences"));
    let has_address = "ip -o -4 address show ens192 | grep -F 10.0.2.15/24";
    let address = daemon.wait_in_guest_within(BOOT, "web", has_address);
    assert!(!address.contains("dynamic"), "{address}");
    eventually("SSH on the static address", || {
        let mut greeting = [0; 4];
        let stream = TcpStream::connect(("127.0.0.1", port));
        stream.and_then(|mut stream| stream.read_exact(&mut greeting)).is_ok()
            && greeting == *b"SSH-"
    });
    let uuid = daemon.sh("web", "cat /sys/class/dmi/id/product_uuid");
    assert_eq!(daemon.vm("web")["spec"]["smbios_uuid"], uuid.trim());
    fixture.run("set web --add-disk 1GiB");
    daemon.wait_in_guest_within(BOOT, "web", "test -b /dev/vdb");
}
