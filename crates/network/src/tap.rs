//! Creates a tap: a host network link whose other end is a file descriptor.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{Mode, OFlags};

const DEVICE: &str = "/dev/net/tun";
const VHOST_DEVICE: &str = "/dev/vhost-net";

/// A tap attached to a bridge. The link is removed once its descriptor has been closed everywhere.
#[derive(Debug)]
pub struct Tap {
    pub fd: OwnedFd,
    /// The bridge's MTU in bytes.
    pub mtu: u32,
    /// The queues after the first.
    pub more_queues: Vec<OwnedFd>,
    /// One vhost-net device per queue, or none.
    pub vhost: Vec<OwnedFd>,
}

impl Tap {
    pub fn queues(&self) -> impl Iterator<Item = &OwnedFd> {
        [&self.fd].into_iter().chain(&self.more_queues)
    }

    /// Opens a vhost-net device for each queue.
    pub fn open_vhost(&mut self) -> io::Result<()> {
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let opened = self.queues().map(|_| rustix::fs::open(VHOST_DEVICE, flags, Mode::empty()));
        self.vhost = opened.collect::<Result<_, _>>()?;
        Ok(())
    }

    pub fn into_descriptors(self) -> impl Iterator<Item = OwnedFd> {
        [self.fd].into_iter().chain(self.more_queues).chain(self.vhost)
    }
}

/// Opens the device from which taps are made.
pub(super) fn open() -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(DEVICE, flags, Mode::empty())?)
}

/// Creates a tap with this name, initially down. Fails if a link with the name exists.
/// Returns its first queue and the others.
pub(super) fn make(name: &str, queues: u32) -> io::Result<(OwnedFd, Vec<OwnedFd>)> {
    let multiqueue = if queues > 1 { libc::IFF_MULTI_QUEUE } else { 0 };
    let first = open_queue(name, multiqueue | libc::IFF_TUN_EXCL)?;
    Ok((first, (1..queues).map(|_| open_queue(name, multiqueue)).collect::<io::Result<_>>()?))
}

fn open_queue(name: &str, more_flags: libc::c_int) -> io::Result<OwnedFd> {
    let fd = open()?;
    configure(&fd, name, more_flags)?;
    Ok(fd)
}

/// Sets the flags of a tap's or a macvtap's queue.
pub(super) fn configure(fd: &OwnedFd, name: &str, more_flags: libc::c_int) -> io::Result<()> {
    let mut request = libc::ifreq {
        ifr_name: [0; libc::IFNAMSIZ],
        // Frames carry the virtio header instead of the tun driver's: QEMU needs it to offload
        // checksums and segmentation to the host.
        ifr_ifru: libc::__c_anonymous_ifr_ifru {
            ifru_flags: flags(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | more_flags),
        },
    };

    if name.len() >= libc::IFNAMSIZ {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    for (slot, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *slot = byte.cast_signed();
    }

    // SAFETY: TUNSETIFF reads and writes one `ifreq`, which is fully initialized, has a
    // NUL-terminated name and outlives the call; the descriptor is open.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The kernel's field has 16 bits, of which the topmost is one of the flags.
fn flags(all: libc::c_int) -> libc::c_short {
    let [low, high, ..] = all.to_le_bytes();
    libc::c_short::from_le_bytes([low, high])
}
