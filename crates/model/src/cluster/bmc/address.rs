//! The URL of a BMC.

use std::fmt;

use crate::cluster::member::check_address;
use crate::error::{Error, Result};

const URL_BYTES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BmcProtocol {
    Redfish,
    Ipmi,
}

/// A parsed URL. Two spellings of one address are displayed alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BmcAddress {
    pub protocol: BmcProtocol,
    /// In lower case. An IPv6 address has its brackets.
    pub host: String,
    pub port: u16,
    /// The path of a Redfish system, if the URL names one.
    pub system: Option<String>,
}

impl BmcAddress {
    pub fn parse(url: &str) -> Result<Self> {
        let message = "the BMC's URL must be redfish://HOST[:PORT][/PATH] or ipmi://HOST[:PORT]";
        Self::try_parse(url)
            .ok_or_else(|| Error::invalid("spec.url", message).hint("such as redfish://10.0.9.2"))
    }

    fn try_parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").filter(|_| url.len() <= URL_BYTES_MAX)?;
        let (protocol, default_port) = match scheme {
            "redfish" => (BmcProtocol::Redfish, 443),
            "ipmi" => (BmcProtocol::Ipmi, 623),
            _ => return None,
        };

        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let mut authority = authority.to_ascii_lowercase();
        if authority.ends_with(']') || !authority.contains(':') {
            authority = format!("{authority}:{default_port}");
        }
        check_address("spec.url", &authority).ok()?;
        let (host, port) = authority.rsplit_once(':')?;

        let system = match path.trim_end_matches('/') {
            "" => None,
            "redfish/v1" if protocol == BmcProtocol::Redfish => None,
            path if protocol == BmcProtocol::Redfish && is_plain(path) => Some(format!("/{path}")),
            _ => return None,
        };

        Some(Self { protocol, host: host.to_owned(), port: port.parse().ok()?, system })
    }
}

fn is_plain(path: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    path.split('/').all(|part| !matches!(part, "" | "." | "..") && part.chars().all(is_allowed))
}

impl fmt::Display for BmcAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.protocol == BmcProtocol::Redfish { "redfish" } else { "ipmi" };
        let system = self.system.as_deref().unwrap_or_default();
        write!(f, "{scheme}://{}:{}{system}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_get_their_default_port_and_lose_their_final_slash() {
        for (url, normalized) in [
            ("redfish://BMC.example.com/", "redfish://bmc.example.com:443"),
            ("redfish://10.0.9.2:8443/redfish/v1/", "redfish://10.0.9.2:8443"),
            ("redfish://b/redfish/v1/Systems/Sys.1/", "redfish://b:443/redfish/v1/Systems/Sys.1"),
            ("ipmi://[2001:db8::2]", "ipmi://[2001:db8::2]:623"),
            ("ipmi://[2001:db8::2]:6230", "ipmi://[2001:db8::2]:6230"),
        ] {
            assert_eq!(BmcAddress::parse(url).unwrap().to_string(), normalized);
        }
    }

    #[test]
    fn other_urls_are_refused() {
        let urls = "10.0.9.2 https://b redfish:// redfish://user:secret@b redfish://b:0 ipmi://b/x \
                    ipmi://-o redfish://b/a?x redfish://b//a redfish://b/../a ipmi://2001:db8::2";
        for url in urls.split_whitespace() {
            let error = BmcAddress::parse(url).unwrap_err();
            assert!(!error.message.contains("secret"), "{url}");
        }
    }
}
