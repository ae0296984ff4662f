//! Virtual hardware: CD-ROM, UEFI, TPM, and changes that need a restart.

use std::path::PathBuf;
use std::process::Command;

use crate::support::daemon::{Daemon, eventually, pid_of, state_of};

/// Position-independent BIOS code that prints the text that follows it to the first serial port:
/// `call next; next: pop si; push cs; pop ds; add si, text - next; mov dx, 0x3f8`, `out dx, al` for
/// each byte up to NUL, then `hlt` forever.
const BOOT_CODE: [u8; 23] = [
    0xe8, 0, 0, 0x5e, 0x0e, 0x1f, 0x83, 0xc6, 20, 0xba, 0xf8, 0x03, 0xac, 0x84, 0xc0, 0x74, 0x03,
    0xee, 0xeb, 0xf8, 0xf4, 0xeb, 0xfd,
];
pub const BOOT_MESSAGE: &str = "booted from the CD-ROM";
const DISK_BOOT_MESSAGE: &str = "booted from the disk";

fn boot_code(text: &str, size: usize) -> Vec<u8> {
    let mut code = BOOT_CODE.to_vec();
    code.extend_from_slice(text.as_bytes());
    code.extend_from_slice(b"\r\n\0");
    code.resize(size, 0);
    code
}

/// A bootable ISO that prints [`BOOT_MESSAGE`].
pub fn bootable_iso(daemon: &Daemon) -> PathBuf {
    let tree = daemon.data().join("tree");
    std::fs::create_dir(&tree).unwrap();
    std::fs::write(tree.join("boot.bin"), boot_code(BOOT_MESSAGE, 2048)).unwrap();
    let iso = daemon.data().join("setup.iso");
    let mut make = Command::new("genisoimage");
    make.args(["-quiet", "-b", "boot.bin", "-no-emul-boot", "-boot-load-size", "4", "-o"]);
    assert!(make.arg(&iso).arg(&tree).status().unwrap().success());
    iso
}

fn command_line(pid: u32) -> String {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap();
    String::from_utf8_lossy(&line).replace('\0', " ")
}

#[test]
fn a_windows_machine_boots_from_its_cd_rom() {
    let daemon = Daemon::start();
    let iso = bootable_iso(&daemon);
    let create = ["vm", "create", "win", "--preset", "windows", "--disk", "1GiB", "--cpus", "1"];
    let cd = ["--memory", "256MiB", "--iso", iso.to_str().unwrap()];
    daemon.run(&[&create[..], &cd].concat());
    daemon.run(&["start", "win"]);
    // The disk comes first and is empty.
    daemon.wait_for_serial("win", BOOT_MESSAGE, 1);
    let info = daemon.run(&["info", "win"]);
    assert!(info.contains("cd0 (image setup)"), "{info}");
    let message = daemon.fails_with(4, &["image", "delete", "setup", "--yes"]);
    assert!(message.contains("VM \"win\""), "{message}");

    daemon.run(&["set", "win", "--protected"]);
    let message = daemon.fails_with(4, &["delete", "win", "--yes", "--force"]);
    assert!(message.contains("--unprotect"), "{message}");
    daemon.run(&["delete", "win", "--yes", "--force", "--unprotect"]);
    daemon.run(&["image", "delete", "setup", "--yes"]);
}

#[test]
fn drives_are_tried_in_the_configured_boot_order() {
    let daemon = Daemon::start();
    let iso = bootable_iso(&daemon);
    let disk = daemon.data().join("disk.raw");
    let mut sector = boot_code(DISK_BOOT_MESSAGE, 512);
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    sector.resize(1 << 20, 0);
    std::fs::write(&disk, sector).unwrap();
    daemon.run(&["image", "import", disk.to_str().unwrap(), "--name", "disk"]);
    let create = ["vm", "create", "web", "--image", "disk", "--cpus", "1", "--memory", "256MiB"];
    daemon.run(&[&create[..], &["--iso", iso.to_str().unwrap()]].concat());
    let boots = |from: &str, of_disk: usize, of_cd: usize| {
        daemon.wait_for_serial("web", from, if from == BOOT_MESSAGE { of_cd } else { of_disk });
        let log = daemon.run(&["logs", "web"]);
        let times = (log.matches(DISK_BOOT_MESSAGE).count(), log.matches(BOOT_MESSAGE).count());
        assert_eq!(times, (of_disk, of_cd), "{log}");
    };
    daemon.run(&["start", "web"]);
    boots(DISK_BOOT_MESSAGE, 1, 0);
    let restarted = |order: &str| {
        let set = daemon.cli(&["set", "web", "--boot", order]);
        let message = String::from_utf8_lossy(&set.stderr);
        assert!(set.status.success() && message.contains("after restart"), "{message}");
        daemon.run(&["restart", "web", "--force", "--timeout", "0s"]);
    };
    restarted("cd0,root");
    boots(BOOT_MESSAGE, 1, 1);
    restarted("root,cd0");
    boots(DISK_BOOT_MESSAGE, 2, 1);
    let message = daemon.fails_with(2, &["set", "web", "--boot", "cd0,floppy"]);
    assert!(message.contains("floppy"), "{message}");
    daemon.run(&["delete", "web", "--yes", "--force"]);

    daemon.run(&[&create[..], &["--iso", "setup", "--boot", "cd0"]].concat());
    daemon.run(&["start", "web"]);
    boots(BOOT_MESSAGE, 0, 1);
}

#[test]
fn uefi_and_tpm_state_survive_restarts_and_are_deleted_with_the_vm() {
    let mut daemon = Daemon::start();
    daemon.import_micro();
    let launch = ["launch", "micro", "web", "--memory", "512MiB", "--cpus", "1"];
    daemon.run(&[&launch[..], &["--firmware", "uefi", "--tpm"]].concat());
    daemon.wait_for_serial("web", "guest is up", 1);
    let vm = daemon.vm("web");
    let state_dir = daemon.data().join("vms").join(vm["meta"]["uid"].as_str().unwrap());
    let state = state_dir.join("tpm").join("tpm2-00.permall");
    eventually("the TPM to have written its state", || state.exists());
    assert!(state_dir.join("variables.fd").exists());
    let pid = pid_of(&vm);
    daemon.kill();
    daemon.up();
    daemon.vm_until("web", "adopted", |vm| state_of(vm) == "running" && pid_of(vm) == pid);
    daemon.run(&["restart", "web", "--force", "--timeout", "30s"]);
    daemon.wait_for_serial("web", "guest is up", 2);
    daemon.run(&["delete", "web", "--yes", "--force"]);
    assert!(!state_dir.exists());
}

#[test]
fn a_change_that_cannot_be_applied_live_waits_for_a_restart() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--cpus", "1"];
    daemon.run(&[&launch[..], &["--max-cpus", "1", "--max-memory", "256MiB"]].concat());
    let stderr_of = |args: &[&str]| {
        let output = daemon.cli(args);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let message = stderr_of(&["set", "web", "--memory", "512MiB", "--cpus", "2"]);
    assert!(message.contains("memory 256 → 512 MiB after restart"), "{message}");
    let info = daemon.run(&["info", "web"]);
    assert!(info.contains("CPUs 1 → 2 after restart"), "{info}");
    let message = stderr_of(&["revert", "web"]);
    assert_eq!(message, "");
    assert_eq!(daemon.vm("web")["status"]["pending"], serde_json::json!([]));
    daemon.fails_with(4, &["revert", "web"]);

    daemon.run(&["set", "web", "--memory", "384MiB"]);
    daemon.run(&["restart", "web"]);
    let vm = daemon.vm_until("web", "restarted", |vm| {
        state_of(vm) == "running" && vm["status"]["pending"] == serde_json::json!([])
    });
    let line = command_line(pid_of(&vm));
    assert!(line.contains("-m size=393216k"), "{line}");
}

#[test]
fn a_cd_rom_is_changed_while_the_guest_runs() {
    let daemon = Daemon::start();
    let iso = bootable_iso(&daemon);
    let create = ["vm", "create", "web", "--disk", "1GiB", "--cpus", "1", "--memory", "256MiB"];
    daemon.run(&[&create[..], &["--iso", iso.to_str().unwrap()]].concat());
    daemon.run(&["start", "web"]);
    daemon.wait_for_serial("web", BOOT_MESSAGE, 1);
    let pid = pid_of(&daemon.vm("web"));
    let applied = |vm: &serde_json::Value| {
        let hardware = &vm["status"]["runtime"]["hardware"];
        hardware["cdroms"] == vm["spec"]["cdroms"]
            && vm["status"]["pending"] == serde_json::json!([])
    };
    daemon.run(&["set", "web", "--eject"]);
    daemon.vm_until("web", "an empty drive", applied);
    daemon.run(&["set", "web", "--iso", "setup"]);
    let vm = daemon.vm_until("web", "the medium", applied);
    assert_eq!(vm["status"]["runtime"]["hardware"]["cdroms"][0]["image"], "setup");
    daemon.run(&["reset", "web", "--yes"]);
    daemon.wait_for_serial("web", BOOT_MESSAGE, 2);
    assert_eq!(pid_of(&daemon.vm("web")), pid, "the same guest");
}
