//! PCI and USB passthrough, with emulated devices behind the nested test host's IOMMU.

use std::fs;

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use super::test_host::{exec_in_guest, qemu_pid};
use crate::support::daemon::guest;

const DISK: &str = "0000:01:00.0";
const START_DAEMON: &str = "novacron server &>> server.log &
    echo $! > server.pid
    until novacron project list; do kill -0 $! || { cat server.log; exit 1; }; sleep 1; done";

/// A host with a spare virtio disk behind its IOMMU, and a USB stick.
fn host_with_devices() -> TestHost {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.modules.extend(["virtio_blk", "xhci_pci", "usb_storage"].map(String::from));
    config.kernel_args.extend(["intel_iommu=on".into(), "iommu=pt".into()]);
    let hardware = "-device intel-iommu,caching-mode=on,intremap=on
        -device pcie-root-port,id=slot1,chassis=1
        -blockdev null-co,node-name=spare,size=8388608,read-zeroes=on
        -device virtio-blk-pci,bus=slot1,drive=spare,serial=spare,iommu_platform=on
        -device qemu-xhci
        -blockdev null-co,node-name=stick,size=1048576,read-zeroes=on
        -device usb-storage,drive=stick";
    config.qemu_args.extend(hardware.split_whitespace().map(String::from));
    let mut host = TestHost::start(config).unwrap();
    fs::copy(guest("micro"), host.shared_dir().join("micro.tar")).unwrap();
    host.run(&format!(
        "ln -sf '{}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        {START_DAEMON}
        novacron image import micro.tar --name micro
        novacron device-class create disk --match {DISK}
        novacron device-class create stick --match usb:46f4:0001",
        env!("CARGO_BIN_EXE_novacron")
    ))
    .unwrap();
    host
}

/// Waits until a device in `/sys/bus` is bound to a driver.
fn wait_for_driver(host: &mut TestHost, device: &str, driver: &str) {
    host.run(&format!(
        "until [[ $(readlink /sys/bus/{device}/driver) = */{driver} ]]; do
            [ $SECONDS -lt 90 ] || {{ novacron show web; tail server.log; exit 1; }}
            sleep 1
        done"
    ))
    .unwrap();
}

fn read_spare_disk(host: &mut TestHost) {
    let script =
        "for try in $(seq 60); do grep -qx spare /sys/block/vd*/serial && break; sleep 1; done
        disk=$(basename $(dirname $(grep -lx spare /sys/block/vd*/serial)))
        dd if=/dev/$disk bs=1M | wc -c";
    assert_eq!(exec_in_guest(host, script).trim(), "8388608");
}

#[test]
fn a_guest_uses_host_devices_which_return_to_their_drivers() {
    let mut host = host_with_devices();
    let disk = &format!("pci/devices/{DISK}");
    let stick = host.run("cd /sys/bus/usb/drivers/usb-storage; ls -d *:*").unwrap();
    let stick = &format!("usb/devices/{}", stick.trim());
    host.run("novacron launch micro web --cpus 1 --memory 256MiB --device disk:1").unwrap();
    wait_for_driver(&mut host, disk, "vfio-pci");
    read_spare_disk(&mut host);
    let refused = host.run("novacron migrate web 2>&1 || true").unwrap();
    assert!(refused.contains("has host devices"), "{refused}");

    host.run("novacron set web --no-devices").unwrap();
    wait_for_driver(&mut host, disk, "virtio-pci");
    host.run("novacron set web --device disk --device stick").unwrap();
    // The micro guest has no USB driver, so it leaves the stick unconfigured.
    host.run(&format!("test ! -e /sys/bus/{stick}/driver")).unwrap();
    read_spare_disk(&mut host);

    // The guest exits while no daemon runs.
    host.run("novacron set web --restart never").unwrap();
    let pid = qemu_pid(&mut host);
    host.run(&format!("kill -9 $(cat server.pid) {pid}; sleep 3; {START_DAEMON}")).unwrap();
    wait_for_driver(&mut host, disk, "virtio-pci");
    wait_for_driver(&mut host, stick, "usb-storage");

    let start_while_open = "disk=$(basename $(dirname $(grep -lx spare /sys/block/vd*/serial)))
        python3 -c \"
import os, subprocess
os.open('/dev/$disk', os.O_RDONLY | os.O_EXCL)
subprocess.run(['novacron', 'start', 'web'])\" 2>&1";
    let refused = host.run(start_while_open).unwrap();
    assert!(refused.contains("the host uses its disk"), "{refused}");
    wait_for_driver(&mut host, disk, "virtio-pci");
}
