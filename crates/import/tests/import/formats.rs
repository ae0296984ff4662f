//! What is kept of each format, and what is reported as changed.

use novacron_import::{Bus, Options, read};

use crate::{definition, mentions, summary};

pub const VMX: &str = r#".encoding = "UTF-8"
config.version = "8"
displayName = "Shop |22DB|22"
guestOS = "windows2019srv-64"
memSize = "4096"
numvcpus = "4"
firmware = "efi"
uefi.secureBoot.enabled = "TRUE"
vtpm.present = "TRUE"
scsi0.present = "TRUE"
scsi0.virtualDev = "lsisas1068"
scsi0:10.present = "TRUE"
scsi0:10.fileName = "[store 1] db/log.vmdk"
scsi0:2.present = "TRUE"
scsi0:2.fileName = "C:\VMs\db.vmdk"
scsi0:3.present = "FALSE"
scsi0:3.fileName = "removed.vmdk"
scsi1.present = "FALSE"
scsi1:0.present = "TRUE"
scsi1:0.fileName = "unreachable.vmdk"
sata0:0.present = "TRUE"
sata0:0.deviceType = "cdrom-image"
sata0:0.fileName = "setup.iso"
ethernet1.present = "TRUE"
ethernet1.virtualDev = "vmxnet3"
ethernet1.addressType = "static"
ethernet1.address = "00:50:56:01:02:0A"
ethernet1.generatedAddress = "00:0c:29:00:00:01"
ethernet1.networkName = "LAN"
sound.present = "TRUE"
RemoteDisplay.vnc.password = "secret"
bios.bootOrder = "cdrom,hdd"
"#;

pub const PROXMOX: &str = "#Caf%C3%A9 till
name: till
sockets: 2
cores: 4
vcpus: 6
memory: current=3072
ostype: l26
scsihw: virtio-scsi-single
scsi10: file=tank:vm-7-disk-2,size=1.5T
scsi2: local:7/vm-7-disk-1.qcow2,size=32G
sata0: /dev/disk/by-id/ata-X,size=1T
ide2: local:7/vm-7-cloudinit.qcow2,media=cdrom
net0: model=e1000,macaddr=BC:24:11:00:00:01,bridge=vmbr0,tag=20
net1: virtio=BC:24:11:00:00:01,bridge=vmbr1
boot: order=scsi2;net0
cipassword: secret

[before-upgrade]
memory: 512
scsi3: local:7/vm-7-disk-9.qcow2,size=1G
";

pub const LIBVIRT: &str = "<domain type='kvm'><name>a&amp;b</name>
  <memory unit='GB'>2</memory><vcpu current='2'>8</vcpu>
  <os firmware='efi'><type arch='x86_64' machine='pc-q35-8.2'>hvm</type>
    <firmware><feature enabled='no' name='enrolled-keys'/>
    <feature enabled='yes' name='secure-boot'/></firmware><loader secure='yes'/></os>
  <devices>
    <disk type='volume'><source pool='p' volume='data.qcow2'/><target dev='vdb'/></disk>
    <disk type='block'><source dev='/dev/vg/os'/><target dev='sda' bus='scsi'/>
      <boot order='1'/></disk>
    <controller type='scsi' index='0' model='lsilogic'/>
    <interface type='bridge'><mac address='52:54:00:AA:bb:01'/><source bridge='br0'/>
      <model type='virtio'/></interface>
    <tpm model='tpm-crb'/><hostdev type='pci'/>
  </devices></domain>";

pub const OVF: &str = r#"<?xml version="1.0"?>
<o:Envelope xmlns:o="o" xmlns:r="r">
  <o:References><o:File o:id="f" o:href="a b.vmdk"/></o:References>
  <o:DiskSection>
    <o:Disk o:diskId="data" o:capacity="${size}" o:capacityAllocationUnits="byte * 2^30"/>
    <o:Disk o:diskId="os" o:fileRef="f" o:capacity="1048576"/>
  </o:DiskSection>
  <o:DeploymentOptionSection>
    <o:Configuration o:id="small"/><o:Configuration o:id="large" o:default="true"/>
  </o:DeploymentOptionSection>
  <o:VirtualSystem o:id="app">
    <o:ProductSection><o:Property o:key="size" o:value="3"/></o:ProductSection>
    <o:VirtualHardwareSection>
      <o:Item><r:InstanceID>1</r:InstanceID><r:ResourceType>3</r:ResourceType>
        <r:VirtualQuantity>2</r:VirtualQuantity></o:Item>
      <o:Item o:configuration="large"><r:InstanceID>1</r:InstanceID>
        <r:VirtualQuantity>8</r:VirtualQuantity></o:Item>
      <o:Item o:bound="max"><r:InstanceID>1</r:InstanceID><r:ResourceType>3</r:ResourceType>
        <r:VirtualQuantity>64</r:VirtualQuantity></o:Item>
      <o:Item><r:AllocationUnits>byte*2^30</r:AllocationUnits><r:InstanceID>2</r:InstanceID>
        <r:ResourceType>4</r:ResourceType><r:VirtualQuantity>2</r:VirtualQuantity></o:Item>
      <o:Item><r:InstanceID>3</r:InstanceID><r:ResourceType>6</r:ResourceType>
        <r:ResourceSubType>VirtualSCSI</r:ResourceSubType></o:Item>
      <o:Item><r:ElementName>OS</r:ElementName><r:HostResource>ovf:/disk/os</r:HostResource>
        <r:Parent>3</r:Parent><r:ResourceType>17</r:ResourceType></o:Item>
      <o:Item><r:ElementName>Data</r:ElementName><r:HostResource>ovf:/disk/data</r:HostResource>
        <r:Parent>3</r:Parent><r:ResourceType>17</r:ResourceType></o:Item>
      <o:Item><r:Address>00:50:56:00:00:01</r:Address><r:Connection>VM Network</r:Connection>
        <r:ResourceSubType>VmxNet3</r:ResourceSubType><r:ResourceType>10</r:ResourceType></o:Item>
    </o:VirtualHardwareSection>
  </o:VirtualSystem>
</o:Envelope>"#;

#[test]
fn a_vmx_keeps_present_devices_in_numeric_order() {
    let vm = definition(VMX);
    let expected = "Shop \"DB\": 4 CPUs, 4096 MiB, UefiSecure\nroot scsi0:2 Sata db.vmdk\n\
                    disk1 scsi0:10 Sata log.vmdk\nE1000e 00:50:56:01:02:0a LAN";
    assert_eq!(summary(&vm), expected);
    assert!(vm.windows && vm.tpm);
    assert_eq!(vm.boot, ["cdrom0", "root"]);
    assert!(mentions(&vm, "scsi0:2", "lsisas1068 → SATA") && mentions(&vm, "sata0:0", "setup.iso"));
    assert!(mentions(&vm, "sound", "") && mentions(&vm, "other settings", "remotedisplay"));
}

#[test]
fn a_proxmox_configuration_is_read_without_its_snapshots() {
    let vm = definition(PROXMOX);
    let expected = "till: 6 CPUs, 3072 MiB, Bios\ndisk0 sata0 Sata ata-X\n\
                    root scsi2 Virtio vm-7-disk-1.qcow2\ndisk2 scsi10 Virtio vm-7-disk-2\n\
                    E1000e bc:24:11:00:00:01 vmbr0.20\nVirtio - vmbr1";
    assert_eq!(summary(&vm), expected);
    assert_eq!((vm.max_cpus, vm.disks[2].size), (Some(8), Some(3 << 39)));
    assert_eq!((vm.notes.as_str(), vm.cdroms.len()), ("Café till", 0));
    assert!(mentions(&vm, "snapshots", "before-upgrade") && mentions(&vm, "net1", "unique"));
}

#[test]
fn windows_cannot_boot_from_virtio_blk_with_its_virtio_scsi_driver() {
    let windows = PROXMOX.replace("l26", "win11");
    assert!(definition(&windows).disks.iter().all(|disk| disk.bus == Bus::Sata));
    let forced = read(&windows, &Options { bus: Some(Bus::Virtio), ..Options::default() }).unwrap();
    assert!(forced.disks.iter().all(|disk| disk.bus == Bus::Virtio));
}

#[test]
fn a_libvirt_domain_keeps_its_boot_disk_and_firmware() {
    let vm = definition(LIBVIRT);
    let expected = "a&b: 2 CPUs, 1908 MiB, Uefi\ndisk0 vdb Virtio data.qcow2\nroot sda Sata os\n\
                    Virtio 52:54:00:aa:bb:01 br0";
    assert_eq!(summary(&vm), expected);
    assert_eq!((vm.max_cpus, vm.tpm, vm.boot.len()), (Some(8), true, 1));
    assert!(mentions(&vm, "hostdev", "pci passthrough"));
}

#[test]
fn an_ovf_descriptor_uses_its_default_configuration_and_the_order_of_its_items() {
    let vm = definition(OVF);
    let expected = "app: 8 CPUs, 2048 MiB, Bios\nroot OS Sata a b.vmdk\ndisk1 Data Sata empty\n\
                    E1000e 00:50:56:00:00:01 VM Network";
    assert_eq!(summary(&vm), expected);
    assert_eq!(vm.disks[1].size, Some(3 << 30));
    let small = Options { configuration: Some("small".to_owned()), ..Options::default() };
    assert_eq!(read(OVF, &small).unwrap().cpus, 2);
}

#[test]
fn line_endings_and_a_byte_order_mark_change_nothing() {
    for text in [VMX, PROXMOX, LIBVIRT, OVF] {
        let windows = format!("\u{feff}\r\n{}", text.replace('\n', "\r\n"));
        assert_eq!(definition(&windows), definition(text));
    }
}

#[test]
fn the_values_of_unknown_settings_are_not_shown() {
    for text in [VMX, PROXMOX] {
        assert!(!format!("{:?}", definition(text)).contains("secret"));
    }
}

#[test]
fn ovf_disks_are_ordered_by_controller_and_address() {
    let controller = |id: u32, bus: u32| {
        let fields = format!("<InstanceID>{id}</InstanceID><Address>{bus}</Address>");
        format!("<Item><ResourceType>6</ResourceType>{fields}</Item>")
    };
    let (mut files, mut items) = (Vec::new(), vec![controller(3, 1), controller(4, 0)]);
    for (name, parent, unit) in [("c", 3, 0), ("b", 4, 10), ("a", 4, 2)] {
        files.push(format!("<File id='{name}' href='{name}'/>"));
        items.push(format!(
            "<Item><ResourceType>17</ResourceType><HostResource>/file/{name}</HostResource>
            <Parent>{parent}</Parent><AddressOnParent>{unit}</AddressOnParent></Item>"
        ));
    }
    let (files, items) = (files.concat(), items.concat());
    let text = format!(
        "<Envelope><References>{files}</References><VirtualSystem id='vm'>
        <VirtualHardwareSection>{items}</VirtualHardwareSection></VirtualSystem></Envelope>"
    );
    let disks = read(&text, &Options::default()).unwrap().disks;
    let sources: Vec<_> = disks.into_iter().filter_map(|disk| disk.source).collect();
    assert_eq!(sources, ["a", "b", "c"]);
}

#[test]
fn the_disks_of_other_ovf_configurations_are_dropped() {
    let text = OVF.replace(
        "<o:Item><r:ElementName>Data",
        "<o:Item o:configuration='large'><r:InstanceID>9</r:InstanceID><r:ElementName>Data",
    );
    assert_eq!(definition(&text).disks.len(), 2);
    let small = Options { configuration: Some("small".to_owned()), ..Options::default() };
    let vm = read(&text, &small).unwrap();
    assert_eq!(vm.disks.len(), 1);
    assert!(mentions(&vm, "disks outside this configuration", "data"));
}

#[test]
fn an_ovf_descriptor_keeps_vmwares_boot_order_although_its_disks_have_one_label() {
    let end = "<o:Item><r:ResourceType>15</r:ResourceType></o:Item></o:VirtualHardwareSection>
        <o:BootOrderSection o:type='cdrom'/><o:BootOrderSection o:type='disk' o:instanceId='9'/>
        <o:BootOrderSection o:type='net'/>";
    let text = OVF.replace("</o:VirtualHardwareSection>", end);
    let text =
        text.replace("<r:ElementName>Data", "<r:InstanceID>9</r:InstanceID><r:ElementName>OS");
    let vm = definition(&text);
    assert_eq!(vm.boot, ["cdrom0", "disk1"]);
    assert_eq!(vm.disks[0].name, "root");
    assert!(mentions(&vm, "boot order", "net"));
}

#[test]
fn an_ovf_item_with_only_a_size_is_an_empty_disk() {
    let size = "<r:AllocationUnits>byte*1024*1024</r:AllocationUnits>
        <r:VirtualQuantity>10</r:VirtualQuantity>";
    let vm = definition(&OVF.replace("<r:HostResource>ovf:/disk/data</r:HostResource>", size));
    assert_eq!((vm.disks[1].source.as_deref(), vm.disks[1].size), (None, Some(10 << 20)));
}

#[test]
fn a_proxmox_configuration_from_a_backup_may_have_only_defaults() {
    let vm = definition("#till\nmachine: q35\n#qmdump#map:scsi0:drive-scsi0:local:raw:\n");
    assert_eq!((vm.notes.as_str(), vm.cpus, vm.memory), ("till", 1, 512 << 20));
}

#[test]
fn an_invalid_uuid_is_reported_as_dropped() {
    let vm = definition(&format!("{VMX}uuid.bios = \"56 4d\""));
    assert!(mentions(&vm, "uuid.bios", "not a UUID"));
}

#[test]
fn an_ovf_descriptor_keeps_the_uuid_that_vmware_has_exported() {
    let uuid = |version: &str| {
        let end = format!(
            "<o:System><VirtualSystemType>{version}</VirtualSystemType></o:System>
            <Config key='uuid' value='421a2b3c-4d5e-6f70-8192-a3b4c5d6e7f8'/>
            </o:VirtualHardwareSection>"
        );
        definition(&OVF.replace("</o:VirtualHardwareSection>", &end)).uuid
    };
    assert_eq!(uuid("vmx-07"), Some(0x421a2b3c_4d5e_6f70_8192_a3b4c5d6e7f8));
    assert_eq!(uuid("vmx-11 vmx-19"), Some(0x3c2b1a42_5e4d_706f_8192_a3b4c5d6e7f8));
}

#[test]
fn a_definition_from_the_inventory_says_what_it_lacks() {
    let vm = definition(&format!("{VMX}novacron.fromInventory = \"true\""));
    assert!(mentions(&vm, "settings outside the inventory", "boot order"));
}

#[test]
fn an_ovf_descriptor_keeps_virtualboxs_boot_order() {
    let end = "<o:Item><r:ResourceType>15</r:ResourceType></o:Item></o:VirtualHardwareSection>
        <Machine><Hardware><Boot><Order position='3' device='HardDisk'/>
        <Order position='1' device='Network'/><Order position='2' device='DVD'/>
        <Order position='4' device='None'/></Boot></Hardware></Machine>";
    let vm = definition(&OVF.replace("</o:VirtualHardwareSection>", end));
    assert_eq!(vm.boot, ["cdrom0", "root", "disk1"]);
    assert!(mentions(&vm, "boot order", "Network") && !mentions(&vm, "boot order", "None"));
}

#[test]
fn a_cim_id_identifies_windows_unless_the_producer_names_another_system() {
    for (attributes, expected) in [
        ("id='103'", true),
        ("id='74'", true),
        ("id='101'", false),
        ("id='103' osType='ubuntu64Guest'", false),
    ] {
        let section = format!("<OperatingSystemSection {attributes}/><o:ProductSection>");
        let vm = definition(&OVF.replace("<o:ProductSection>", &section));
        assert_eq!(vm.windows, expected, "{attributes}");
    }
}

#[test]
fn libvirt_disks_are_ordered_by_target_and_the_first_one_boots() {
    let disks = ["vdaa", "vdb", "sda", "vda"]
        .map(|name| format!("<disk><source file='/{name}'/><target dev='{name}'/></disk>"));
    let vm = definition(&format!(
        "<domain><memory>1024</memory><os><boot dev='hd'/></os><devices>{}</devices></domain>",
        disks.concat()
    ));
    let slots: Vec<_> = vm.disks.iter().map(|disk| disk.slot.as_str()).collect();
    assert_eq!(slots, ["vda", "vdb", "vdaa", "sda"]);
    assert_eq!(vm.disks[0].name, "root");
}

#[test]
fn libvirt_sector_sizes_acpi_tables_and_threads_are_reported_as_dropped() {
    let text = LIBVIRT.replace("</os>", "<acpi/></os><cpu><topology threads='2'/></cpu>");
    let vm = definition(&text.replace("<boot order='1'/>", "<blockio/>"));
    assert!(mentions(&vm, "os options", "acpi") && mentions(&vm, "sda options", "blockio"));
    assert!(mentions(&vm, "CPU threads", "2 threads"));
}

#[test]
fn an_ovf_disk_may_be_in_a_subdirectory() {
    let vm = definition(&OVF.replace("a b.vmdk", "./disks/a.vmdk"));
    assert_eq!(vm.disks[0].source.as_deref(), Some("disks/a.vmdk"));
}

#[test]
fn a_suspended_vm_is_reported() {
    for (file, is_suspended) in [("db-1a2b3c4d.vmss", true), ("", false)] {
        let vm = definition(&format!("{VMX}checkpoint.vmState = \"{file}\""));
        assert_eq!(mentions(&vm, "checkpoint.vmState", "suspended"), is_suspended);
    }

    let hibernated = definition(&format!("vmstate: tank:vm-7-state-suspend\n{PROXMOX}"));
    assert!(mentions(&hibernated, "vmstate", "suspended"));
}
