//! What needs a real kernel, on the nested test host: the KVM CPU model, huge pages, vhost-net
//! and systemd's cgroup delegation.

use std::fs;

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use super::package::{NEW, build_packages, install_command};
use super::test_host::{exec_in_guest, qemu_pid};
use crate::support::daemon::guest;

#[test]
fn a_tuned_guest_runs_under_kvm_inside_the_cgroup_of_the_service() {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Disk(guest("hostdisk")));
    config.modules.push("vhost_net".into());
    config.kernel_args.push("hugepages=160".into());
    config.qemu_args.extend(["-cpu".into(), "max,family=23,model=49".into()]);
    let mut host = TestHost::start(config).unwrap();
    build_packages(&host.shared_dir(), NEW);
    fs::copy(guest("micro"), host.shared_dir().join("micro.tar")).unwrap();
    host.run(&install_command(NEW)).unwrap();
    // The test host has less free disk space than `doctor` requires.
    let doctor = host.run("novacron doctor || true").unwrap();
    assert!(doctor.contains("a guest booted with") && doctor.contains("on kvm"), "{doctor}");
    host.run(
        "ip link add br0 up type bridge
        novacron network create lan --bridge br0
        novacron image import micro.tar --name micro
        novacron launch micro web --cpus 2 --memory 256MiB --disk 16MiB --network lan \\
            --profile throughput",
    )
    .unwrap();
    let shown = host.run("novacron show web").unwrap();
    assert!(shown.contains("huge pages") && !shown.contains("Not in effect"), "{shown}");
    let cpu = exec_in_guest(&mut host, "cat /proc/cpuinfo; dmesg | grep kvm-guest");
    assert!(cpu.contains("cpu family\t: 23") && cpu.contains("PV spinlocks enabled"), "{cpu}");

    let pid = qemu_pid(&mut host);
    host.run(&format!(
        "set -x
        grep -x 'HugePages_Free: *32' /proc/meminfo
        [ $(ls -l /proc/{pid}/fd | grep -c /dev/vhost-net) = 2 ]
        [ $(ls -l /proc/{pid}/fd | grep -c /dev/net/tun) = 2 ]"
    ))
    .unwrap();
    let check_cgroup = format!(
        "set -x
        group=$(sed -n 's/^0:://p' /proc/{pid}/cgroup)
        [ ${{group%/*}} = /system.slice/novacron.service ]
        until grep -x 200 /sys/fs/cgroup$group/cpu.weight; do [ $SECONDS -lt 60 ]; sleep 1; done"
    );
    let crash = "systemctl kill --kill-who=main --signal=KILL novacron
        until [ $(systemctl show --value -p NRestarts novacron) = 1 ]; do sleep 1; done
        systemctl start novacron";
    for restart in ["true", "systemctl restart novacron", crash] {
        host.run(restart).unwrap();
        host.run(&check_cgroup).unwrap();
        assert_eq!(qemu_pid(&mut host), pid, "after `{restart}`");
    }
}
