//! One VM with two disks, as each source describes it.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::boot_sector::disk_that_prints;
use crate::support::daemon::{Daemon, run_on_host};

const MAC: &str = "00:50:56:01:02:03";

/// The boot disk is the second file, but has the first address.
const OVF: &str = r#"<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1" xmlns:r="urn:rasd">
<References><File ovf:id="f1" ovf:href="data.vmdk"/><File ovf:id="f2" ovf:href="os.vmdk"/>
</References>
<DiskSection><Disk ovf:diskId="d1" ovf:fileRef="f1" ovf:capacity="4194304"/>
<Disk ovf:diskId="d2" ovf:fileRef="f2" ovf:capacity="4194304"/></DiskSection>
<VirtualSystem ovf:id="appliance"><VirtualHardwareSection>
<Item><r:ResourceType>3</r:ResourceType><r:VirtualQuantity>2</r:VirtualQuantity></Item>
<Item><r:AllocationUnits>byte * 2^20</r:AllocationUnits><r:ResourceType>4</r:ResourceType>
<r:VirtualQuantity>128</r:VirtualQuantity></Item>
<Item><r:Address>0</r:Address><r:InstanceID>3</r:InstanceID>
<r:ResourceSubType>lsilogic</r:ResourceSubType><r:ResourceType>6</r:ResourceType></Item>
<Item><r:AddressOnParent>1</r:AddressOnParent><r:HostResource>ovf:/disk/d1</r:HostResource>
<r:Parent>3</r:Parent><r:ResourceType>17</r:ResourceType></Item>
<Item><r:AddressOnParent>0</r:AddressOnParent><r:HostResource>ovf:/disk/d2</r:HostResource>
<r:Parent>3</r:Parent><r:ResourceType>17</r:ResourceType></Item>
<Item><r:Address>00:50:56:01:02:03</r:Address><r:Connection>VM Network</r:Connection>
<r:ResourceSubType>VmxNet3</r:ResourceSubType><r:ResourceType>10</r:ResourceType></Item>
</VirtualHardwareSection></VirtualSystem></Envelope>"#;

const VMX: &str = r#"config.version = "8"
memSize = "128"
numvcpus = "2"
scsi0.present = "TRUE"
scsi0:1.present = "TRUE"
scsi0:1.fileName = "data.vmdk"
scsi0:0.present = "TRUE"
scsi0:0.fileName = "os.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.addressType = "static"
ethernet0.address = "00:50:56:01:02:03"
"#;

/// Here the boot disk has the second address.
const PROXMOX: &str = "boot: order=scsi1\ncores: 2\nmemory: 128\nscsihw: virtio-scsi-pci
net0: virtio=00:50:56:01:02:03,bridge=vmbr0
scsi0: local-lvm:data,size=4M\nscsi1: local-lvm:os,size=4M\n";

const LIBVIRT: &str = "<domain type='kvm'><name>old</name><memory unit='MiB'>128</memory>
<vcpu>2</vcpu><os><type arch='x86_64'>hvm</type></os><devices>
<disk type='file'><source file='/var/lib/libvirt/images/os.raw'/><target dev='vda'/></disk>
<disk type='file'><source file='/var/lib/libvirt/images/data.raw'/><target dev='vdb'/></disk>
<interface type='network'><mac address='00:50:56:01:02:03'/><source network='default'/>
<model type='virtio'/></interface></devices></domain>";

/// Writes both disks as raw files, and as VMDKs of this subformat.
fn write_disks(dir: &Path, subformat: &str) {
    for name in ["os", "data"] {
        let [raw, vmdk] = ["raw", "vmdk"].map(|it| format!("{}/{name}.{it}", dir.display()));
        fs::write(&raw, disk_that_prints(&format!("{name} has booted"))).unwrap();
        let option = format!("subformat={subformat}");
        run_on_host(
            "qemu-img",
            &["convert", "-f", "raw", "-O", "vmdk", "-o", &option, &raw, &vmdk],
        );
    }
}

fn import_and_boot(daemon: &Daemon, file: &Path, name: &str, bus: &str, model: &str) {
    daemon.run(&["import", file.to_str().unwrap(), name, "--start"]);
    daemon.wait_for_serial(name, "has booted", 1);
    assert!(daemon.run(&["logs", name]).contains("os has booted"), "{name}");
    let spec = &daemon.vm(name)["spec"];
    let (disks, nic) = (&spec["disks"], &spec["nics"][0]);
    let found = json!([spec["cpus"], disks[0]["bus"], disks[1]["bus"], nic["model"], nic["mac"]]);
    assert_eq!(found, json!([2, bus, bus, model, MAC]), "{spec:#}");
    daemon.run(&["stop", name, "--force", "--timeout", "0s"]);
}

/// Writes an OVA whose first disk prints `os has booted`.
pub fn write_ova(dir: &Path) -> PathBuf {
    write_disks(dir, "streamOptimized");
    fs::write(dir.join("app.ovf"), OVF.replace("os.vmdk", "the%20os.vmdk")).unwrap();
    fs::rename(dir.join("os.vmdk"), dir.join("the os.vmdk")).unwrap();
    let ova = dir.join("app.ova");
    let [from, to] = [dir, ova.as_path()].map(|path| path.to_str().unwrap());
    run_on_host("tar", &["-C", from, "-cf", to, "app.ovf", "data.vmdk", "the os.vmdk"]);
    ova
}

#[test]
fn an_ova_boots() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    import_and_boot(&daemon, &write_ova(dir.path()), "app", "sata", "e1000e");
}

#[test]
fn definitions_boot_with_the_disks_in_their_directory() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    write_disks(dir.path(), "monolithicFlat");
    for (name, text, bus, model) in [
        ("vmx", VMX, "sata", "e1000e"),
        ("ovf", OVF, "sata", "e1000e"),
        ("conf", PROXMOX, "virtio", "virtio"),
        ("xml", LIBVIRT, "virtio", "virtio"),
    ] {
        let file = dir.path().join(format!("old.{name}"));
        fs::write(&file, text).unwrap();
        if name == "conf" {
            let refusal = daemon.fails_with(2, &["import", file.to_str().unwrap(), name]);
            assert!(refusal.contains("may be data.raw or data.vmdk"), "{refusal}");
            for disk in ["os.vmdk", "data.vmdk"] {
                fs::remove_file(dir.path().join(disk)).unwrap();
            }
        }
        import_and_boot(&daemon, &file, name, bus, model);
    }
}

#[test]
fn a_dry_run_needs_no_disks_and_a_failed_import_leaves_nothing() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let file = dir.path().join("old.vmx");
    fs::write(&file, VMX).unwrap();
    let import = ["import", file.to_str().unwrap(), "app"];
    let plan = daemon.run(&[&import[..], &["--dry-run"]].concat());
    assert!(plan.contains(MAC) && plan.contains("vmxnet3"), "{plan}");
    assert!(daemon.fails_with(2, &import).contains("os.vmdk"));

    // The first disk is uploaded before the second turns out to be damaged.
    write_disks(dir.path(), "monolithicSparse");
    fs::write(dir.path().join("data.vmdk"), b"KDMV\x01\0\0\0").unwrap();
    assert!(!daemon.cli(&import).status.success());
    assert_eq!(daemon.json(&["list"]), json!([]));
    daemon.until(&["image", "list"], "no images", |images| *images == json!([]));
}

#[test]
fn the_definition_decides_the_format_and_the_size_of_a_disk() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let [conf, volume] = ["100.conf", "vm-100-disk-0"].map(|name| dir.path().join(name));
    fs::write(&conf, "memory: 64\nscsi0: local-lvm:vm-100-disk-0,size=1M\n").unwrap();
    // The guest has written a qcow2 image to the start of its raw disk.
    run_on_host("qemu-img", &["create", "-q", "-f", "qcow2", volume.to_str().unwrap(), "8M"]);
    let import = ["import", conf.to_str().unwrap(), "app"];
    let refusal = daemon.fails_with(1, &import);
    assert!(refusal.contains("but the definition states 1"), "{refusal}");
    daemon.until(&["image", "list"], "no images", |images| *images == json!([]));

    let mut content = fs::read(&volume).unwrap();
    content.resize(1 << 20, 0);
    fs::write(&volume, &content).unwrap();
    daemon.run(&import);
    assert!(crate::backup::fixture::volume_content(&daemon, "app-root") == content);
}
