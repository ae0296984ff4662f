//! Pure functions that turn QEMU's last output into an error that a user can act on.

use novacron_model::{Code, Error};

/// Builds the error for a failed start from QEMU's output.
pub(super) fn start_error(name: &str, exit_status: Option<&str>, output: &str) -> Error {
    let line = last_line(output);
    // Lines of advice may follow the line with the cause.
    if let Some(error) = output.lines().rev().find_map(known_error) {
        return error;
    }
    let exit_status = exit_status.unwrap_or("QEMU exited");
    let message = match line {
        Some(line) => format!("VM \"{name}\" could not be started: {line}"),
        None => format!("VM \"{name}\" could not be started: {exit_status} without output"),
    };
    Error::unavailable(message).hint("see the VM's qemu log")
}

/// Explains in one sentence why a running process exited. `exit_status` is known only if
/// this daemon was its parent.
pub(super) fn exit_reason(exit_status: Option<&str>, output: &str) -> String {
    let exit_status = exit_status.unwrap_or("QEMU exited with an unknown status");
    match last_line(output) {
        Some(line) => format!("{exit_status}: {line}"),
        None => exit_status.to_owned(),
    }
}

/// The last non-empty line of QEMU's own output, without the program name prefix.
fn last_line(output: &str) -> Option<&str> {
    let is_qemu_output = |line: &&str| !line.is_empty() && !line.starts_with(super::LOG_MARK);
    let line = output.lines().rev().map(str::trim).find(is_qemu_output)?;
    let program = line.split_once("qemu-system").or_else(|| line.split_once("qemu-kvm"));
    let text = program.and_then(|(_, rest)| rest.split_once(": "));
    Some(text.map_or(line, |(_, text)| text))
}

fn known_error(line: &str) -> Option<Error> {
    // `…: CPUID.07H:EBX.avx512f [bit 16]`
    if let Some((_, feature)) = line.split_once("support requested feature: ") {
        let (name, _) = feature.split_once(" [")?;
        let name = name.splitn(3, '.').last()?;
        return Some(Error::unsupported(format!("this machine's CPU lacks {name}")));
    }
    if line.contains("host forwarding rule") {
        let rule = line.split('\'').nth(1).unwrap_or(line);
        let mut parts = rule.split(':');
        let (address, port) = (parts.nth(1)?, parts.next()?.trim_end_matches('-'));
        return Some(
            Error::conflict(format!("port {port} on {address} is used by another program"))
                .hint("choose another host port, or stop the program that listens on it"),
        );
    }
    if line.contains("Failed to get") && line.contains("lock") {
        return Some(novacron_driver::disk_locked());
    }
    if line.contains("Cannot allocate memory") || line.contains("cannot set up guest memory") {
        return Some(
            Error::new(Code::Exhausted, format!("the node is out of memory: {line}"))
                .hint("stop other VMs, or give this one less memory"),
        );
    }
    if line.contains("No space left on device") {
        return Some(Error::new(Code::StorageFull, format!("a disk is full: {line}")));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_conflict_error_names_the_port() {
        let output = "qemu-system-x86_64: -netdev {\"type\": \"user\"}: \
            Could not set up host forwarding rule 'tcp:127.0.0.1:8080-:80'\n";
        let error = start_error("web", None, output);
        assert_eq!(error.message, "port 8080 on 127.0.0.1 is used by another program");
        assert_eq!(error.code, Code::Conflict);
    }

    #[test]
    fn disk_lock_error_is_found_before_advice_line() {
        let output = "qemu-system-x86_64: -device {}: Failed to get \"write\" lock\n\
            Is another process using the image [/pool/a.qcow2]?\n";
        let error = start_error("web", None, output);
        assert_eq!(error.message, "a disk of the VM is in use by another process");
    }

    #[test]
    fn unrecognized_output_is_included_in_error() {
        let output = "qemu-system-x86_64: something: new\n\n";
        let error = start_error("web", None, output);
        assert_eq!(error.message, "VM \"web\" could not be started: something: new");
        let error = start_error("web", Some("QEMU was killed by signal 9"), "");
        assert!(error.message.ends_with("QEMU was killed by signal 9 without output"), "{error}");
    }

    #[test]
    fn exit_reason_includes_last_output_line() {
        assert_eq!(
            exit_reason(Some("QEMU exited with status 1"), "\n"),
            "QEMU exited with status 1"
        );
        let reason = exit_reason(None, "x\nqemu-system-x86_64: abort\n");
        assert_eq!(reason, "QEMU exited with an unknown status: abort");
    }
}
