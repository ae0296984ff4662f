//! Secure Boot with a loader that is signed only under Microsoft's authority of 2023.

use crate::support::daemon::{Daemon, run_on_host};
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
