//! Runs the doctor's checks on the test machine.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use novacron_driver_qemu::doctor::{Config, Verdict, examine};

fn config() -> Config {
    Config {
        qemu: PathBuf::from("qemu-system-x86_64"),
        qemu_img: PathBuf::from("qemu-img"),
        own_users: true,
        data_dir: std::env::temp_dir().join("not/there/yet"),
        listen: Vec::new(),
    }
}

#[tokio::test]
async fn installed_qemu_is_detected() {
    let findings = examine(&config()).await;
    for check in ["QEMU", "qemu-img"] {
        let finding = findings.iter().find(|finding| finding.check == check).unwrap();
        assert_eq!(finding.verdict, Verdict::Ok, "{finding:?}");
        assert!(finding.sentence.contains("version"), "{finding:?}");
    }
    let space = findings.iter().find(|finding| finding.check == "disk space").unwrap();
    assert!(space.sentence.contains("not/there/yet"), "{space:?}");
}

#[tokio::test]
async fn a_taken_port_and_a_missing_program_fail() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let listen = vec![address];
    let config = Config { qemu: "/nowhere/qemu".into(), listen, ..config() };
    let findings = examine(&config).await;
    let failed: Vec<_> =
        findings.iter().filter(|finding| finding.verdict == Verdict::Fail).collect();
    let checks: Vec<_> = failed.iter().map(|finding| finding.check).collect();
    assert_eq!(checks, ["QEMU", "port"]);
    assert!(failed[1].sentence.contains(&address.to_string()));
}

#[tokio::test]
async fn a_test_vm_boots_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let findings = examine(&Config { data_dir: dir.path().to_owned(), ..config() }).await;
    for check in ["test VM", "TPM"] {
        let finding = findings.iter().find(|finding| finding.check == check).unwrap();
        assert_eq!(finding.verdict, Verdict::Ok, "{finding:?}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_qemu_that_reports_its_version_but_starts_no_guest_fails() {
    let dir = tempfile::tempdir().unwrap();
    let qemu = dir.path().join("qemu");
    let script = "#!/bin/sh\nexec qemu-system-x86_64 \"$@\" -bios /no/such/bios\n";
    std::fs::write(&qemu, script).unwrap();
    std::fs::set_permissions(&qemu, std::fs::Permissions::from_mode(0o755)).unwrap();
    let findings = examine(&Config { qemu, ..config() }).await;
    let finding = findings.iter().find(|finding| finding.check == "test VM").unwrap();
    assert_eq!(finding.verdict, Verdict::Fail);
    assert!(finding.sentence.contains("/no/such/bios"), "{finding:?}");
}
