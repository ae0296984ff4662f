//! Creates a macvtap device: a tap that shares a NIC with the host.
//!
//! The kernel does not remove a macvtap with its last descriptor, and one that is left over takes
//! the frames for its guest. Each therefore gets a network namespace of its own, which only its
//! descriptors keep alive.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use novacron_model::{Error, Reason, Result};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

use crate::namespace::Namespace;
use crate::tap::{self, Tap};

const NAME: &str = "macvtap0";
/// The index also names a node in `/dev`, which must not be that of a macvtap on the host.
const INDEX: u32 = 2_000_000_000;
/// The kernel removes the macvtap of the guest's previous process in the background.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates a macvtap with the guest's address on the NIC below the link `parent`. It blocks.
pub(crate) fn open(parent: &str, mac: [u8; 6], mtu: u32, queues: u32) -> Result<Tap> {
    let failed = |error: io::Error| Error::unavailable(format!("cannot create a macvtap: {error}"));
    let namespace = Namespace::create().map_err(failed)?;
    if Path::new("/proc/sys/net/ipv6").exists() {
        namespace.sysctl(&[("ipv6/conf/default/disable_ipv6", "1")])?;
    }

    let target =
        format!("/proc/{}/fd/{}", std::process::id(), namespace.descriptor().unwrap_or(-1));
    let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
    let create = format!(
        "link add link {parent} name {NAME} index {INDEX} address {mac} mtu {mtu} \
         netns {target} type macvtap mode bridge"
    );
    Namespace::HOST.run("ip", &create.split(' ').collect::<Vec<_>>(), "")?;

    let mut descriptors = namespace.enter(|| open_queues(queues.max(1))).map_err(failed)?;
    bring_up(&namespace)?;
    let fd = descriptors.remove(0);
    Ok(Tap { fd, mtu, more_queues: descriptors, vhost: Vec::new() })
}

/// QEMU does not pass on the guest's multicast groups, and IPv6 needs them.
fn bring_up(namespace: &Namespace) -> Result<()> {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    loop {
        match namespace.run("ip", &["link", "set", NAME, "allmulticast", "on", "up"], "") {
            Err(error) if error.reason == Some(Reason::InUse) && Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL);
            }
            result => return result.map(drop),
        }
    }
}

/// Runs inside the namespace. Only a sysfs that is mounted from there shows the device's number.
fn open_queues(queues: u32) -> io::Result<Vec<OwnedFd>> {
    let path = format!("class/net/{NAME}/macvtap/tap{INDEX}/dev");
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let file = rustix::fs::openat(private_mount("sysfs")?, path, flags, Mode::empty())?;
    let mut number = String::new();
    std::fs::File::from(file).read_to_string(&mut number)?;

    let parse = |(major, minor): (&str, &str)| {
        Some(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?))
    };
    let device = number.trim().split_once(':').and_then(parse).ok_or(io::ErrorKind::InvalidData)?;

    let nodes = private_mount("tmpfs")?;
    rustix::fs::mknodat(&nodes, NAME, FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, device)?;
    let open_queue = |_| {
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(&nodes, NAME, flags, Mode::empty())?;
        tap::configure(&fd, NAME, if queues > 1 { libc::IFF_MULTI_QUEUE } else { 0 })?;
        Ok(fd)
    };
    (0..queues).map(open_queue).collect()
}

/// Mounts a file system that is attached nowhere.
fn private_mount(file_system: &str) -> io::Result<OwnedFd> {
    let context = fsopen(file_system, FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
}
