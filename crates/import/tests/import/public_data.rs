//! Definitions from the test data of public projects, in `NOVACRON_DATA`.
//! `make nightly AREA=import` runs these tests if it has the data set `import`.

use novacron_import::{Definition, Firmware, Options, read};

/// File, CPUs, memory in MiB, firmware, disks, CD-ROM drives, NICs and the first MAC address. The
/// values are model-labelled.
const EXPECTED: &str = "\
ovf/cot/csr1000v.ovf 1 4096 Bios 1 2 3 -
ovf/cot/ubuntu.2.0.ovf 1 512 Bios 1 1 1 08:00:27:2a:fb:4e
ovf/govmomi/SasPvScsi.ovf 1 256 Bios 2 1 1 00:50:56:0e:00:fa
ovf/govmomi/Ubuntu-12.04.2-64-Server-Tools.ovf 4 2048 Bios 1 1 1 -
ovf/govmomi/esxvmovf-25262174.ovf 2 8192 Uefi 1 0 1 -
ovf/govmomi/properties.ovf 2 2048 Bios 0 0 1 -
ovf/govmomi/ttylinux.ovf 1 32 Bios 1 0 1 -
ovf/govmomi/ubuntu24.10.ovf 2 1024 Bios 1 1 1 -
ovf/govmomi/vApp_with_2vms.ovf#sql2k5-win-2k3-32-ent-sp2-ovf 1 1024 Bios 1 1 1 -
ovf/govmomi/vApp_with_2vms.ovf#centos-5.5-32-esx-qa 1 256 Bios 1 1 1 -
ovf/virt-manager/CentOS-6.4-i386-Gnome.ovf 1 512 Bios 1 1 1 08:00:27:c3:b0:f9
vmx/manageiq-smartstate/test_vmware_config.vmx 1 768 Bios 4 1 1 00:0c:29:ef:9b:9b
vmx/virt-manager/test-vmdk-desc.vmx 2 512 Bios 1 1 1 00:0c:29:f7:05:02
vmx/virt-manager/test1.vmx 1 512 Bios 1 0 1 -
libvirt/forklift/valid_config.xml 1 2048 Bios 1 0 1 00:50:56:83:f9:7f
libvirt/vagrant-libvirt/box_multiple_disks_and_additional_and_custom_disks.xml 1 512 Bios 6 0 0 -
libvirt/vagrant-libvirt/existing.xml 2 2048 Bios 1 0 1 52:54:00:7d:14:0e
libvirt/vagrant-libvirt/nvram_domain.xml 2 2048 Uefi 1 0 1 52:54:00:7d:14:0e
libvirt/vdsm/00-before.xml 1 1024 Bios 1 1 0 -
libvirt/vdsm/testComplexVm.xml 1 256 Bios 0 1 2 52:54:00:59:f5:3f
libvirt/virt-manager/bootorder-in.xml 5 8100 Bios 1 1 1 52:54:00:86:20:1c
libvirt/virt-manager/clone-net-rbd.xml 2 8192 Bios 1 0 0 -
libvirt/virt-manager/convert-to-q35-win10-in.xml 2 4096 Bios 1 0 1 52:54:00:0f:b2:90
proxmox/qemu-server/bootorder.conf 3 768 Bios 3 1 1 a2:c0:43:77:08:a0
proxmox/qemu-server/cloudinit-snapshot.conf 2 4096 Bios 1 0 1 bc:24:11:2c:69:ec
proxmox/qemu-server/efi-secboot-and-tpm-q35.conf 1 512 UefiSecure 0 0 0 -
proxmox/qemu-server/q35-win10-hostpci.conf 2 512 Uefi 0 0 1 2e:01:68:f9:9c:87
proxmox/qemu-server/regular-vm-efi.conf 1 2048 Uefi 1 1 1 7a:6c:a5:8b:11:93
proxmox/qemu-server/sections.conf 2 4096 Bios 1 0 1 bc:24:11:2c:69:ec
proxmox/qemu-server/simple-lvmthin.conf 1 512 Bios 4 0 0 -
proxmox/qemu-server/simple-rbd.conf 3 768 Bios 8 1 1 a2:c0:43:77:08:a0
proxmox/qemu-server/simple1.conf 3 768 Bios 1 1 1 a2:c0:43:77:08:a0
proxmox/qemu-server/snapshots.conf 4 4096 Bios 4 2 2 bc:24:11:a3:da:b1";

fn text_of(file: &str) -> String {
    let data = std::env::var_os("NOVACRON_DATA").expect("NOVACRON_DATA names the public data");
    let set = std::env::split_paths(&data).map(|root| root.join("import")).find(|set| set.is_dir());
    let set = set.expect("`make data` downloads the data set \"import\"");
    std::fs::read_to_string(set.join(file)).unwrap()
}

fn definition_of(file: &str) -> Definition {
    let (path, system) = file.split_once('#').map_or((file, None), |it| (it.0, Some(it.1.into())));
    read(&text_of(path), &Options { system, ..Options::default() }).unwrap()
}

#[test]
#[ignore = "needs the public data"]
fn public_definitions_keep_their_hardware() {
    for expected in EXPECTED.lines() {
        let file = expected.split(' ').next().unwrap();
        let Definition { cpus, memory, firmware, disks, cdroms, nics, .. } = definition_of(file);
        let mac = nics.first().and_then(|nic| nic.mac.as_deref()).unwrap_or("-");
        let counts = format!("{} {} {}", disks.len(), cdroms.len(), nics.len());
        assert_eq!(format!("{file} {cpus} {} {firmware:?} {counts} {mac}", memory >> 20), expected);
    }
}

#[test]
#[ignore = "needs the public data"]
fn public_vmx_files_are_read_as_virt_v2v_reads_them() {
    for number in [1, 3, 5, 6] {
        let stem = format!("vmx/virt-v2v/test-i-vmx-{number}");
        let (vm, v2v) =
            (definition_of(&format!("{stem}.vmx")), text_of(&format!("{stem}.expected")));
        let firmware = if vm.firmware == Firmware::Bios { "bios" } else { "uefi" };
        let nic = &vm.nics[0];
        for line in [
            format!("source name: {}\n", vm.name),
            format!("memory: {} (bytes)\n", vm.memory),
            format!("nr vCPUs: {}\n", vm.cpus),
            format!("firmware: {firmware}\n"),
            format!("mac: {} [{}]\n", nic.mac.as_ref().unwrap(), nic.adapter),
        ] {
            assert!(v2v.contains(&line), "{stem}: {line}");
        }
        let count = |part: &str| v2v.matches(part).count();
        // virt-v2v leaves out CD-ROM drives on SATA.
        let drives = vm.cdroms.iter().filter(|drive| !drive.slot.starts_with("sata"));
        let found = (vm.disks.len(), drives.count(), vm.nics.len());
        assert_eq!(found, (count("[scsi]") + count("[nvme]"), count("CD-ROM"), count("mac:")));
    }
}
