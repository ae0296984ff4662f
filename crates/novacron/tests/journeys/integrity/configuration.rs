//! The properties of a disk and its host that decide which of QEMU's code handles its requests.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    Directory,
    SharedDirectory,
    Ceph,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bus {
    VirtioBlk,
    VirtioScsi,
    Sata,
}

/// The volume's format, and for qcow2 its cluster size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Raw,
    Clusters64K,
    Clusters256K,
    Clusters2M,
    /// Clusters of 128 KiB with subclusters, which release 0.4.0 gave a volume of 32 to 64 GiB.
    Subclusters,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encryption {
    Plaintext,
    Luks,
}

/// What the VM's profile asks for. The driver may withhold an I/O thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thread {
    MainLoop,
    IoThread,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qemu {
    /// Debian 12's 7.2.
    Bookworm,
    /// 10.0.2.
    Backports,
    /// Debian 13's, from 10.0.13 on.
    Trixie,
    /// The one in `PATH`, for a test that must not download another.
    Installed,
}

#[derive(Debug, Clone, Copy)]
pub struct Configuration {
    pub pool: Pool,
    pub bus: Bus,
    pub layout: Layout,
    pub encryption: Encryption,
    pub thread: Thread,
    pub qemu: Qemu,
}

impl Layout {
    /// A raw volume has no clusters, and is written like one with the smallest.
    pub fn cluster_bytes(self) -> u32 {
        match self {
            Self::Raw | Self::Clusters64K => 64 << 10,
            Self::Subclusters => 128 << 10,
            Self::Clusters256K => 256 << 10,
            Self::Clusters2M => 2 << 20,
        }
    }
}

impl Qemu {
    /// The argument of `setup/unpack-qemu`.
    pub fn suite(self) -> Option<&'static str> {
        match self {
            Self::Bookworm => Some("bookworm"),
            Self::Backports => Some("bookworm-backports"),
            Self::Trixie => Some("trixie"),
            Self::Installed => None,
        }
    }
}

impl Configuration {
    /// Whether such a disk can exist. Ceph volumes are raw, and only qcow2 is encrypted. Neither a
    /// SATA disk nor a guest of QEMU 7.2 ever has an I/O thread.
    pub fn is_valid(self) -> bool {
        let is_raw = self.layout == Layout::Raw;
        let can_have_thread = self.bus != Bus::Sata && self.qemu != Qemu::Bookworm;

        (is_raw || self.pool != Pool::Ceph)
            && (!is_raw || self.encryption == Encryption::Plaintext)
            && (can_have_thread || self.thread == Thread::MainLoop)
    }

    pub fn has_snapshots(self) -> bool {
        self.layout != Layout::Raw || self.pool == Pool::Ceph
    }
}
