//! Unix permission bits of a file that is copied into or out of a guest.

use std::fmt;
use std::str::FromStr;

/// The HTTP header that carries a [`FileMode`], in requests and responses.
pub const FILE_MODE_HEADER: &str = "novacron-file-mode";

/// Read, write and execute bits, written in octal. Setuid, setgid and sticky bits are never copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMode(u32);

impl FileMode {
    /// Only the owner can read and write.
    pub const PRIVATE: Self = Self(0o600);

    /// Takes the permission bits of an `st_mode`.
    pub fn from_bits(bits: u32) -> Self {
        Self(bits & 0o777)
    }

    pub fn bits(self) -> u32 {
        self.0
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:03o}", self.0)
    }
}

impl FromStr for FileMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match u32::from_str_radix(text, 8) {
            Ok(bits @ 0..=0o777) if !text.starts_with('+') => Ok(Self(bits)),
            _ => Err("a file mode is an octal number from 000 to 777, such as 640"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_octal_and_has_no_special_bits() {
        assert_eq!("0640".parse(), Ok(FileMode(0o640)));
        assert_eq!(FileMode::from_bits(0o104_044).to_string(), "044");
        for bad in ["", "888", "4755", "+644", "u+x"] {
            assert!(bad.parse::<FileMode>().is_err(), "{bad}");
        }
    }
}
