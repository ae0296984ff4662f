//! Several pools at once: on one iSCSI target, over IPv6, and with NVMe/TCP. The discovery of LUNs.

use novacron_lab::site::array::{CHAP_PASSWORD, CHAP_USER, IPV6_PORTALS, PORTALS, TARGET};
use novacron_lab::site::{Layout, POOL, Storage, VOLUME, items};

use super::{usage_on, wait_for_paths, with_lun};
use crate::support::site::{assert_keeps_writes, launch_writer, migrate, run_on_site};

const SUBSYSTEM: &str = "nqn.2026-01.com.example:vms";
/// Host `a` serves its spare disk on both its addresses.
const NVME_PORTALS: &str = "10.89.0.1,fd00:89::1";
const NVME_TARGET: &str = "
    modprobe -a configfs nvmet_tcp
    mount -t configfs none /sys/kernel/config
    cd /sys/kernel/config/nvmet
    mkdir -p subsystems/$1/namespaces/1 ports/{4,6}
    echo 1 > subsystems/$1/attr_allow_any_host
    printf /dev/vdb > subsystems/$1/namespaces/1/device_path
    echo 1 > subsystems/$1/namespaces/1/enable
    echo 10.89.0.1 > ports/4/addr_traddr
    echo fd00:89::1 > ports/6/addr_traddr
    for n in 4 6; do
        echo tcp > ports/$n/addr_trtype
        echo ipv$n > ports/$n/addr_adrfam
        echo 4420 > ports/$n/addr_trsvcid
        ln -s $PWD/subsystems/$1 ports/$n/subsystems/
    done
";

#[test]
fn a_guest_runs_on_ipv6_and_nvme_pools_which_return_after_a_reboot() {
    with_lun(1, |site| {
        site.add_lun(2, 1)?;
        site.create_iscsi_pool("six", IPV6_PORTALS, 2)?;
        site.host("a")?.run(&format!("set -- {SUBSYSTEM}{NVME_TARGET}"))?;
        site.run(&["pool", "create", "fast", "--nvme-tcp", NVME_PORTALS, "--target", SUBSYSTEM])?;
        site.wait_for_pool("six")?;
        site.wait_for_pool("fast")?;
        site.host("b")?.cut_power();
        site.power_on("b")?;
        site.wait_until_ready()?;
        site.host("b")?.run("until [ $(lvm vgs --foreign | wc -l) = 4 ]; do sleep 2; done")?;
        for pool in [POOL, "six", "fast"] {
            site.until(&["pool", "show", pool], &format!("the paths of {pool}"), |pool| {
                let paths =
                    ["a", "b"].iter().flat_map(|host| items(&usage_on(pool, host)["paths"]));
                paths.filter(|path| path["error"].is_null()).count() == 4
            })?;
        }

        let (_, mut writes) = launch_writer(site, &["--node", "b"])?;
        for pool in ["six", "fast"] {
            site.run(&["volume", "move", VOLUME, "--pool", pool])?;
            writes.wait_for_more()?;
        }

        // Host `a` also serves the NVMe target, on an emulated CPU. It may then receive memory too slowly
        // for a running guest's migration to be admitted.
        site.run(&["pause", "web"])?;
        migrate(site, "a")?;
        site.run(&["resume", "web"])?;
        assert_keeps_writes(site, site.follow_writes()?)
    });
}

/// A worker would pass the request on to `w`, which has no initiator.
#[test]
fn discovery_lists_a_new_lun_and_keeps_the_sessions_of_a_pool() {
    run_on_site(Layout::TwoVoters, Storage::San { gib: 1 }, |site| {
        wait_for_paths(site, "a", [true, true])?;
        site.add_lun(2, 1)?;
        let host = site.host("a")?;
        let sessions = host.run("ls /sys/class/iscsi_session")?;

        let [first, second] = PORTALS;
        let listing = host.run(&format!(
            "echo '{CHAP_PASSWORD}' |
             novacron pool discover --iscsi {first},{second} --chap-user {CHAP_USER}"
        ))?;
        let options = format!("--iscsi {first}:3260,{second}:3260 --target {TARGET} --lun 2");
        assert!(listing.contains(&options), "{listing}");
        assert!(!listing.contains("--lun 0"), "the controller is not a disk: {listing}");
        assert_eq!(host.run("ls /sys/class/iscsi_session")?, sessions);

        let failed = site.run(&["pool", "discover", "--iscsi", first]).unwrap_err();
        assert!(failed.to_string().contains("`iscsiadm` failed"), "{failed}");
        Ok(())
    });
}
