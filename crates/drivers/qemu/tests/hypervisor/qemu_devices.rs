//! Device hot-plug, as seen from inside a real guest.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use novacron_driver::contract::{self, Fixture};
use novacron_driver::{Agent, CdromDrive, Drive, Forward, Handle, Hotplug, Machine};
use novacron_model::Code;
use novacron_model::compute::vm::Protocol;
use novacron_model::storage::volume::IoLimits;
use novacron_model::units::Bytes;

use super::qemu::Qemu;
use super::qemu_guests::{free_port, micro, read_banner, run_in, wait_for_agent, wait_for_boot};

/// A running micro guest whose guest agent responds.
struct RunningGuest {
    qemu: Qemu,
    machine: Machine,
    driver: Box<dyn novacron_driver::Hypervisor>,
    handle: Handle,
}

impl RunningGuest {
    async fn start(change: impl FnOnce(&Qemu, &mut Machine)) -> Self {
        let (qemu, mut machine) = micro();
        change(&qemu, &mut machine);
        let driver = qemu.driver().await;
        let handle = contract::start(&*driver, &machine).await;
        wait_for_boot(&*driver, &handle, machine.uid, "micro guest is up", 1).await;
        wait_for_agent(&*driver, &handle).await;
        Self { qemu, machine, driver, handle }
    }

    fn hotplug(&self) -> &dyn Hotplug {
        self.driver.hotplug().unwrap()
    }

    fn agent(&self) -> &dyn Agent {
        self.driver.guest_agent().unwrap()
    }

    async fn shell(&self, script: &str) -> String {
        let done = run_in(self.agent(), &self.handle, &["/bin/sh", "-c", script]).await;
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }

    /// The guest's disks, by their serial numbers.
    async fn disks(&self) -> String {
        self.shell("for d in /sys/block/vd*; do cat $d/serial; echo; done | sort | xargs").await
    }

    async fn wait_for_disks(&self, disks: &str) {
        contract::eventually(disks, async || {
            let seen = self.disks().await;
            (seen == disks).then_some(())
        })
        .await;
    }

    async fn cleanup(self) {
        contract::cleanup(&*self.driver, &self.handle).await;
    }
}

fn drive(qemu: &Qemu, serial: &str) -> Drive {
    Drive { serial: serial.to_owned(), boot_index: 9, ..qemu.machine().drives.remove(0) }
}

#[tokio::test]
async fn running_guest_attaches_and_detaches_disks() {
    let with_two = |qemu: &Qemu, machine: &mut Machine| {
        let second = Drive { boot_index: 2, ..drive(qemu, "second") };
        machine.drives = vec![Drive { boot_index: 1, ..drive(qemu, "first") }, second];
    };
    let guest = RunningGuest::start(with_two).await;
    let data = drive(&guest.qemu, "data");
    guest.hotplug().attach(&guest.handle, &data).await.unwrap();
    guest.wait_for_disks("data first second").await;
    let wrote = guest.shell("echo kept | dd of=/dev/$(basename $(dirname $(grep -l data /sys/block/vd*/serial))) conv=fsync && echo yes").await;
    assert_eq!(wrote, "yes");
    // Disks that were present at boot can be detached too, except the first.
    for disk in [&data.source, &guest.machine.drives[1].source] {
        guest.hotplug().detach(&guest.handle, disk).await.unwrap();
        guest.hotplug().detach(&guest.handle, disk).await.unwrap();
    }
    guest.wait_for_disks("first").await;
    assert!(
        starts_with(data.source.require_path().unwrap(), b"kept").await,
        "the write reached the file"
    );
    let fixed = guest.hotplug().detach(&guest.handle, &guest.machine.drives[0].source).await;
    assert_eq!(fixed.unwrap_err().code, Code::Unsupported);
    // The hot-plug slot is free again.
    for serial in ["a", "b", "c", "d"] {
        guest.hotplug().attach(&guest.handle, &drive(&guest.qemu, serial)).await.unwrap();
    }
    guest.wait_for_disks("a b c d first").await;
    let fifth = guest.hotplug().attach(&guest.handle, &drive(&guest.qemu, "e")).await;
    let refused = fifth.unwrap_err();
    assert!(refused.code == Code::Conflict && refused.message.contains("slots"), "{refused}");
    guest.cleanup().await;
}

async fn starts_with(disk: &Path, prefix: &[u8]) -> bool {
    let read = tokio::process::Command::new("qemu-img")
        .args(["dd", "-f", "qcow2", "-O", "raw", "bs=512", "count=1"])
        .arg(format!("if={}", disk.display()))
        .arg(format!("of={}.head", disk.display()))
        .status();
    assert!(read.await.unwrap().success());
    std::fs::read(format!("{}.head", disk.display())).unwrap().starts_with(prefix)
}

#[tokio::test]
async fn detach_times_out_if_guest_ignores_unplug() {
    let qemu = Qemu::new();
    let driver = qemu.driver().await;
    // The boot sector guest ignores ACPI unplug requests.
    let handle = contract::start(&*driver, &qemu.machine()).await;
    let data = drive(&qemu, "data");
    let hotplug = driver.hotplug().unwrap();
    hotplug.attach(&handle, &data).await.unwrap();
    for _ in 0..2 {
        let kept = hotplug.detach(&handle, &data.source).await.unwrap_err();
        assert_eq!(kept.code, Code::Timeout, "{kept}");
    }
    let grown = driver.online_resize().unwrap().grow(&handle, &data.source, Bytes(0)).await;
    assert!(grown.unwrap().is_some(), "the disk is still attached");
    contract::cleanup(&*driver, &handle).await;
}

#[tokio::test]
async fn io_limit_throttles_disk() {
    let with_limit = |qemu: &Qemu, machine: &mut Machine| {
        let limits = IoLimits { iops: Some(20), bandwidth: None };
        machine.drives = vec![Drive { boot_index: 1, limits, ..drive(qemu, "first") }];
    };
    let guest = RunningGuest::start(with_limit).await;
    let write = "dd if=/dev/zero of=/dev/vda bs=4k count=80 oflag=direct 2>/dev/null && echo yes";
    let began = Instant::now();
    assert_eq!(guest.shell(write).await, "yes");
    assert!(began.elapsed() > Duration::from_secs(2), "{:?} for 80 writes", began.elapsed());
    let disk = &guest.machine.drives[0].source;
    guest.hotplug().limit(&guest.handle, disk, IoLimits::default()).await.unwrap();
    let many = "dd if=/dev/zero of=/dev/vda bs=4k count=1000 oflag=direct && echo yes";
    let began = Instant::now();
    assert_eq!(guest.shell(many).await, "yes");
    assert!(began.elapsed() < Duration::from_secs(40), "20 a second would take 50 s");
    guest.cleanup().await;
}

#[tokio::test]
async fn port_forward_change_is_atomic() {
    let forward = |host| Forward {
        address: "127.0.0.1".parse().unwrap(),
        host,
        guest: 22,
        protocol: Protocol::Tcp,
    };
    let (first, second) = (free_port(), free_port());
    let with_first = |_: &Qemu, machine: &mut Machine| {
        machine.nics[0].forwards = vec![forward(first)];
    };
    let guest = RunningGuest::start(with_first).await;
    contract::eventually("ssh", async || read_banner(first).await).await;
    let (old, new) = ([forward(first)], [forward(second)]);
    guest.hotplug().change_forwards(&guest.handle, 0, &old, &new).await.unwrap();
    contract::eventually("ssh behind the other port", async || read_banner(second).await).await;
    TcpListener::bind(("127.0.0.1", first)).expect("the first port is free again");
    // A conflict with another program's port leaves the existing forwards unchanged.
    let other_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = [forward(first), forward(other_listener.local_addr().unwrap().port())];
    let listener = listening(second);
    let refused = guest.hotplug().change_forwards(&guest.handle, 0, &new, &taken).await;
    assert_eq!(refused.unwrap_err().code, Code::Conflict);
    assert!(listener.is_some() && listener == listening(second), "the listener was reopened");
    contract::eventually("ssh as before", async || read_banner(second).await).await;
    TcpListener::bind(("127.0.0.1", first)).expect("the first port is still free");
    guest.cleanup().await;
}

/// The inode of the socket that listens on a loopback port. It changes if the socket is reopened.
fn listening(port: u16) -> Option<String> {
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let local = format!("0100007F:{port:04X}");
    let mut lines = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let line = lines.find(|line| line[1] == local && line[3] == "0A")?;
    Some(line[9].to_owned())
}

/// Whether the guest's process has a file open.
fn has_open(handle: &Handle, path: &Path) -> bool {
    let open = std::fs::read_dir(format!("/proc/{}/fd", handle.pid)).unwrap();
    let mut links = open.filter_map(|entry| std::fs::read_link(entry.unwrap().path()).ok());
    links.any(|link| link == path)
}

#[tokio::test]
async fn unreadable_medium_leaves_old_medium_inserted() {
    let qemu = Qemu::new();
    let driver = qemu.driver().await;
    let medium = drive(&qemu, "medium").source.require_path().unwrap().to_owned();
    let cdrom_with = |medium: &Path| CdromDrive {
        name: "cd0".to_owned(),
        medium: Some(medium.to_owned()),
        boot_index: 2,
    };
    let machine = Machine { cdroms: vec![cdrom_with(&medium)], ..qemu.machine() };
    let handle = contract::start(&*driver, &machine).await;
    let hotplug = driver.hotplug().unwrap();
    let absent = medium.with_extension("absent");
    for _ in 0..2 {
        assert!(hotplug.change_medium(&handle, &cdrom_with(&absent)).await.is_err());
        assert!(has_open(&handle, &medium), "the old medium is still open");
    }
    let other = drive(&qemu, "other").source.require_path().unwrap().to_owned();
    hotplug.change_medium(&handle, &cdrom_with(&other)).await.unwrap();
    assert!(has_open(&handle, &other) && !has_open(&handle, &medium));
    contract::cleanup(&*driver, &handle).await;
}
