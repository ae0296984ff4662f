//! Key combinations that are pressed on a guest's keyboard.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::text::excerpt;
use crate::{Error, Result};

const COMBINATIONS_MAX: usize = 64;
const KEYS_MAX: usize = 8;
/// QEMU's names (`QKeyCode`) of the keys other than letters, digits and function keys.
const NAMED_KEYS: &str = "alt alt_r apostrophe backslash backspace bracket_left bracket_right \
    caps_lock comma ctrl ctrl_r delete dot down end equal esc grave_accent home insert left menu \
    meta_l meta_r minus num_lock pause pgdn pgup print ret right scroll_lock semicolon shift \
    shift_r slash spc sysrq tab up";
const ALIASES: [(&str, &str); 9] = [
    ("control", "ctrl"),
    ("del", "delete"),
    ("enter", "ret"),
    ("escape", "esc"),
    ("pagedown", "pgdn"),
    ("pageup", "pgup"),
    ("space", "spc"),
    ("super", "meta_l"),
    ("win", "meta_l"),
];

/// Body of `keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SendKeysRequest {
    /// Combinations such as `ctrl-alt-delete` or `f8`, pressed one after another.
    #[schema(min_items = 1, max_items = 64)]
    pub keys: Vec<String>,
}

impl SendKeysRequest {
    /// QEMU's names of the keys of each combination.
    pub fn key_codes(&self) -> Result<Vec<Vec<String>>> {
        if !(1..=COMBINATIONS_MAX).contains(&self.keys.len()) {
            let message = format!("give between 1 and {COMBINATIONS_MAX} key combinations");
            return Err(Error::invalid("keys", message));
        }
        self.keys.iter().map(|text| combination(text)).collect()
    }
}

fn combination(text: &str) -> Result<Vec<String>> {
    let names: Vec<&str> = text.split(['-', '+']).collect();
    if names.len() > KEYS_MAX {
        return Err(Error::invalid("keys", format!("a combination has at most {KEYS_MAX} keys")));
    }
    names.into_iter().map(key_code).collect()
}

fn key_code(name: &str) -> Result<String> {
    let lower = name.to_ascii_lowercase();
    let alias = ALIASES.iter().find(|(alias, _)| *alias == lower);
    let code = alias.map_or(lower.as_str(), |(_, code)| code);
    let is_known = matches!(code.as_bytes(), [b'a'..=b'z' | b'0'..=b'9'])
        || (1..=12).any(|number| code == format!("f{number}"))
        || NAMED_KEYS.split(' ').any(|named| named == code);
    if is_known {
        return Ok(code.to_owned());
    }
    Err(Error::invalid("keys", format!("there is no key \"{}\"", excerpt(name)))
        .hint("write combinations such as ctrl-alt-delete, alt-f4 or enter"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_become_qemu_key_codes() {
        assert_eq!(combination("Ctrl+Alt+Del").unwrap(), ["ctrl", "alt", "delete"]);
        assert_eq!(combination("alt-sysrq-b").unwrap(), ["alt", "sysrq", "b"]);
        assert_eq!(combination("F12").unwrap(), ["f12"]);
        for bad in ["", "ctrl-", "f13", "é", "hello", "a-a-a-a-a-a-a-a-a"] {
            assert!(combination(bad).is_err(), "{bad}");
        }
    }
}
