//! A Linux guest on host `a` that fills the volume `data`.

use std::io::Result;
use std::ops::Range;

use novacron_lab::site::{Site, VM};

use crate::support::daemon::{Daemon, guest};

pub const SHOW_VM: [&str; 3] = ["vm", "show", VM];

const POLLS_MAX: u32 = 200;

pub struct Guest(Daemon);

impl Guest {
    pub fn launch(site: &Site) -> Result<Self> {
        site.run(&["image", "import", guest("micro").to_str().unwrap(), "--name", "micro"])?;
        let flags = ["--cpus", "1", "--memory", "128MiB", "--node", "a"];
        site.run(&[&["launch", "micro", VM, "--volume", "data"][..], &flags].concat())?;
        let guest = Self(Daemon::attach(&site.outer_data()));
        guest.sh("head -c 4194304 /dev/urandom > /tmp/block; head -c 4096 /tmp/block > /tmp/head");
        Ok(guest)
    }

    fn sh(&self, line: &str) -> String {
        self.0.sh(VM, line)
    }

    /// Writes the same random 4 MiB to these blocks of the disk, in the background.
    pub fn start_writing(&self, blocks: Range<u32>) {
        let write = "dd if=/tmp/block of=/dev/vda bs=4M seek=$n oflag=direct || touch /tmp/failed";
        let all = format!("for n in $(seq {} {}); do {write}; done", blocks.start, blocks.end - 1);
        self.sh(&format!("rm -f /tmp/done; ({all}; touch /tmp/done) >/dev/null 2>&1 &"));
    }

    /// The guest must have seen no error.
    pub fn wait_until_written(&self, site: &Site) -> Result<()> {
        site.until(&SHOW_VM, "the guest", |vm| vm["status"]["state"] != "paused")?;
        let is_done = |_| !self.sh("ls /tmp/done 2>/dev/null; sleep 1").is_empty();
        assert!((0..POLLS_MAX).any(is_done), "the guest has not finished its writes");
        assert_eq!(self.sh("ls /tmp/failed 2>/dev/null; dmesg | grep 'I/O error'; true"), "");
        Ok(())
    }

    /// Compares the start of each block.
    pub fn assert_written(&self, blocks: &[u32]) {
        let read = "dd if=/dev/vda bs=4k skip=$((n * 1024)) count=1 iflag=direct";
        let numbers = blocks.iter().map(u32::to_string).collect::<Vec<_>>().join(" ");
        self.sh(&format!("set -e; for n in {numbers}; do {read} | cmp - /tmp/head; done"));
    }
}
