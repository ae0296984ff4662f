//! The message for a missing object, which the server writes and the CLI recognizes.
//!
//! `apply --dry-run` must tell an object that it would have created from a mistyped name. Both
//! errors have the same code and field, and only the message names the object. Released clients
//! and servers use this wording, so it must not change.

use std::fmt::Display;

/// Says that the object does not exist. `kind` is written for people: `load balancer`.
pub fn message(kind: impl Display, name: impl Display) -> String {
    format!("{kind} {}", without_kind(name))
}

/// Whether `message` says that an object of this name, of any kind, does not exist.
pub fn is_reported(message: &str, name: &str) -> bool {
    message.contains(&without_kind(name))
}

fn without_kind(name: impl Display) -> String {
    format!("\"{name}\" does not exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_wording_is_written_and_recognized() {
        let released = "network \"lan\" does not exist";
        assert_eq!(message("network", "lan"), released);
        assert!(is_reported(released, "lan"));
        assert!(!is_reported(released, "an"));
    }
}
