//! Direct I/O on a Linux block device, with the commands to write zeros and to trim.

use std::ffi::{c_int, c_ulong, c_void};
use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::ptr::null_mut;

use crate::region::SECTOR_BYTES;

const O_DIRECT: c_int = 0o40000;
const BLKDISCARD: c_ulong = 0x1277;
const BLKZEROOUT: c_ulong = 0x127f;
const SG_IO: c_ulong = 0x2285;
const SG_DXFER_TO_DEV: c_int = -2;
const PAGE_BYTES: usize = 4096;

/// ATA PASS-THROUGH (16) with a DATA SET MANAGEMENT command: TRIM, with one sector of ranges by DMA.
const ATA_TRIM: [u8; 16] = [0x85, 0x0d, 0x06, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0, 0x40, 0x06, 0];

unsafe extern "C" {
    fn ioctl(fd: c_int, request: c_ulong, ...) -> c_int;
}

/// `sg_io_hdr` of `<scsi/sg.h>`.
#[repr(C)]
struct ScsiRequest {
    interface_id: c_int,
    direction: c_int,
    command_bytes: u8,
    sense_bytes_max: u8,
    iovec_count: u16,
    data_bytes: u32,
    data: *const u8,
    command: *const u8,
    sense: *mut u8,
    timeout_ms: u32,
    flags: u32,
    pack_id: c_int,
    user_pointer: *mut c_void,
    /// The status bytes of the device, the host adapter and the driver.
    status: [u8; 8],
    residual: c_int,
    duration_ms: u32,
    info: u32,
}

/// Zeroed memory with the alignment that direct I/O needs. It is never freed.
pub fn buffer(bytes: usize) -> &'static mut [u8] {
    let memory = vec![0; bytes + PAGE_BYTES].leak();
    let padding = memory.as_ptr().align_offset(PAGE_BYTES);
    &mut memory[padding..][..bytes]
}

pub struct Disk {
    file: File,
    is_sata: bool,
    pub offers_trim: bool,
}

impl Disk {
    pub fn open(device: &str) -> Result<Self> {
        let file = File::options().read(true).write(true).custom_flags(O_DIRECT).open(device)?;

        let sysfs = fs::canonicalize(device.replace("/dev/", "/sys/block/"))?;
        let is_sata = sysfs.to_string_lossy().contains("/ata");
        let offers_trim = fs::read_to_string(sysfs.join("queue/discard_max_bytes"))?.trim() != "0";
        Ok(Self { file, is_sata, offers_trim })
    }

    pub fn read(&self, buffer: &mut [u8], offset: usize) -> Result<()> {
        self.file.read_exact_at(buffer, offset as u64)
    }

    pub fn write(&self, buffer: &[u8], offset: usize) -> Result<()> {
        self.file.write_all_at(buffer, offset as u64)
    }

    pub fn flush(&self) -> Result<()> {
        self.file.sync_data()
    }

    pub fn zero_out(&self, offset: usize, bytes: usize) -> Result<()> {
        self.range_ioctl(BLKZEROOUT, offset, bytes)
    }

    /// Does nothing if the disk offers no trim.
    pub fn trim(&self, offset: usize, bytes: usize) -> Result<()> {
        match (self.offers_trim, self.is_sata) {
            (false, _) => Ok(()),
            (true, false) => self.range_ioctl(BLKDISCARD, offset, bytes),
            (true, true) => self.trim_with_many_ranges(offset, bytes),
        }
    }

    fn range_ioctl(&self, request: c_ulong, offset: usize, bytes: usize) -> Result<()> {
        let range = [offset as u64, bytes as u64];
        // SAFETY: both requests only read two 64-bit numbers from the pointer.
        check(unsafe { ioctl(self.file.as_raw_fd(), request, range.as_ptr()) })
    }

    /// Sends one TRIM that has the range 64 times. QEMU makes a request for each range, and a drain
    /// can fall between two of them. Linux itself would send that many only for 2 GiB.
    fn trim_with_many_ranges(&self, offset: usize, bytes: usize) -> Result<()> {
        let range = ((bytes / SECTOR_BYTES) << 48) | (offset / SECTOR_BYTES);
        let ranges = range.to_le_bytes().repeat(64);
        let mut request = ScsiRequest {
            interface_id: b'S'.into(),
            direction: SG_DXFER_TO_DEV,
            command_bytes: 16,
            sense_bytes_max: 0,
            iovec_count: 0,
            data_bytes: 512,
            data: ranges.as_ptr(),
            command: ATA_TRIM.as_ptr(),
            sense: null_mut(),
            timeout_ms: 60_000,
            flags: 0,
            pack_id: 0,
            user_pointer: null_mut(),
            status: [0; 8],
            residual: 0,
            duration_ms: 0,
            info: 0,
        };

        // SAFETY: the request has the kernel's layout, and its buffers have the stated sizes and
        // outlive the call.
        check(unsafe { ioctl(self.file.as_raw_fd(), SG_IO, &raw mut request) })?;
        if request.status != [0; 8] {
            return Err(Error::other(format!("TRIM failed with status {:?}", request.status)));
        }
        Ok(())
    }
}

fn check(result: c_int) -> Result<()> {
    if result < 0 { Err(Error::last_os_error()) } else { Ok(()) }
}
