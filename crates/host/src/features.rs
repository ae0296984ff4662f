//! Probes optional kernel features that make guests faster. A `why_no_*` function returns why its
//! feature is unavailable, as a sentence for users.

use std::fs::{self, File};
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use novacron_model::units::Bytes;

/// The size of the huge pages that guests use.
pub const HUGE_PAGE: Bytes = Bytes::mib(2);
/// Earlier kernels fail requests on several file systems and count rings as locked memory.
const IO_URING_SINCE: [u32; 2] = [5, 13];

/// The size of the kernel's pool of [`HUGE_PAGE`]s.
pub fn huge_pages() -> Bytes {
    let count = fs::read_to_string("/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages");
    Bytes(count.unwrap_or_default().trim().parse::<u64>().unwrap_or(0) * HUGE_PAGE.0)
}

pub fn why_no_io_uring() -> Option<&'static str> {
    let uname = rustix::system::uname();
    let release = uname.release().to_string_lossy();
    if release.split(['.', '-']).flat_map(str::parse::<u32>).lt(IO_URING_SINCE) {
        return Some("the node's kernel is older than 5.13");
    }

    let mut parameters = [0_u32; 30];
    // SAFETY: the kernel reads and writes one `io_uring_params`, which is 120 bytes.
    let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, 1_u32, parameters.as_mut_ptr()) };
    let Some(ring) = RawFd::try_from(ring).ok().filter(|fd| *fd >= 0) else {
        return Some("the node's kernel or its seccomp policy denies io_uring");
    };

    // SAFETY: the call returned a new descriptor, which nothing else owns.
    drop(unsafe { OwnedFd::from_raw_fd(ring) });
    None
}

pub fn why_no_vhost_net() -> Option<&'static str> {
    let opened = File::options().read(true).write(true).open("/dev/vhost-net");
    opened.is_err().then_some("/dev/vhost-net cannot be opened; load the module vhost_net")
}

pub fn why_no_ksm() -> Option<&'static str> {
    match fs::read_to_string("/sys/kernel/mm/ksm/run") {
        Ok(run) if run.trim() == "1" => None,
        Ok(_) => Some("KSM is off on the node; write 1 to /sys/kernel/mm/ksm/run"),
        Err(_) => Some("the node's kernel has no KSM"),
    }
}
