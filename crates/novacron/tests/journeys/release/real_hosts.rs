//! What needs a real kernel, on the nested test host: the KVM CPU model, huge pages, vhost-net,
//! systemd's cgroup delegation, and failover on NFS.

use std::fs;
use std::path::Path;
use std::time::Instant;

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use super::package::{NEW, build_packages, install_command};
use super::test_host::{exec_in_guest, qemu_pid};
use crate::support::daemon::guest;
use crate::support::debs;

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

/// Boots host `number` with the address 10.9.0.`number`, on a link through the Unix socket `link`.
/// Host 1 listens on the socket.
fn linked_host(number: u8, link: &Path) -> TestHost {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.modules.extend(["virtio_net", "nfsd", "nfsv4"].map(String::from));
    let (server, link) = (if number == 1 { "on" } else { "off" }, link.display());
    config.qemu_args.extend([
        "-netdev".into(),
        format!("stream,id=link,server={server},addr.type=unix,addr.path={link}"),
        "-device".into(),
        format!("virtio-net-pci,netdev=link,romfile=,mac=52:54:00:00:00:0{number}"),
    ]);
    let mut host = TestHost::start(config).unwrap();
    host.run(&format!(
        "hostname host{number}
        ip address add 10.9.0.{number}/24 dev eth0
        ip link set eth0 up
        ln -sf '{}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron /mnt/vms
        mount -t tmpfs tmpfs /var/lib/novacron",
        env!("CARGO_BIN_EXE_novacron")
    ))
    .unwrap();
    host
}

/// Exports a directory with the default lease of 90 s.
fn serve_nfs(host: &mut TestHost) {
    let packages = ["nfs-kernel-server", "nfs-common", "libtirpc3", "libwrap0", "libnsl2"];
    let root = debs::unpacked("nfs", &packages);
    host.run(&format!(
        "PATH={root}/usr/sbin:$PATH
        export LD_LIBRARY_PATH={root}/lib/x86_64-linux-gnu:{root}/usr/lib/x86_64-linux-gnu
        mkdir -p /srv/nfs /var/lib/nfs/v4recovery
        touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
        mount -t tmpfs tmpfs /srv/nfs
        mount -t nfsd nfsd /proc/fs/nfsd
        echo 10 > /proc/fs/nfsd/nfsv4gracetime
        exportfs -o rw,fsid=0,no_root_squash,no_subtree_check 10.9.0.0/24:/srv/nfs
        rpc.mountd --no-nfs-version 3
        rpc.nfsd --no-nfs-version 3",
        root = root.display()
    ))
    .unwrap();
}

fn start_node(host: &mut TestHost, number: u8, join: &str) {
    host.run(&format!(
        "mount -t nfs4 -o vers=4.2,addr=10.9.0.1,clientaddr=10.9.0.{number} 10.9.0.1:/ /mnt/vms
        novacron server --cluster-listen 10.9.0.{number}:7601 {join} &> server.log &
        until novacron project list; do kill -0 $! || {{ cat server.log; exit 1; }}; sleep 1; done"
    ))
    .unwrap();
}

#[test]
fn a_vm_fails_over_on_nfs_when_the_locks_of_a_dead_host_expire() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("link");
    let mut survivor = linked_host(1, &link);
    serve_nfs(&mut survivor);
    start_node(&mut survivor, 1, "");
    let token = survivor.run("novacron cluster token create --role worker").unwrap();
    let mut victim = linked_host(2, &link);
    start_node(&mut victim, 2, &format!("--join {}", token.trim()));
    survivor
        .run(
            "novacron node set host2 --zone first
            novacron pool create nfs --path /mnt/vms --shared
            until [ $(novacron -o json pool show nfs | grep -c '\"nfs4\"') = 2 ]; do sleep 2; done
            novacron volume create disk --size 1MiB --pool nfs
            novacron vm create web --volume disk --memory 32MiB --cpus 1 --ha restart \\
                --restart never --zone first --prefer
            novacron start web",
        )
        .unwrap();
    victim.run("pgrep -f 'guest=[w]eb'").unwrap();

    victim.cut_power();
    let cut = Instant::now();
    let events = survivor
        .run(
            "runs_here() {
                novacron -o json show web |
                    jq -e '.status | .placement.node == \"host1\" and .state == \"running\"'
            }
            until runs_here > /dev/null; do [ $SECONDS -lt 400 ]; sleep 2; done
            novacron -o json events",
        )
        .unwrap();
    println!("the VM ran again {:.0?} after the power cut", cut.elapsed());
    assert!(events.contains("in use by another process"), "no lock was awaited:\n{events}");
}
