//! Recognizes QEMU's error texts: why it refused a QMP command, and what its last output says about
//! a failed start or an exit. Pure.

use novacron_model::{Code, Error, Reason};
use novacron_storage::io_error;

use super::qmp::QmpError;

/// Why QEMU refused a command. Most refusals have the class `GenericError`, so only their text
/// tells them apart. One text can match several variants, so a caller asks for the one that it
/// expects from its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The object, network backend or fdset does not exist.
    NotFound,
    /// A device or another node still uses the block node.
    InUse,
    /// The PCI slot already has a device.
    SlotOccupied,
    /// The PCI or USB port already has a device, or does not exist.
    PortUnusable,
    /// The guest has already been asked to release the device.
    UnplugPending,
    /// The device or its bus does not support hot-plug.
    NotHotpluggable,
    /// No NBD server is running.
    NoNbdServer,
    /// The file system under a disk is full.
    NoSpace,
}

impl Refusal {
    /// Whether the error of a QMP call is this refusal.
    pub fn matches(self, error: &Error) -> bool {
        let Some(QmpError::Refused { class, text, .. }) = error.source_as::<QmpError>() else {
            return false;
        };
        match self {
            Self::NotFound => class == "DeviceNotFound" || text.contains("not found"),
            Self::InUse => text.contains("in use"),
            Self::SlotOccupied => text.contains("occupied"),
            Self::PortUnusable => {
                ["occupied", "(in use?)", "Bus 'spare"].iter().any(|phrase| text.contains(phrase))
            }
            Self::UnplugPending => text.contains("in the process of unplug"),
            Self::NotHotpluggable => text.contains("not support hotplug"),
            Self::NoNbdServer => text.contains("not running"),
            Self::NoSpace => io_error::is_no_space(text),
        }
    }
}

/// Whether `nbd-server-stop` failed only because the server has stopped, alone or with QEMU.
pub(super) fn is_nbd_server_gone(error: &Error) -> bool {
    Refusal::NoNbdServer.matches(error) || error.reason == Some(Reason::GuestNotRunning)
}

/// Whether QEMU has refused a snapshot because of this block node.
pub(super) fn names_block_node(error: &Error, node_name: &str) -> bool {
    let Some(QmpError::Refused { text, .. }) = error.source_as::<QmpError>() else {
        return false;
    };
    text.contains(&format!("on device '{node_name}'"))
}

/// Builds the error for a failed start from QEMU's output.
pub(super) fn start_error(name: &str, exit_status: Option<&str>, output: &str) -> Error {
    // Lines of advice may follow the line with the cause.
    if let Some(error) = output.lines().rev().find_map(known_error) {
        return error;
    }

    let exit_status = exit_status.unwrap_or("QEMU exited");
    let message = match last_line(output) {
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

/// Translates a line of QEMU's output, if it names a cause of a failed start that users can fix.
/// Returns `None` for any other line, also for a known message in an unexpected form.
fn known_error(line: &str) -> Option<Error> {
    // `…: CPUID.07H:EBX.avx512f [bit 16]`
    if let Some((_, feature)) = line.split_once("support requested feature: ") {
        let (name, _) = feature.split_once(" [")?;
        let name = name.splitn(3, '.').last()?;
        return Some(Error::unsupported(format!("this machine's CPU lacks {name}")));
    }

    // `… host forwarding rule 'tcp:127.0.0.1:8080-:80'`
    if line.contains("host forwarding rule") {
        let rule = line.split('\'').nth(1).unwrap_or(line);
        let mut parts = rule.split(':');
        let address = parts.nth(1)?;
        let port = parts.next()?.trim_end_matches('-');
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
        assert_eq!(error.reason, Some(Reason::DiskLocked));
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

    fn refused(class: &str, text: &str) -> Error {
        let source = QmpError::Refused {
            command: "test".to_owned(),
            class: class.to_owned(),
            text: text.to_owned(),
        };
        Error::unavailable(source.to_string()).with_source(source)
    }

    #[test]
    fn refusals_are_recognized_by_their_text() {
        let occupied = "PCI: slot 0 function 0 already occupied by virtio-blk-pci, new func \
                        virtio-blk-pci cannot be exposed to guest.";
        let cases = [
            (Refusal::NotFound, "object 'key-disk0' not found"),
            (Refusal::NotFound, "File descriptor named 'fdset-id:7' not found"),
            (Refusal::InUse, "Node disk0 is in use"),
            (Refusal::SlotOccupied, occupied),
            (Refusal::PortUnusable, occupied),
            (Refusal::PortUnusable, "usb port 1 (bus usb.0) not found (in use?)"),
            (Refusal::PortUnusable, "Bus 'spare4' not found"),
            (Refusal::UnplugPending, "Device disk1 is already in the process of unplug"),
            (Refusal::NotHotpluggable, "Bus 'pcie.0' does not support hotplugging"),
            (Refusal::NoSpace, "Could not resize file: No space left on device"),
        ];
        for (kind, text) in cases {
            assert!(kind.matches(&refused("GenericError", text)), "{text}");
            assert!(!kind.matches(&refused("GenericError", "Bus 'usb.0' is full")), "{kind:?}");
            assert!(!kind.matches(&Error::unavailable(text)), "not from QEMU: {text}");
        }
        assert!(Refusal::NotFound.matches(&refused("DeviceNotFound", "Device 'net1' not found")));
        assert!(!Refusal::SlotOccupied.matches(&refused("GenericError", "Bus 'spare4' not found")));
    }

    #[test]
    fn a_failed_snapshot_names_its_block_node() {
        let text = "Failed to create snapshot 'a' on device 'disk10': No space left on device";
        let error = refused("GenericError", text);
        assert!(names_block_node(&error, "disk10"));
        assert!(!names_block_node(&error, "disk1"));
    }

    #[test]
    fn the_nbd_server_ends_with_qemu_but_not_with_the_control_channel() {
        assert!(is_nbd_server_gone(&refused("GenericError", "NBD server not running")));
        assert!(is_nbd_server_gone(&novacron_driver::not_running(uuid::Uuid::nil())));
        assert!(!is_nbd_server_gone(&Error::unavailable("closed").with_source(QmpError::Closed)));
    }
}
