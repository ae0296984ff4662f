//! Tests of required and forbidden arguments on QEMU's command line.

use novacron_model::compute::vm::{DiskBus, Firmware};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::{DiskFormat, IoLimits};
use novacron_model::units::Bytes;
use uuid::Uuid;

use super::*;
use novacron_driver::{CdromDrive, Drive};

fn machine() -> Machine {
    Machine {
        uid: Uuid::from_u128(7),
        name: "web".to_owned(),
        epoch: 1,
        cpus: 2,
        cpu: None,
        platform: None,
        tuning: None,
        huge_pages: false,
        devices: Vec::new(),
        memory: Bytes::mib(512),
        cells: Vec::new(),
        affinity: None,
        boot: Boot::Firmware,
        drives: Vec::new(),
        cdroms: Vec::new(),
        cidata: None,
        container: None,
        nics: Vec::new(),
        preset: Preset::Linux,
        firmware: Firmware::Bios,
        tpm: false,
        paused: false,
        incoming: false,
        smbios_uuid: None,
        slots: None,
        test_boot: None,
        uefi_loader: None,
        enroll_certificates: false,
        generation_id: None,
        hardware_version: None,
    }
}

fn drive(path: &str, backing: Option<(&str, DiskFormat)>) -> Drive {
    Drive {
        serial: "root".to_owned(),
        bus: DiskBus::Virtio,
        boot_index: 1,
        source: DiskSource::File(path.into()),
        format: DiskFormat::Qcow2,
        backing: backing.map(|(path, format)| (DiskSource::File(path.into()), format)),
        read_only: false,
        limits: IoLimits::default(),
        shared: false,
        key: None,
    }
}

fn args(machine: &Machine) -> Vec<String> {
    args_with(machine, &BTreeMap::new())
}

fn args_with(machine: &Machine, taps: &BTreeMap<usize, Tap>) -> Vec<String> {
    let context = LaunchContext {
        accelerator: Accelerator::Tcg,
        user: None,
        workarounds: Workarounds::default(),
        pid_file: Path::new("/data/run/7/pid"),
        serial_log: Path::new("/data/run/7/serial.live"),
        qmp: 10,
        serial: 11,
        agent: 12,
        firmware: None,
        tpm: None,
        taps,
        backends: Backends::default(),
    };
    let args = arguments(machine, &context).unwrap();
    args.into_iter().map(|arg| arg.into_string().unwrap()).collect()
}

fn json_of(args: &[String], option: &str) -> Vec<Value> {
    let pairs = args.windows(2).filter(|pair| pair[0] == option);
    pairs.filter_map(|pair| serde_json::from_str(&pair[1]).ok()).collect()
}

#[test]
fn the_platform_selects_the_machine_type_and_the_panic_device() {
    let machine_type = "pc-q35-rhel9.4.0".to_owned();
    let platform = novacron_model::compute::vm::Platform::new(machine_type, false);
    let args = args(&Machine { platform: Some(platform), ..machine() });
    assert!(args.contains(&"pc-q35-rhel9.4.0,usb=off".to_owned()), "{args:?}");
    assert!(json_of(&args, "-device").contains(&json!({"driver": "pvpanic"})), "{args:?}");
}

#[test]
fn commas_in_name_are_escaped() {
    let mut machine = machine();
    machine.name = "a,process=x,debug-threads=on\n".to_owned();
    let args = args(&machine);
    assert!(
        args.contains(
            &"guest=a,,process=x,,debug-threads=on?,process=vm-a,,process=x,,debug-threads=on?"
                .to_owned()
        )
    );
}

#[test]
fn special_characters_in_path_are_escaped() {
    let path = "/data/a,format=raw\",\"x\":\"/b c";
    let mut machine = machine();
    machine.drives = vec![drive(path, None)];
    let blocks = json_of(&args(&machine), "-blockdev");
    assert_eq!(blocks[0]["file"]["filename"], path);
    assert_eq!(blocks[0]["driver"], "qcow2");
}

#[test]
fn every_layer_has_explicit_format() {
    let mut machine = machine();
    machine.drives = vec![
        drive("/a", None),
        drive("/b", Some(("/image", DiskFormat::Qcow2))),
        drive("/c", Some(("/image", DiskFormat::Raw))),
    ];
    let blocks = json_of(&args(&machine), "-blockdev");
    assert!(blocks[0]["backing"].is_null() && blocks[0].get("backing").is_some());
    assert_eq!(blocks[1]["backing"]["driver"], "qcow2");
    assert_eq!(blocks[1]["backing"]["read-only"], true);
    assert!(blocks[1]["backing"].get("backing").is_some_and(Value::is_null));
    assert_eq!(blocks[2]["backing"]["driver"], "raw");
}

#[test]
fn tcg_kernel_gets_no_timer_check() {
    let mut machine = machine();
    let cmdline = "console=ttyS0".to_owned();
    machine.boot = Boot::Kernel { kernel: "/kernel".into(), initrd: None, cmdline };
    let args = args(&machine);
    let append = args.iter().position(|arg| arg == "-append").unwrap();
    assert_eq!(args[append + 1], "console=ttyS0 no_timer_check");
}

#[test]
fn many_disks_move_to_one_scsi_controller() {
    let mut machine = machine();
    machine.drives = (0..20).map(|n| drive(&format!("/{n}"), None)).collect();
    let devices = json_of(&args(&machine), "-device");
    let count = |driver: &str| devices.iter().filter(|device| device["driver"] == driver).count();
    assert_eq!((count("virtio-blk-pci"), count("virtio-scsi-pci"), count("scsi-hd")), (12, 1, 8));
}

#[test]
fn spare_ports_have_chassis_numbers_of_their_own() {
    let devices = json_of(&args(&machine()), "-device");
    let mut chassis: Vec<i64> = devices.iter().filter_map(|d| d["chassis"].as_i64()).collect();
    chassis.dedup();
    assert_eq!(chassis.len(), SPARE_PORTS);
}

#[test]
fn port_forwards_use_slirp_syntax() {
    let mut machine = machine();
    machine.nics = vec![NicPort {
        mac: [2, 0, 0, 0xab, 0, 1],
        model: NicModel::Virtio,
        bridge: None,
        namespace: None,
        forwards: vec![Forward {
            address: "127.0.0.1".parse().unwrap(),
            host: 8080,
            guest: 80,
            protocol: Protocol::Udp,
        }],
        pci_slot: None,
        device_index: None,
    }];
    let args = args(&machine);
    let netdev = &json_of(&args, "-netdev")[0];
    assert_eq!(netdev["hostfwd"][0]["str"], "udp:127.0.0.1:8080-:80");
    let devices = json_of(&args, "-device");
    assert!(devices.iter().any(|device| device["mac"] == "02:00:00:ab:00:01"));
    machine.nics[0].forwards[0].address = "::1".parse().unwrap();
    let context = LaunchContext {
        accelerator: Accelerator::Kvm,
        user: None,
        workarounds: Workarounds::default(),
        pid_file: Path::new("/p"),
        serial_log: Path::new("/s"),
        qmp: 1,
        serial: 2,
        agent: 3,
        firmware: None,
        tpm: None,
        taps: &BTreeMap::new(),
        backends: Backends::default(),
    };
    let error = arguments(&machine, &context).unwrap_err();
    assert_eq!(error.code, novacron_model::Code::Unsupported);
}

#[test]
fn windows_machine_gets_sata_and_local_time() {
    let mut machine = machine();
    machine.preset = Preset::Windows;
    machine.drives =
        (1..=5).map(|n| Drive { bus: DiskBus::Sata, boot_index: n, ..drive("/d", None) }).collect();
    let medium = Some("/images/win.iso".into());
    machine.cdroms = vec![
        CdromDrive { name: "cd0".to_owned(), medium, boot_index: 6 },
        CdromDrive { name: "cd1".to_owned(), medium: None, boot_index: 7 },
    ];
    let args = args(&machine);
    assert!(args.windows(2).any(|pair| pair == ["-rtc", "base=localtime"]));
    let devices = json_of(&args, "-device");
    let ports: Vec<_> = devices
        .iter()
        .filter(|device| ["ide-hd", "ide-cd"].iter().any(|driver| device["driver"] == *driver))
        .map(|device| device["bus"].as_str().unwrap())
        .collect();
    assert_eq!(ports, ["ide.0", "ide.1", "ide.2", "ide.3", "ide.4", "ide.5", "sata1.0"]);
    let controller = devices.iter().position(|device| device["id"] == "sata1").unwrap();
    let empty = devices.iter().position(|device| device["id"] == "cdrom-cd1").unwrap();
    assert!(controller < empty && devices[empty].get("drive").is_none(), "{devices:?}");
    let blocks = json_of(&args, "-blockdev");
    let medium = blocks.iter().find(|block| block["node-name"] == "medium-cd0").unwrap();
    assert_eq!((&medium["driver"], &medium["read-only"]), (&json!("raw"), &json!(true)));
}

#[test]
fn secure_boot_protects_uefi_variables() {
    let mut machine = machine();
    machine.firmware = Firmware::UefiSecure;
    let files = FirmwareFiles { code: "/code.fd".into(), variables: "/vars.fd".into() };
    let context = LaunchContext {
        accelerator: Accelerator::Tcg,
        user: None,
        workarounds: Workarounds::default(),
        pid_file: Path::new("/p"),
        serial_log: Path::new("/s"),
        qmp: 1,
        serial: 2,
        agent: 3,
        firmware: Some(files),
        tpm: Some(9),
        taps: &BTreeMap::new(),
        backends: Backends::default(),
    };
    let args = arguments(&machine, &context).unwrap();
    let args: Vec<_> = args.into_iter().map(|arg| arg.into_string().unwrap()).collect();
    let kind = "q35,usb=off,pflash0=firmware,pflash1=variables,smm=on".to_owned();
    assert!(args.contains(&kind), "{args:?}");
    assert!(args.contains(&"driver=cfi.pflash01,property=secure,value=on".to_owned()));
    assert!(args.contains(&"socket,id=tpm,fd=9".to_owned()));
    let flash = json_of(&args, "-blockdev");
    assert_eq!((&flash[0]["read-only"], &flash[1]["read-only"]), (&json!(true), &json!(false)));
}

#[test]
fn bridged_nic_gets_tap_and_mtu() {
    let mut machine = machine();
    let nic = |model| NicPort {
        mac: [2, 0, 0, 0, 0, 1],
        model,
        bridge: Some("br0".to_owned()),
        namespace: None,
        forwards: Vec::new(),
        pci_slot: None,
        device_index: None,
    };
    machine.nics = vec![nic(NicModel::Virtio), nic(NicModel::E1000e), nic(NicModel::Virtio)];
    let tap = |mtu| Tap {
        fd: std::fs::File::open("/dev/null").unwrap().into(),
        mtu,
        more_queues: Vec::new(),
        vhost: Vec::new(),
    };
    let taps = BTreeMap::from([(0, tap(9000)), (1, tap(9000)), (2, tap(1500))]);
    let args = args_with(&machine, &taps);
    let netdevs = json_of(&args, "-netdev");
    assert_eq!(
        netdevs[0],
        json!({"type": "tap", "id": "net0", "fd": taps[&0].fd.as_raw_fd().to_string()})
    );
    let devices = json_of(&args, "-device");
    let nics: Vec<_> = devices.iter().filter(|device| device["mac"].is_string()).collect();
    let mtus: Vec<_> = nics.iter().map(|nic| nic["host_mtu"].as_u64()).collect();
    assert_eq!(mtus, [Some(9000), None, None]);
}

#[test]
fn memory_is_bound_to_host_numa_cells() {
    let cell = |from: &[u32], policy| GuestCell {
        cpus: 1,
        memory: Bytes::mib(256),
        from: from.to_vec(),
        policy,
    };
    let mut machine = machine();
    assert!(!args(&machine).contains(&"-numa".to_owned()));
    machine.cells = vec![cell(&[0, 1], NumaPolicy::Interleave)];
    let cmdline = args(&machine);
    let memory = &json_of(&cmdline, "-object")[0];
    assert_eq!((&memory["id"], &memory["policy"]), (&json!("pc.ram"), &json!("interleave")));
    assert_eq!((&memory["host-nodes"], &memory["size"]), (&json!([0, 1]), &json!(256 << 20)));
    assert!(cmdline.contains(&"memory-backend=pc.ram".to_owned()));
    machine.cells = [0, 1].map(|host| cell(&[host], NumaPolicy::Strict)).to_vec();
    let cmdline = args(&machine);
    for node in ["node,nodeid=0,memdev=cell0,cpus=0-0", "node,nodeid=1,memdev=cell1,cpus=1-1"] {
        assert!(cmdline.contains(&node.to_owned()), "{cmdline:?}");
    }
    assert_eq!(json_of(&cmdline, "-object")[1]["policy"], "bind");
}

/// As in <https://github.com/canonical/lxd/issues/11449>, where a rollback changed both.
#[test]
fn a_new_generation_id_keeps_the_smbios_uuid() {
    let uuid = machine().uid.to_string();
    for id in [1, 2].map(Uuid::from_u128) {
        let args = args(&Machine { generation_id: Some(id), ..machine() });
        assert!(args.windows(2).any(|pair| pair == ["-uuid", uuid.as_str()]), "{args:?}");
        assert!(json_of(&args, "-device").contains(&json!({"driver": "vmgenid", "guid": id})));
    }
}

#[test]
fn a_visible_workaround_is_added_only_at_a_cold_start() {
    let mut platform = novacron_model::compute::vm::Platform::new("pc-q35-10.0".to_owned(), true);
    let cold = Machine { platform: Some(platform.clone()), ..machine() };
    assert!(is_disabled(&cold, SATA_TRIM, true));
    assert!(!is_disabled(&cold, SATA_TRIM, false));

    let incoming = Machine { incoming: true, ..cold };
    assert!(!is_disabled(&incoming, SATA_TRIM, true));

    platform.disabled_features.push(SATA_TRIM.to_owned());
    assert!(is_disabled(&Machine { platform: Some(platform), ..incoming }, SATA_TRIM, false));
}

#[test]
fn the_address_bits_of_a_guest_with_a_host_device_fit_its_iommu() {
    let device =
        serde_json::json!({"class": "gpu", "bus": "pci", "address": "0000:01:00.0", "id": ""});
    let small = Machine { devices: vec![serde_json::from_value(device).unwrap()], ..machine() };
    let bits = |machine, iommu_bits| address_bits::choose(machine, Accelerator::Tcg, iommu_bits);
    assert_eq!(bits(&small, None).unwrap(), Some(46));
    assert_eq!(bits(&small, Some(39)).unwrap(), Some(39));

    let large = Machine { memory: Bytes::gib(2048), ..small.clone() };
    assert!(bits(&large, Some(39)).unwrap_err().message.contains("supports 39"));
}
