//! Writes and recognizes the `reason` texts of statuses that decisions depend on.
//!
//! These statuses store only the text, and nodes of older versions write and recognize it too. The
//! wording is therefore part of the stored format, and must not change.

const IO_PAUSE_PREFIX: &str = "paused: ";

/// The problem of an uplink whose bond has a link, but no LACP partner.
pub const LACP_UNANSWERED: &str = "the switch does not answer LACP";

/// The reason of a VM that an I/O error has paused.
pub fn io_pause(cause: &str) -> String {
    format!("{IO_PAUSE_PREFIX}{cause}")
}

/// The cause in a reason that [`io_pause`] wrote; `None` for any other reason.
pub fn io_pause_cause(reason: &str) -> Option<&str> {
    reason.strip_prefix(IO_PAUSE_PREFIX)
}

/// Whether [`LACP_UNANSWERED`] is among the problems that an uplink's reason lists.
pub fn is_lacp_unanswered(reason: &str) -> bool {
    reason.contains(LACP_UNANSWERED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_io_pause_keeps_its_released_text() {
        let released = "paused: the disk under a volume is full; free space, then resume";
        let cause = "the disk under a volume is full; free space, then resume";
        assert_eq!(io_pause(cause), released);
        assert_eq!(io_pause_cause(released), Some(cause));
        assert_eq!(io_pause_cause("the guest is suspended"), None);
    }

    #[test]
    fn unanswered_lacp_keeps_its_released_text() {
        assert_eq!(LACP_UNANSWERED, "the switch does not answer LACP");
        assert!(is_lacp_unanswered("NIC eth1 has no link; the switch does not answer LACP"));
        assert!(!is_lacp_unanswered("only 1 of 2 NICs are in the switch's LACP group"));
    }
}
