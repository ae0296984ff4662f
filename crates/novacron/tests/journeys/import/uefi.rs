//! A UEFI guest whose loader only the source's firmware knew.

use std::fs;

use crate::compute::firmware::{BOOT_MESSAGE, program};
use crate::support::daemon::{Daemon, run_on_host};

const MAKE_DISK: &str = "cd \"$0\" && truncate -s 16M disk.raw &&
    printf 'label: gpt\\nstart=2048,size=16384,type=uefi\\n' | sfdisk -q disk.raw &&
    mformat -i disk.raw@@1M -T 16384 :: && mmd -i disk.raw@@1M ::EFI ::EFI/acme-linux &&
    mcopy -i disk.raw@@1M loader ::EFI/acme-linux/grubx64.efi";

#[test]
fn a_loader_outside_the_fallback_path_gets_a_boot_entry() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    fs::write(dir.path().join("loader"), program()).unwrap();
    run_on_host("sh", &["-c", MAKE_DISK, dir.path().to_str().unwrap()]);
    let conf = dir.path().join("100.conf");
    fs::write(&conf, "memory: 256\nbios: ovmf\nsata0: local:disk.raw\n").unwrap();
    daemon.run(&["import", conf.to_str().unwrap(), "old", "--start"]);
    daemon.wait_for_serial("old", BOOT_MESSAGE, 1);
    daemon.run(&["restart", "old", "--force", "--timeout", "0s"]);
    daemon.wait_for_serial("old", BOOT_MESSAGE, 2);

    // The variables for Secure Boot have entries already. The firmware finds the unsigned loader.
    fs::write(
        &conf,
        "memory: 256\nbios: ovmf\nefidisk0: x,pre-enrolled-keys=1\nsata0: local:disk.raw\n",
    )
    .unwrap();
    daemon.run(&["import", conf.to_str().unwrap(), "secure", "--start"]);
    daemon.wait_for_serial("secure", "grubx64.efi: Access Denied", 1);
}
