//! An entry's attributes, and values in search filters.

use std::collections::BTreeMap;
use std::fmt::Write;

use ldap3::SearchEntry;

#[derive(Debug, Clone, Default)]
pub(crate) struct Entry {
    pub dn: String,
    /// By the attribute's name in lower case.
    values: BTreeMap<String, Vec<Vec<u8>>>,
}

/// The library sorts values by whether they are UTF-8, which a GUID can be by chance.
impl From<SearchEntry> for Entry {
    fn from(entry: SearchEntry) -> Self {
        let texts = entry.attrs.into_iter().map(|(name, texts)| {
            (name, texts.into_iter().map(String::into_bytes).collect::<Vec<_>>())
        });
        let all = texts.chain(entry.bin_attrs);
        Self { dn: entry.dn, values: all.map(|(name, all)| (name.to_lowercase(), all)).collect() }
    }
}

impl Entry {
    fn all(&self, attribute: &str) -> &[Vec<u8>] {
        self.values.get(&attribute.to_lowercase()).map_or(&[], Vec::as_slice)
    }

    pub fn bytes(&self, attribute: &str) -> Option<&[u8]> {
        self.all(attribute).first().map(Vec::as_slice)
    }

    pub fn texts(&self, attribute: &str) -> Vec<&str> {
        self.all(attribute).iter().filter_map(|value| str::from_utf8(value).ok()).collect()
    }

    pub fn text(&self, attribute: &str) -> Option<&str> {
        str::from_utf8(self.bytes(attribute)?).ok()
    }

    pub fn number(&self, attribute: &str) -> Option<i64> {
        self.text(attribute)?.parse().ok()
    }
}

/// The filter `(attribute=value)`. All bytes but letters and digits are escaped (RFC 4515).
pub(crate) fn equals(attribute: &str, value: impl AsRef<[u8]>) -> String {
    format!("({attribute}={})", escape(value.as_ref()))
}

pub(crate) fn escape(value: &[u8]) -> String {
    value.iter().fold(String::new(), |mut escaped, &byte| {
        if byte.is_ascii_alphanumeric() || byte == b'-' {
            escaped.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\{byte:02x}");
        }
        escaped
    })
}
