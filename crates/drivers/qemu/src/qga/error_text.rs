//! Recognizes the error texts of the guest agent, which passes on those of the guest's system.

/// Whether the agent's configuration blocks the command.
pub(crate) fn is_disabled(text: &str) -> bool {
    text.contains("has been disabled")
}

/// Whether a Linux guest denied the agent access to a file or a program.
pub(crate) fn is_permission_denied(text: &str) -> bool {
    text.contains("Permission denied")
}

/// Whether a file does not exist in a Linux guest.
pub(crate) fn is_not_found_on_linux(text: &str) -> bool {
    text.contains("No such file")
}

/// Whether a file does not exist in a Linux or Windows guest.
pub(crate) fn is_not_found(text: &str) -> bool {
    is_not_found_on_linux(text)
        || text.contains("cannot find the file")
        || text.contains("cannot find the path")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_recognized_on_both_systems() {
        let linux = "failed to open file '/a' (mode: 'r'): No such file or directory";
        let windows = "failed to open file 'C:/a': The system cannot find the file specified.";
        assert!(is_not_found(linux) && is_not_found_on_linux(linux));
        assert!(is_not_found(windows) && !is_not_found_on_linux(windows));
    }

    #[test]
    fn a_denied_file_differs_from_a_disabled_command() {
        let denied = "failed to open file '/a' (mode: 'r'): Permission denied";
        assert!(is_permission_denied(denied) && !is_disabled(denied) && !is_not_found(denied));
        assert!(is_disabled("Command guest-exec has been disabled"));
    }
}
