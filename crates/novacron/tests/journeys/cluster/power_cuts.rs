//! Power loss during commits. Each node is a guest with its own kernel and disk, so killing its
//! QEMU discards all unsynced writes.

use std::path::Path;
use std::time::Duration;

use crate::support::daemon::{
    Daemon, TIMEOUT, eventually, eventually_within, free_port, novacron, pid_of, run_on_host,
    signal, state_of,
};

const NODES: [&str; 3] = ["a", "b", "c"];
const ROUNDS: usize = 3;
/// On the emulated CPUs, one command of the unoptimized binary can take 30 seconds.
const EMULATED_TIMEOUT: Duration = TIMEOUT.saturating_mul(5);
/// The mount point of the node's disk in the guest.
const MOUNT_POINT: &str = "/srv/node";
/// Runs the binary with its bundled libraries, which the guest lacks.
const NOVA: &str = "#!/bin/sh
cd /srv/node
export HOME=/srv/node NOVACRON_DATA_DIR=/srv/node/data
exec lib/ld-linux-x86-64.so.2 --library-path lib bin/novacron \"$@\"
";
const MOUNT: &str = "modprobe ext4; mkdir -p /srv/node; \
    for disk in /dev/vd?; do mount -t ext4 $disk /srv/node 2>/dev/null && exit 0; done; exit 1";

/// Copies the binary, its libraries and the launcher script into `folder`.
fn pack(folder: &Path) {
    for part in ["bin", "lib"] {
        std::fs::create_dir_all(folder.join(part)).unwrap();
    }
    let program = novacron().get_program().to_str().unwrap().to_owned();
    run_on_host("strip", &["-o", folder.join("bin/novacron").to_str().unwrap(), &program]);
    // "	libc.so.6 => /lib/…/libc.so.6 (0x…)", and the loader without an arrow
    for line in run_on_host("ldd", &[&program]).lines() {
        let path = line.split_whitespace().find(|word| word.starts_with('/'));
        let Some(path) = path else { continue };
        let name = Path::new(path).file_name().unwrap();
        std::fs::copy(path, folder.join("lib").join(name)).unwrap();
    }
    let script = folder.join("nova");
    std::fs::write(&script, NOVA).unwrap();
    run_on_host("chmod", &["+x", script.to_str().unwrap()]);
}

/// Creates and starts the VM for a node, forwarding host port `port` to its cluster port 7601.
fn create_node_vm(daemon: &Daemon, folder: &Path, name: &str, port: u16) {
    let disk = format!("disk-{name}");
    daemon.run(&["volume", "create", &disk, "--size", "1GiB", "--format", "raw"]);
    let uid = daemon.json(&["volume", "show", &disk])["meta"]["uid"].as_str().unwrap().to_owned();
    let file = daemon.data().join(format!("pools/default/volumes/{uid}.raw"));
    // Checksums would need modules that the guest does not have.
    let options = ["-q", "-F", "-O", "^metadata_csum", "-d", folder.to_str().unwrap()];
    run_on_host("mkfs.ext4", &[&options[..], &[file.to_str().unwrap()]].concat());
    let (forward, size) = (format!("{port}:7601"), ["--cpus", "1", "--memory", "512MiB"]);
    let create = ["vm", "create", name, "--image", "micro", "--volume", &disk, "--port", &forward];
    daemon.run(&[&create[..], &size].concat());
    daemon.run(&["start", name]);
}

/// Starts the node's daemon in its freshly booted guest.
fn start(daemon: &Daemon, name: &str, port: u16, extra_args: &str) {
    daemon.sh(name, MOUNT);
    let address = format!("--cluster-listen 0.0.0.0:7601 --advertise 10.0.2.2:{port}");
    let server = format!("{MOUNT_POINT}/nova server --name {name} {address} {extra_args}");
    daemon.sh(name, &format!("{server} </dev/null >>{MOUNT_POINT}/log 2>&1 &"));
}

fn nova(daemon: &Daemon, name: &str, args: &str) -> String {
    let line =
        format!("{MOUNT_POINT}/nova {args} || {{ tail -n 20 {MOUNT_POINT}/log >&2; exit 1; }}");
    daemon.run(&["exec", name, "--timeout", "60s", "--", "sh", "-c", &line])
}

/// Waits until the node serves requests, which it does once it has caught up with a leader.
fn wait_for_api(daemon: &Daemon, name: &str) {
    daemon.wait_in_guest_within(
        EMULATED_TIMEOUT,
        name,
        &format!("{MOUNT_POINT}/nova project list"),
    );
}

/// The projects whose creation was acknowledged to a node, read from its serial log.
fn acknowledged(daemon: &Daemon, name: &str) -> Vec<String> {
    let log = daemon.run(&["logs", name]);
    let done = log.split("done ").skip(1).filter_map(|rest| rest.split_once(':'));
    done.map(|(project, _)| project.to_owned()).collect()
}

#[test]
fn acknowledged_writes_survive_a_power_cut() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    daemon.import_micro();
    pack(dir.path());
    let ports = NODES.map(|_| free_port());
    for (name, port) in NODES.into_iter().zip(ports) {
        create_node_vm(&daemon, dir.path(), name, port);
    }
    // Avoid nested guests: the first node uses a simulated host and the others are witnesses.
    start(&daemon, "a", ports[0], "--sim 1");
    wait_for_api(&daemon, "a");
    for (name, port) in NODES.into_iter().zip(ports).skip(1) {
        let token = nova(&daemon, "a", "cluster token create --role witness");
        start(&daemon, name, port, &format!("--join {}", token.trim()));
        wait_for_api(&daemon, name);
    }
    eventually("three voters", || nova(&daemon, "a", "cluster status").contains("of 3 voters"));

    for round in 0..ROUNDS {
        let before = NODES.map(|name| acknowledged(&daemon, name).len());
        for name in NODES {
            let project = format!("r{round}-{name}-$n");
            let create =
                format!("{MOUNT_POINT}/nova project create {project} && echo \"done {project}:\"");
            let line = format!("n=0; while :; do n=$((n+1)); {create} >/dev/ttyS0; done");
            daemon.sh(name, &format!("({line}) </dev/null >/dev/null 2>&1 &"));
        }
        eventually_within(EMULATED_TIMEOUT, "writes on every node", || {
            let now = NODES.map(|name| acknowledged(&daemon, name).len());
            now.iter().zip(before).all(|(now, before)| *now > before + 3)
        });
        let pids = NODES.map(|name| pid_of(&daemon.vm(name)));
        for pid in pids {
            signal(pid, rustix::process::Signal::KILL);
        }
        for (index, name) in NODES.into_iter().enumerate() {
            daemon.vm_until(name, "started again", |vm| {
                state_of(vm) == "running" && pid_of(vm) != pids[index]
            });
            start(&daemon, name, ports[index], if index == 0 { "--sim 1" } else { "" });
        }
        for name in NODES {
            wait_for_api(&daemon, name);
            nova(&daemon, name, &format!("project create fresh-{round}-{name}"));
            let projects = nova(&daemon, name, "project list");
            let all = NODES.map(|name| acknowledged(&daemon, name)).concat();
            let projects: Vec<&str> = projects.split_whitespace().collect();
            let lost: Vec<_> = all.iter().filter(|it| !projects.contains(&it.as_str())).collect();
            assert!(
                lost.is_empty(),
                "round {round}, on {name}: {lost:?} of {} are lost",
                all.len()
            );
            println!("round {round}: {name} has all {} that were acknowledged", all.len());
        }
    }
}
