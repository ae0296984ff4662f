//! Pure functions that turn probe results into findings.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;

use novacron_model::Error;
use novacron_model::compute::qemu_defect;
use novacron_model::units::Bytes;

use super::{Finding, Verdict};
use novacron_host::hardware::Accelerator;

/// The oldest tested QEMU version.
const QEMU_MIN: (u32, u32) = (7, 2);
/// For `pidfd_open`, `openat2`, `close_range`.
const KERNEL_MIN: (u32, u32) = (5, 9);
const SPACE_MIN: Bytes = Bytes::gib(2);
const SPACE_GOOD: Bytes = Bytes::gib(20);
/// 1 GiB for the host and 1 GiB for a small guest.
const MEMORY_GOOD: Bytes = Bytes::gib(2);

pub fn qemu(version: Option<&str>, qemu_img: Option<&str>) -> Finding {
    let check = "QEMU";
    let Some(line) = version else {
        // Debian's QEMU conflicts with newer tools from backports.
        let newer = qemu_img.and_then(parse_version).is_some_and(|(major, _)| major > QEMU_MIN.0);
        let todo = if newer {
            "sudo apt install -t bookworm-backports qemu-system-x86"
        } else {
            "sudo apt install qemu-system-x86"
        };
        return fail(check, "QEMU is not installed: guests cannot run", todo);
    };

    match parse_version(line) {
        Some(found) if found >= QEMU_MIN => ok(check, line),
        _ => warn(check, format!("{line} is older than 7.2, which is not tested"), "update QEMU"),
    }
}

/// The known defects of the QEMU that has printed this line of `--version`: one warning for those
/// with a workaround, and one for each of the others.
pub fn qemu_defects(version_line: &str) -> Vec<Finding> {
    let check = "QEMU defects";
    let version = crate::start::version_in(version_line).unwrap_or_default();

    let has_io_threads = !crate::workarounds::Workarounds::for_version(version).no_io_threads;

    let mut findings = Vec::new();
    let mut avoided = Vec::new();
    // An operator can do nothing about a defect that no version fixes.
    let fixable = qemu_defect::ALL.iter().filter(|defect| defect.has_fix());
    for defect in fixable.filter(|defect| defect.affects(version)) {
        if defect.workaround.is_some() {
            avoided.push(defect.id);
        } else if has_io_threads || *defect != &qemu_defect::REBOOT_DURING_JOB {
            let todo =
                format!("update QEMU; {} is fixed in {}", defect.id, defect.fixed_versions());
            findings.push(warn(check, defect.description, todo));
        }
    }

    if !avoided.is_empty() {
        let sentence = format!("guests need workarounds for {}", avoided.join(", "));
        let todo = "update QEMU to avoid their cost (docs/compute/qemu-defects.md)";
        findings.insert(0, warn(check, sentence, todo));
    }
    findings
}

pub fn no_live_backup() -> Finding {
    warn(
        "backups",
        crate::backup::NO_LIVE_BACKUP,
        "install a QEMU that allows them, such as Debian's",
    )
}

pub fn qemu_img(version: Option<&str>) -> Finding {
    let check = "qemu-img";
    match version {
        Some(line) => ok(check, line),
        None => fail(
            check,
            "qemu-img is not installed: images cannot be imported",
            "sudo apt install qemu-utils",
        ),
    }
}

pub fn firmware(found: Option<&str>) -> Finding {
    let check = "firmware";
    match found {
        Some(path) => ok(check, format!("UEFI firmware is at {path}, BIOS comes with QEMU")),
        None => warn(
            check,
            "UEFI firmware is not installed: guests boot by BIOS only",
            "sudo apt install ovmf",
        ),
    }
}

pub fn tpm(found: bool) -> Finding {
    let check = "TPM";
    if found {
        return ok(check, "swtpm is installed: VMs can have a TPM".to_owned());
    }
    warn(check, "swtpm is not installed: no VM can have a TPM", "sudo apt install swtpm")
}

pub fn broken_tpm(error: &Error, advice: String) -> Finding {
    warn("TPM", format!("a VM with a TPM does not start: {}", error.message), advice)
}

pub fn test_vm(booted: Result<String, Error>) -> Finding {
    let check = "test VM";
    match booted {
        Ok(machine) => ok(check, format!("a guest booted with {machine}")),
        Err(error) => fail(
            check,
            format!("no guest can run: {}", error.message),
            "check that QEMU and its BIOS are completely installed, and the [qemu] settings",
        ),
    }
}

pub fn acceleration(
    (accelerator, reason): (Accelerator, String),
    kvm_access: &io::Result<()>,
    root: bool,
) -> Finding {
    let check = "acceleration";
    let is_denied =
        kvm_access.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::EACCES));
    match accelerator {
        Accelerator::Kvm => ok(check, reason),
        Accelerator::Tcg if is_denied && !root => {
            warn(check, reason, "sudo usermod -aG kvm \"$USER\"    # then log in again")
        }
        Accelerator::Tcg => {
            let todo = "enable VT-x or AMD-V in the machine's firmware; inside a VM, enable nested \
                        virtualisation on its host";
            warn(check, reason, todo)
        }
    }
}

pub fn memory(total: Bytes) -> Finding {
    let check = "memory";
    if total >= MEMORY_GOOD {
        return ok(check, format!("{total}, of which 1 GiB is reserved for the host"));
    }
    warn(check, format!("{total}: too little for the host and a guest"), "add memory")
}

/// Explains the result of binding an address that the daemon will listen on.
pub fn port(address: SocketAddr, bound: Result<(), ErrorKind>) -> Finding {
    let check = "port";
    let port = address.port();
    match bound {
        Ok(()) => ok(check, format!("{address} is free")),
        Err(ErrorKind::AddrInUse) => fail(
            check,
            format!("{address} is used by another program"),
            format!("find it with ss -ltnp 'sport = :{port}', or choose another port"),
        ),
        Err(ErrorKind::PermissionDenied) => fail(
            check,
            format!("this user may not listen on {address}"),
            "choose a port above 1023",
        ),
        Err(ErrorKind::AddrNotAvailable) => fail(
            check,
            format!("{} is not an address of this machine", address.ip()),
            "ip -brief address lists them",
        ),
        Err(kind) => {
            fail(check, format!("{address} cannot be opened: {kind}"), "choose another address")
        }
    }
}

pub fn data_dir(path: &Path, writable: bool, free: Bytes) -> Finding {
    let check = "disk space";
    let shown = path.display();
    if !writable {
        let todo = format!("choose another --data-dir, or: chown \"$USER\" {shown}");
        return fail(check, format!("this user may not write {shown}"), todo);
    }

    let sentence = format!("{free} free for {shown}");
    if free < SPACE_MIN {
        return fail(check, sentence, "free some space, or choose another --data-dir");
    }
    if free < SPACE_GOOD {
        return warn(
            check,
            format!("{sentence}: enough for a few small guests"),
            "free some space",
        );
    }
    ok(check, sentence)
}

pub fn privileges(root: bool) -> Finding {
    let check = "rights";
    if root {
        return ok(
            check,
            "runs as root: each guest has a sandbox, a cgroup and, with QEMU 9.1 or later, its \
             own user",
        );
    }
    warn(
        check,
        "runs without root: guests have user-mode networking and this user's privileges on the \
         host, limited only by QEMU's sandbox",
        "for untrusted guests, run the server as a dedicated user that owns nothing else",
    )
}

pub fn bridges(lacking: Option<&str>) -> Finding {
    let check = "networks";
    let Some(lacking) = lacking else {
        return ok(check, "user and bridge networks are available");
    };
    let todo = "run the server as root to use bridge networks (docs/network/networks.md)";
    warn(check, format!("only user networks are available: {lacking}"), todo)
}

pub fn sandbox(seccomp: bool) -> Finding {
    let check = "sandbox";
    if seccomp {
        return ok(check, "the kernel has seccomp, which confines QEMU");
    }
    warn(
        check,
        "the kernel lacks seccomp: QEMU runs unconfined",
        "use a kernel with CONFIG_SECCOMP",
    )
}

pub fn cgroups(unified: bool, memory_v1: bool, root: bool) -> Finding {
    let check = "cgroups";
    match (unified, memory_v1) {
        (true, _) if root => ok(check, "version 2"),
        (true, _) => ok(check, "version 2, unused without root"),
        (false, true) => ok(check, "version 1"),
        (false, false) => warn(
            check,
            "not mounted: guest memory and CPU cannot be limited",
            "mount -t cgroup2 none /sys/fs/cgroup",
        ),
    }
}

pub fn kernel(release: &str) -> Finding {
    let check = "kernel";
    match parse_version(release) {
        Some(found) if found >= KERNEL_MIN => ok(check, format!("Linux {release}")),
        _ => warn(check, format!("Linux {release} is older than 5.9"), "update the kernel"),
    }
}

/// The first `MAJOR.MINOR` of a text.
fn parse_version(text: &str) -> Option<(u32, u32)> {
    text.split_whitespace().find_map(|word| {
        let mut parts = word.split(|c: char| !c.is_ascii_digit());
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    })
}

fn ok(check: &'static str, sentence: impl Into<String>) -> Finding {
    Finding { check, verdict: Verdict::Ok, sentence: sentence.into(), todo: None }
}

fn warn(check: &'static str, sentence: impl Into<String>, todo: impl Into<String>) -> Finding {
    Finding { check, verdict: Verdict::Warn, sentence: sentence.into(), todo: Some(todo.into()) }
}

fn fail(check: &'static str, sentence: impl Into<String>, todo: impl Into<String>) -> Finding {
    Finding { check, verdict: Verdict::Fail, sentence: sentence.into(), todo: Some(todo.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_from_program_output() {
        let debian = "QEMU emulator version 7.2.15 (Debian 1:7.2+dfsg-7+deb12u13)";
        assert_eq!(parse_version(debian), Some((7, 2)));
        assert_eq!(parse_version("qemu-img version 10.0.2 (x)"), Some((10, 0)));
        assert_eq!(parse_version("6.1.0-35-cloud-amd64"), Some((6, 1)));
        assert_eq!(parse_version("nothing here"), None);
        assert_eq!(qemu(Some(debian), None).verdict, Verdict::Ok);
        assert_eq!(qemu(Some("QEMU emulator version 6.2.0"), None).verdict, Verdict::Warn);
        assert_eq!(kernel("5.4.0-generic").verdict, Verdict::Warn);
    }

    #[test]
    fn the_defects_of_a_build_are_warnings() {
        let findings = qemu_defects("QEMU emulator version 10.0.10 (Debian 1:10.0.10+ds-1)");
        let avoided = "guests need workarounds for subcluster-zero-write, partial-zero-write, \
                       io-thread-races, lost-acpi-interrupt";
        assert_eq!((findings[0].sentence.as_str(), findings.len()), (avoided, 3));
        assert!(findings.iter().all(|finding| finding.verdict == Verdict::Warn));

        assert_eq!(qemu_defects("QEMU emulator version 11.1.4 (Debian 1:11.1.4+ds-1)"), []);
    }

    #[test]
    fn install_hint_uses_backports_if_qemu_img_does() {
        let todo = |tools: &str| qemu(None, Some(tools)).todo.unwrap();
        assert!(todo("qemu-img version 10.0.2").contains("-t bookworm-backports"));
        assert!(!todo("qemu-img version 7.2.15").contains("backports"));
        assert_eq!(qemu(None, None).verdict, Verdict::Fail);
    }

    #[test]
    fn kvm_permission_error_suggests_kvm_group() {
        let closed = "cannot open /dev/kvm (Permission denied (os error 13))";
        let denied = Err(io::Error::from_raw_os_error(libc::EACCES));
        let finding = |root| acceleration((Accelerator::Tcg, closed.into()), &denied, root);
        assert!(finding(false).todo.unwrap().contains("usermod"));
        assert!(!finding(true).todo.unwrap().contains("usermod"));
        assert_eq!(
            acceleration((Accelerator::Kvm, "x".into()), &Ok(()), true).verdict,
            Verdict::Ok
        );
    }

    #[test]
    fn low_disk_space_warns_or_fails() {
        let verdict = |free| data_dir(Path::new("/x"), true, free).verdict;
        assert_eq!(verdict(Bytes::gib(30)), Verdict::Ok);
        assert_eq!(verdict(Bytes::gib(5)), Verdict::Warn);
        assert_eq!(verdict(Bytes::mib(5)), Verdict::Fail);
        assert_eq!(data_dir(Path::new("/x"), false, Bytes::gib(30)).verdict, Verdict::Fail);
    }

    #[test]
    fn every_problem_has_a_suggested_fix() {
        let address: SocketAddr = "127.0.0.1:7600".parse().unwrap();
        let kinds = [
            ErrorKind::AddrInUse,
            ErrorKind::PermissionDenied,
            ErrorKind::AddrNotAvailable,
            ErrorKind::Other,
        ];
        let mut findings: Vec<_> = kinds.map(|kind| port(address, Err(kind))).into();
        findings.extend([
            qemu_img(None),
            firmware(None),
            privileges(false),
            sandbox(false),
            bridges(Some("x")),
        ]);
        findings.extend([cgroups(false, false, true), memory(Bytes::mib(512))]);
        for finding in findings {
            assert!(finding.verdict > Verdict::Ok && finding.todo.is_some(), "{finding:?}");
        }
    }
}
