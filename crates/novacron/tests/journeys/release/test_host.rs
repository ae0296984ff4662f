//! Guests under KVM, on the nested test host.

use std::fs;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use crate::support::daemon::{guest, pid_of};

/// Imports the micro guest, launches it as VM `web`, and checks that it runs commands under KVM.
/// Returns the process ID of its QEMU.
pub fn launch_under_kvm(host: &mut TestHost) -> u32 {
    fs::copy(guest("micro"), host.shared_dir().join("micro.tar")).unwrap();
    host.run("novacron image import micro.tar --name micro").unwrap();
    host.run("novacron launch micro web --cpus 1 --memory 256MiB").unwrap();
    assert_eq!(exec_in_guest(host, "hostname"), "web\n");
    let pid = qemu_pid(host);
    let descriptors = host.run(&format!("ls -l /proc/{pid}/fd")).unwrap();
    assert!(descriptors.contains("anon_inode:kvm-vcpu"), "QEMU has no KVM vCPU:\n{descriptors}");
    let detected = exec_in_guest(host, "dmesg | grep Hypervisor");
    assert!(detected.contains("Hypervisor detected: KVM"), "{detected}");
    pid
}

/// Runs a shell command in VM `web` as soon as its guest agent responds.
pub fn exec_in_guest(host: &mut TestHost, command: &str) -> String {
    host.run(
        "until novacron exec web -- true 2> exec.log; do
            [ $SECONDS -lt 480 ] || { cat exec.log; novacron logs web; exit 1; }
            sleep 3
        done",
    )
    .unwrap();
    host.run(&format!("novacron exec web -- sh -c '{command}'")).unwrap()
}

/// The process ID of the QEMU that runs VM `web`.
pub fn qemu_pid(host: &mut TestHost) -> u32 {
    let vm = host.run("novacron -o json vm show web").unwrap();
    pid_of(&serde_json::from_str(&vm).unwrap())
}

#[test]
fn a_guest_boots_under_kvm_and_runs_a_command() {
    let config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    let started = Instant::now();
    let mut host = TestHost::start(config).unwrap();
    println!("the test host is up after {:.0?}", started.elapsed());
    host.run(&format!(
        "ln -sf '{}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        novacron server &> server.log &
        until novacron project list; do kill -0 $! || {{ cat server.log; exit 1; }}; sleep 1; done",
        env!("CARGO_BIN_EXE_novacron")
    ))
    .unwrap();
    launch_under_kvm(&mut host);
    println!("a guest ran a command under KVM after {:.0?} (goal: 180s)", started.elapsed());
}

#[test]
fn the_test_host_has_the_requested_hardware_and_leaves_the_outer_root_unchanged() {
    let outer = tempfile::tempdir().unwrap();
    let file = outer.path().join("file");
    fs::write(&file, "outer").unwrap();
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.modules.push("dm-flakey".into());
    config.kernel_args.push("intel_iommu=on".into());
    config.qemu_args.extend(["-device".into(), "intel-iommu".into()]);
    let mut host = TestHost::start(config).unwrap();
    host.run("test -d /sys/module/dm_flakey; test -e /sys/class/iommu/dmar0").unwrap();
    // The kernel loads the VLAN module on demand.
    host.run("ip link add br0 type bridge; ip link add link br0 name v7 type vlan id 7").unwrap();

    let change = format!("cp {0} copy; echo inner > {0}", file.display());
    host.run(&change).unwrap();
    assert_eq!(fs::read_to_string(host.shared_dir().join("copy")).unwrap(), "outer");
    assert_eq!(fs::read_to_string(&file).unwrap(), "outer");

    let failed = host.output("echo out; echo err >&2; exit 7").unwrap();
    assert_eq!(failed.status.code(), Some(7));
    assert_eq!((&failed.stdout[..], &failed.stderr[..]), (&b"out\n"[..], &b"err\n"[..]));
    assert!(host.run("false; true").is_err(), "a script stops at its first failure");

    host.cut_power();
    assert_eq!(host.run("true").unwrap_err().kind(), ErrorKind::NotConnected);
    host.power_on().unwrap();
    assert_eq!(host.run(&format!("cat {}", file.display())).unwrap(), "outer");
    host.power_off().unwrap();
}

#[test]
fn a_test_host_that_does_not_boot_reports_why() {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.qemu_args.extend(["-device".into(), "no-such-device".into()]);
    let error = TestHost::start(config.clone()).unwrap_err();
    assert!(error.to_string().contains("no-such-device"), "{error}");

    config.qemu_args.clear();
    config.timeout = Duration::from_millis(100);
    assert_eq!(TestHost::start(config).unwrap_err().kind(), ErrorKind::TimedOut);
}
