//! Secure Boot with a loader that is signed only under Microsoft's authority of 2023.

use crate::support::daemon::{Daemon, eventually, run_on_host};
use crate::support::debs;

/// A shim that has started looks for this file.
const STARTED: &str = "grubx64";

/// Creates the VM `web`, whose disk has Debian's shim without its signature of 2011.
fn create_vm(daemon: &Daemon) {
    let packages = debs::unpacked("shim", &["shim-signed", "sbsigntool"]);
    let script = r#"cd "$0"; PATH=$1/usr/bin:$PATH
        cp "$1/usr/lib/shim/shimx64.efi.signed" loader
        if sbverify --list loader | grep -q 'UEFI CA 2011'; then sbattach --signum 1 --remove loader; fi
        test "$(sbverify --list loader | grep -o 'UEFI CA 20..' | sort -u)" = 'UEFI CA 2023'
        truncate -s 16M esp.raw
        mformat -i esp.raw -T 32768 -h 2 -s 32 ::
        mmd -i esp.raw ::EFI ::EFI/BOOT
        mcopy -i esp.raw loader ::EFI/BOOT/BOOTX64.EFI"#;
    let directory = daemon.data().to_str().unwrap();
    run_on_host("sh", &["-ec", script, directory, packages.to_str().unwrap()]);

    daemon.run(&["image", "import", &format!("{directory}/esp.raw"), "--name", "esp"]);
    let size = ["--cpus", "1", "--memory", "256MiB", "--disk", "16MiB"];
    daemon.run(
        &[&["create", "web", "--image", "esp", "--firmware", "uefi-secure"], &size[..]].concat(),
    );
}

#[test]
fn a_new_vm_starts_a_loader_of_2023() {
    let daemon = Daemon::start();
    create_vm(&daemon);
    daemon.run(&["start", "web"]);
    daemon.wait_for_serial("web", STARTED, 1);
}

#[test]
fn an_older_vm_gets_the_certificates_only_on_request() {
    let daemon = Daemon::start();
    create_vm(&daemon);
    let state = daemon.data().join("vms").join(daemon.vm("web")["meta"]["uid"].as_str().unwrap());
    std::fs::create_dir_all(&state).unwrap();
    std::fs::copy("/usr/share/OVMF/OVMF_VARS_4M.ms.fd", state.join("variables-secure.fd")).unwrap();
    let shows = |name| daemon.run(&["show", "web"]).contains(name);

    daemon.run(&["start", "web"]);
    daemon.wait_for_serial("web", "Access Denied", 1);
    eventually("the old certificates", || shows("db: Microsoft Corporation UEFI CA 2011"));
    assert!(!shows("CA 2023"));
    daemon.run(&["snapshot", "create", "web", "before"]);

    assert!(daemon.fails_with(2, &["vm", "enroll-certificates", "web"]).contains("BitLocker"));
    daemon.run(&["vm", "enroll-certificates", "web", "--yes"]);
    daemon.run(&["restart", "web", "--timeout", "0s", "--force", "--yes"]);
    daemon.wait_for_serial("web", STARTED, 1);
    eventually("the new certificates", || shows("KEK: Microsoft Corporation KEK 2K CA 2023"));

    daemon.run(&["stop", "web", "--timeout", "0s", "--force", "--yes"]);
    daemon.run(&["snapshot", "restore", "web", "before", "--yes"]);
    daemon.run(&["start", "web"]);
    daemon.wait_for_serial("web", "Access Denied", 2);
}
