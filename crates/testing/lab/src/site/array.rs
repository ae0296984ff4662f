//! The iSCSI target of a site: `tgtd`, with two IPv4 and two IPv6 portals on the site's LAN.

use std::fs::File;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::Netns;

pub const PORTALS: [&str; 2] = ["10.89.0.10", "10.89.0.11"];
pub const IPV6_PORTALS: [&str; 2] = ["fd00:89::10", "fd00:89::11"];
pub const TARGET: &str = "iqn.2026-01.com.example:vms";
pub const CHAP_USER: &str = "novacron";
/// It has the characters that a shell or a configuration file could misread.
pub const CHAP_PASSWORD: &str = "open $esame#42=\"";

const SOCKET: &str = "tgtd";

/// A running target, which is killed when this value is dropped.
#[derive(Debug)]
pub(super) struct Array {
    server: Child,
    dir: PathBuf,
}

impl Array {
    /// Starts the target with LUN 1.
    pub fn start(lan: &Netns, dir: &Path, gib: u64) -> Result<Self> {
        let mut server = Command::new("ip");
        server.args(["netns", "exec", lan.name(), "tgtd", "--foreground"]);
        server.env("TGT_IPC_SOCKET", dir.join(SOCKET)).stdin(Stdio::null()).stdout(Stdio::null());
        let server = server.stderr(File::create(dir.join("tgtd.log"))?).spawn()?;
        let array = Self { server, dir: dir.to_owned() };
        let ipv4 = PORTALS.join(" ");
        let ipv6 = IPV6_PORTALS.join(" ");
        let script = format!(
            "for portal in {ipv4}; do ip address add $portal/24 dev lan; done
             for portal in {ipv6}; do ip address add $portal/64 dev lan nodad; done
             timeout 60 sh -c 'until tgtadm --mode system --op show; do sleep 0.1; done'
             $admin target --op new --tid 1 --targetname {TARGET}
             $admin account --op new --user {CHAP_USER} --password '{CHAP_PASSWORD}'
             $admin account --op bind --tid 1 --user {CHAP_USER}
             $admin target --op bind --tid 1 --initiator-address ALL"
        );
        array.configure(lan, &script)?;
        array.add_lun(lan, 1, gib).map(|()| array)
    }

    /// A LUN is a sparse file.
    pub fn add_lun(&self, lan: &Netns, number: u16, gib: u64) -> Result<()> {
        let lun = self.dir.join(format!("lun{number}"));
        File::create(&lun)?.set_len(gib << 30)?;
        let script = format!(
            "$admin logicalunit --op new --tid 1 --lun {number} --backing-store '{}'
             $admin logicalunit --op update --tid 1 --lun {number} --params thin_provisioning=1",
            lun.display()
        );
        self.configure(lan, &script)
    }

    fn configure(&self, lan: &Netns, script: &str) -> Result<()> {
        let script = format!(
            "export TGT_IPC_SOCKET='{}'; admin='tgtadm --lld iscsi --mode'\n{script}",
            self.dir.join(SOCKET).display()
        );
        lan.run(&script).map(drop)
    }
}

impl Drop for Array {
    fn drop(&mut self) {
        // A destructor cannot report the failure.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
