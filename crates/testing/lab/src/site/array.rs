//! The iSCSI target of a site: `tgtd`, with one LUN behind two portals on the site's LAN.

use std::fs::File;
use std::io::Result;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::Netns;

pub const PORTALS: [&str; 2] = ["10.89.0.10", "10.89.0.11"];
pub const TARGET: &str = "iqn.2026-01.com.example:vms";
pub const CHAP_USER: &str = "novacron";
/// It has the characters that a shell or a configuration file could misread.
pub const CHAP_PASSWORD: &str = "open $esame#42=\"";

/// A running target, which is killed when this value is dropped.
#[derive(Debug)]
pub(super) struct Array(Child);

impl Array {
    /// The LUN is a sparse file in `dir`, and has the number 1.
    pub fn start(lan: &Netns, dir: &Path, gib: u64) -> Result<Self> {
        let lun = dir.join("lun");
        File::create(&lun)?.set_len(gib << 30)?;
        let socket = dir.join("tgtd");
        let mut server = Command::new("ip");
        server.args(["netns", "exec", lan.name(), "tgtd", "--foreground"]);
        server.env("TGT_IPC_SOCKET", &socket).stdin(Stdio::null()).stdout(Stdio::null());
        let array = Self(server.stderr(File::create(dir.join("tgtd.log"))?).spawn()?);
        let [first, second] = PORTALS;
        let (socket, lun) = (socket.display(), lun.display());
        lan.run(&format!(
            "ip address add {first}/24 dev lan
             ip address add {second}/24 dev lan
             export TGT_IPC_SOCKET='{socket}'
             timeout 60 sh -c 'until tgtadm --mode system --op show; do sleep 0.1; done'
             admin='tgtadm --lld iscsi --mode'
             $admin target --op new --tid 1 --targetname {TARGET}
             $admin logicalunit --op new --tid 1 --lun 1 --backing-store '{lun}'
             $admin logicalunit --op update --tid 1 --lun 1 --params thin_provisioning=1
             $admin account --op new --user {CHAP_USER} --password '{CHAP_PASSWORD}'
             $admin account --op bind --tid 1 --user {CHAP_USER}
             $admin target --op bind --tid 1 --initiator-address ALL"
        ))?;
        Ok(array)
    }
}

impl Drop for Array {
    fn drop(&mut self) {
        // A destructor cannot report the failure.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
