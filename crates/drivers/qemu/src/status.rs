//! Pure functions that map QEMU's run states (`query-status`) to phases.

use serde_json::Value;

use crate::qmp::items;
use novacron_driver::Phase;
use novacron_model::status_reason;

/// Maps a run state to a phase and an optional explanation. Unlisted states (saving, loading) pause
/// the guest briefly and do not count as a crash.
pub(super) fn phase(run_state: &str) -> (Phase, Option<&'static str>) {
    match run_state {
        "running" => (Phase::Running, None),
        "suspended" => (Phase::Running, Some("the guest is suspended")),
        "io-error" => (Phase::PausedOnIoError, None),
        "shutdown" => (Phase::ShutDown, Some("the guest powered itself off")),
        "guest-panicked" => (Phase::Crashed, Some("the guest's kernel panicked")),
        "internal-error" => (Phase::Crashed, Some("QEMU stopped on an internal error")),
        "watchdog" => (Phase::Crashed, Some("the guest's watchdog expired")),
        "inmigrate" => (Phase::Incoming, None),
        "postmigrate" => (Phase::Migrated, Some("the guest was migrated to another node")),
        _ => (Phase::Paused, None),
    }
}

/// Explains a pause on an I/O error from each device's `io-status` in `query-block`.
pub(super) fn io_error(blocks: &Value) -> String {
    let is_full = items(blocks).any(|device| device["io-status"] == "nospace");
    if is_full {
        status_reason::io_pause("the disk under a volume is full; free space, then resume")
    } else {
        status_reason::io_pause("a volume could not be written; check its disk, then resume")
    }
}

/// Whether a QMP event may change the guest's observed state.
pub(super) fn affects_state(event: &str) -> bool {
    matches!(
        event,
        "SHUTDOWN"
            | "POWERDOWN"
            | "RESET"
            | "STOP"
            | "RESUME"
            | "SUSPEND"
            | "WAKEUP"
            | "BLOCK_IO_ERROR"
            | "BLOCK_IMAGE_CORRUPTED"
            | "GUEST_PANICKED"
            | "GUEST_CRASHLOADED"
            | "WATCHDOG"
            | "MEMORY_FAILURE"
            | "DEVICE_DELETED"
            | "DEVICE_TRAY_MOVED"
            | "MIGRATION"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_shutdown_an_io_error_and_a_pause_differ() {
        let phases = ["shutdown", "io-error", "paused", "prelaunch"].map(|state| phase(state).0);
        let wanted = [Phase::ShutDown, Phase::PausedOnIoError, Phase::Paused, Phase::Paused];
        assert_eq!(phases, wanted);
    }

    #[test]
    fn full_disk_is_distinguished_from_other_io_errors() {
        let full = json!([{"io-status": "ok"}, {"io-status": "nospace"}]);
        assert!(io_error(&full).contains("full"));
        assert!(!io_error(&json!([{"io-status": "failed"}])).contains("full"));
        assert!(!io_error(&json!(null)).contains("full"));
    }
}
