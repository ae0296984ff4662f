//! The package's commands for updates, reboots and the power-off, with real apt and systemd.

use novacron_lab::TestHost;

use super::package::{NEW, OLD, build_packages, install_command, start_host};
use super::test_host::{exec_in_guest, launch_under_kvm};

/// Makes the new package the only one that apt knows.
fn serve_new_package(host: &mut TestHost) {
    let script = format!(
        "package=novacron_{NEW}_amd64.deb
         install -D -m 644 -t /srv/apt $package
         cd /srv/apt
         dpkg-deb --field $package > Packages
         echo Filename: ./$package >> Packages
         echo Size: $(stat -c %s $package) >> Packages
         echo SHA256: $(sha256sum $package | cut -c -64) >> Packages
         rm -f /etc/apt/sources.list.d/*
         echo 'deb [trusted=yes] file:/srv/apt ./' > /etc/apt/sources.list"
    );
    host.run(&script).unwrap();
}

fn count_clean_shutdowns(host: &mut TestHost) -> usize {
    host.run("novacron logs web").unwrap().matches("reboot: Power down").count()
}

#[test]
fn a_host_updates_its_own_daemon_reboots_and_powers_off() {
    let mut host = start_host();
    for version in [OLD, NEW] {
        build_packages(&host.shared_dir(), version);
    }
    host.run(&install_command(OLD)).unwrap();
    serve_new_package(&mut host);
    launch_under_kvm(&mut host);

    let task = host.run("novacron cluster update --reboot --stop --no-wait").unwrap();
    host.wait_until_off().unwrap();
    host.power_on().unwrap();
    host.run(&format!("systemctl start novacron; novacron task wait {}", task.trim())).unwrap();
    assert_eq!(host.run("dpkg-query --show --showformat '${Version}' novacron").unwrap(), NEW);
    assert_eq!(exec_in_guest(&mut host, "hostname"), "web\n");
    assert_eq!(count_clean_shutdowns(&mut host), 1);

    // Without a quorum, the guests' unit cannot stop them. The restart makes systemd remove the
    // cgroup in which it runs the daemon's `ExecStopPost`.
    host.run(
        "mkdir -p /run/systemd/system/novacron-guests.service.d
         printf '[Service]\\nExecStop=\\n' > /run/systemd/system/novacron-guests.service.d/none.conf
         systemctl daemon-reload
         systemctl restart novacron",
    )
    .unwrap();
    host.power_off().unwrap();
    host.power_on().unwrap();
    host.run("systemctl start novacron").unwrap();
    assert_eq!(count_clean_shutdowns(&mut host), 2);

    let shown = host.run("novacron cluster shutdown --yes --guest-timeout 1s").unwrap();
    assert_eq!(shown, "1 of 1 hosts are powering off\n");
    host.wait_until_off().unwrap();
}
