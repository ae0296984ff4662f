//! Record keys: opaque strings, sorted in byte order.
//!
//! The part before the first `#` is the object key. Records with the same object key belong to one
//! object: index lookups select them together and watches deliver them together. To keep an
//! object's records adjacent, no key may contain a byte below `#` (space, `!`, `"`, control
//! characters).

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub const SECTION_MARK: char = '#';

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(Arc<str>);

impl Key {
    pub fn new(text: impl AsRef<str>) -> Self {
        Self(text.as_ref().into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The object key: the part before `#`, or the whole key if it has no section.
    pub fn object_key(&self) -> &str {
        self.0.split_once(SECTION_MARK).map_or(&self.0, |(object, _)| object)
    }

    /// The section name: the part after `#`.
    pub fn section(&self) -> Option<&str> {
        self.0.split_once(SECTION_MARK).map(|(_, section)| section)
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<String> for Key {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}
