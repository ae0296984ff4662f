//! A guest whose volume cannot grow, or cannot be reached.

use std::io::Result;

use novacron_lab::site::array::PORTALS;
use novacron_lab::site::{POOL, Site, VM};

use super::{wait_for_paths, with_lun};
use crate::support::daemon::{Daemon, guest};
use crate::support::site::migrate;

const SHOW_VM: [&str; 3] = ["vm", "show", VM];

/// Writes the same random 4 MiB to these blocks of the guest's disk, in the background.
fn start_writing(cli: &Daemon, blocks: std::ops::Range<u32>) {
    let write = "dd if=/tmp/block of=/dev/vda bs=4M seek=$n oflag=direct || touch /tmp/failed";
    let all = format!("for n in $(seq {} {}); do {write}; done", blocks.start, blocks.end - 1);
    cli.sh(VM, &format!("rm -f /tmp/done; ({all}; touch /tmp/done) >/dev/null 2>&1 &"));
}

fn wait_for_pause(site: &Site) -> Result<()> {
    let vm = site.until(&SHOW_VM, "the pause", |vm| vm["status"]["state"] == "paused")?;
    assert!(vm["status"]["reason"].to_string().contains("needs space or a working path"), "{vm:#}");
    Ok(())
}

fn wait_until_written(site: &Site, cli: &Daemon) -> Result<()> {
    site.until(&SHOW_VM, "the guest", |vm| vm["status"]["state"] != "paused")?;
    while cli.sh(VM, "ls /tmp/done 2>/dev/null; sleep 1").is_empty() {}
    assert_eq!(cli.sh(VM, "ls /tmp/failed 2>/dev/null; dmesg | grep 'I/O error'; true"), "");
    Ok(())
}

#[test]
fn a_guest_waits_for_space_and_for_its_paths_without_an_error() {
    with_lun(1, |site| {
        site.run(&["image", "import", guest("micro").to_str().unwrap(), "--name", "micro"])?;
        // They start with 128 and 704 MiB of the pool's 864 MiB.
        site.run(&["volume", "create", "data", "--size", "512MiB", "--pool", POOL])?;
        site.run(&["volume", "create", "filler", "--size", "2816MiB", "--pool", POOL])?;
        let size = ["--cpus", "1", "--memory", "128MiB", "--node", "a"];
        site.run(&[&["launch", "micro", VM, "--volume", "data"][..], &size].concat())?;
        let cli = Daemon::attach(&site.outer_data());
        cli.sh(VM, "head -c 4194304 /dev/urandom > /tmp/block");

        start_writing(&cli, 0..44);
        wait_for_pause(site)?;
        site.run(&["volume", "delete", "filler", "--yes"])?;
        wait_until_written(site, &cli)?;

        site.host("a")?.drop_packets(&format!("ip saddr {{ {} }}", PORTALS.join(", ")))?;
        start_writing(&cli, 44..46);
        wait_for_pause(site)?;
        wait_for_paths(site, "a", [false, false])?;
        site.host("a")?.heal()?;
        wait_until_written(site, &cli)?;

        // These writes continue through a migration, and make the volume grow again.
        start_writing(&cli, 46..60);
        migrate(site, "b")?;
        wait_until_written(site, &cli)?;
        let compare =
            "dd if=/dev/vda bs=4k skip=$((n * 1024)) count=1 iflag=direct | cmp - /tmp/head";
        let all = format!("for n in 0 31 32 39 40 43 44 45 46 52 59; do {compare}; done");
        cli.sh(VM, &format!("set -e; head -c 4096 /tmp/block > /tmp/head; {all}"));
        Ok(())
    });
}
