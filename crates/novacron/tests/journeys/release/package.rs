//! The Debian package and the tarball, on the nested test host with systemd and KVM.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use super::test_host::{exec_in_guest, launch_under_kvm, qemu_pid};
use crate::support::daemon::{checkout, guest};

pub const OLD: &str = "1.0.0-rc.1";
pub const NEW: &str = "1.0.0";

/// Builds the packages of one version into `dist`.
pub fn build_packages(dist: &Path, version: &str) {
    let binary = std::env::var_os("NOVACRON_RELEASE_BIN");
    let mut package = Command::new(checkout().join("packaging/package"));
    package.env("BINARY", binary.unwrap_or_else(|| env!("CARGO_BIN_EXE_novacron").into()));
    // xz is slow to unpack on an emulated CPU.
    package.env("DPKG_DEB_COMPRESSOR_TYPE", "zstd").env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
    let built = package.env("DIST", dist).env("PACKAGE_VERSION", version).output().unwrap();
    assert!(built.status.success(), "{built:?}");
}

pub fn start_host() -> TestHost {
    let config = TestHostConfig::new(guest("hostkernel"), RootFs::Disk(guest("hostdisk")));
    TestHost::start(config).unwrap()
}

/// dpkg refuses the package if a dependency is missing, and with `--refuse-downgrade` it skips one
/// whose version does not sort after the installed one.
pub fn install_command(version: &str) -> String {
    format!("dpkg --refuse-downgrade --install novacron_{version}_amd64.deb 2>&1")
}

/// A property of a systemd unit.
fn property(host: &mut TestHost, unit: &str, name: &str) -> String {
    host.run(&format!("systemctl show --value -p {name} {unit}")).unwrap().trim().to_owned()
}

fn assert_services_run(host: &mut TestHost) {
    for unit in ["novacron", "novacron-guests"] {
        assert_eq!(property(host, unit, "ActiveState"), "active", "{unit}");
        assert_eq!(property(host, unit, "UnitFileState"), "enabled", "{unit}");
    }
}

/// Runs an upgrade, which must restart the daemon from `/usr/bin` and leave the guest alone.
fn assert_guest_survives(host: &mut TestHost, upgrade: &str) {
    let (qemu, daemon) = (qemu_pid(host), property(host, "novacron", "MainPID"));
    let guests_unit = property(host, "novacron-guests", "InvocationID");
    let boot_id = exec_in_guest(host, "cat /proc/sys/kernel/random/boot_id");
    host.run(upgrade).unwrap();
    assert_services_run(host);
    assert_eq!(property(host, "novacron-guests", "InvocationID"), guests_unit, "it was restarted");
    let restarted = property(host, "novacron", "MainPID");
    assert_ne!(restarted, daemon, "the daemon was not restarted");
    let binary = host.run(&format!("readlink /proc/{restarted}/exe")).unwrap();
    assert_eq!(binary, "/usr/bin/novacron\n");
    assert_eq!(exec_in_guest(host, "cat /proc/sys/kernel/random/boot_id"), boot_id);
    assert_eq!(qemu_pid(host), qemu);
}

#[test]
fn the_package_runs_a_guest_under_kvm_and_is_upgraded_removed_and_purged() {
    let mut host = start_host();
    for version in [OLD, NEW] {
        build_packages(&host.shared_dir(), version);
    }
    let started = Instant::now();
    host.run(&install_command(OLD)).unwrap();
    assert_services_run(&mut host);
    host.run(
        "[ \"$(stat -c '%G %a' /var/lib/novacron)\" = 'novacron 710' ]
        [ -z \"$(dpkg --verify novacron)\" ]
        cd /usr/share
        ls man/man1/novacron.1.gz man/man1/novacron-launch.1.gz doc/novacron/copyright
        ls bash-completion/completions/novacron zsh/vendor-completions/_novacron
        ls fish/vendor_completions.d/novacron.fish",
    )
    .unwrap();
    launch_under_kvm(&mut host);
    println!("installed, and a guest ran a command under KVM, in {:.0?}", started.elapsed());

    host.run("novacron volume create data --size 16MiB").unwrap();
    host.run("echo '# edited' >> /etc/novacron/novacron.toml").unwrap();
    assert_guest_survives(&mut host, &install_command(NEW));
    host.run("grep -x '# edited' /etc/novacron/novacron.toml").unwrap();

    let qemu = qemu_pid(&mut host);
    let removed = host.run("dpkg --remove novacron 2>&1").unwrap();
    assert!(!removed.contains("still running"), "{removed}");
    host.run(&format!("test ! -e /proc/{qemu}; test ! -e /usr/bin/novacron")).unwrap();
    host.run("test -e /etc/novacron/novacron.toml").unwrap();
    assert_eq!(property(&mut host, "novacron", "ActiveState"), "inactive");

    let purged = host.run("dpkg --purge novacron 2>&1").unwrap();
    assert!(purged.contains("Kept /var/lib/novacron"), "{purged}");
    let left = host.run("find /etc /usr /var/lib/systemd -xdev -name '*novacron*'").unwrap();
    let left: Vec<&str> = left.lines().filter(|path| !belongs_to_the_image(path)).collect();
    assert!(left.is_empty(), "{left:?}");

    host.run(&install_command(NEW)).unwrap();
    assert_services_run(&mut host);
    host.run("novacron volume show data; ls /var/lib/novacron/pools/default/volumes/*").unwrap();
    assert_eq!(exec_in_guest(&mut host, "hostname"), "web\n");

    host.run("systemctl stop novacron-guests novacron").unwrap();
    host.run(&install_command(NEW)).unwrap();
    assert_eq!(property(&mut host, "novacron", "ActiveState"), "inactive", "an upgrade started it");
}

/// The Debian guest has two settings files that are named after the project.
fn belongs_to_the_image(path: &str) -> bool {
    path.starts_with("/etc/cloud/") || path.starts_with("/etc/initramfs-tools/")
}

#[test]
fn the_package_replaces_a_tarball_installation_and_stops_guests_with_the_host() {
    let mut host = start_host();
    build_packages(&host.shared_dir(), NEW);
    // A data directory in another place, which the package must learn from the settings.
    let tarball = format!("novacron-{NEW}-linux-x86_64");
    let install_tarball = format!("STATEDIR=/srv/vms /root/{tarball}/setup/install-system 2>&1");
    host.run(&format!("sha256sum --check SHA256SUMS; tar -C /root -xf {tarball}.tar.gz")).unwrap();
    host.run(&format!("{install_tarball}; ln -s /srv/vms /var/lib/novacron")).unwrap();
    assert_services_run(&mut host);
    launch_under_kvm(&mut host);

    let refused = host.output(&install_command(NEW)).unwrap();
    let message = String::from_utf8(refused.stdout).unwrap();
    assert!(!refused.status.success() && message.contains("already installed"), "{message}");
    let advice: Vec<&str> = message.lines().filter(|line| line.starts_with("  ")).collect();
    fs::write(host.shared_dir().join("advice"), advice.join("\n")).unwrap();
    let switch = format!("bash -e advice; DPKG_FORCE=confold {}", install_command(NEW));
    assert_guest_survives(&mut host, &switch);
    let refused = host.run(&install_tarball).unwrap_err().to_string();
    assert!(refused.contains("installed as a Debian package"), "{refused}");

    // Without the link, only the configured path leads to the daemon's socket.
    host.run("rm /var/lib/novacron").unwrap();
    host.power_off().unwrap();
    host.power_on().unwrap();
    assert_services_run(&mut host);
    host.run("ln -s /srv/vms /var/lib/novacron").unwrap();
    let serial = host.run("novacron logs web").unwrap();
    assert!(serial.contains("reboot: Power down"), "the guest was not shut down:\n{serial}");
    assert_eq!(exec_in_guest(&mut host, "hostname"), "web\n");

    let purged = host.run("dpkg --purge novacron 2>&1").unwrap();
    assert!(purged.contains("Kept /srv/vms"), "{purged}");
    host.run("test -d /srv/vms/store; test ! -e /etc/systemd/system/novacron-guests.service.d")
        .unwrap();
}
