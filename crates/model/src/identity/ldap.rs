//! The settings of an LDAP or Active Directory provider, and the comparison of group names.

use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};
use crate::secret::Secret;
use crate::units::Seconds;

const LDAP_PORT: u16 = 389;
const LDAPS_PORT: u16 = 636;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LdapSpec {
    /// Replicas of one directory, tried in order: `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]`
    /// for StartTLS.
    pub urls: Vec<String>,
    /// The entry under which users are searched.
    #[schema(example = "DC=corp,DC=example")]
    pub base: String,
    /// The account that searches: a DN, or `user@realm` in Active Directory. Without one, searches
    /// are anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_user: Option<String>,
    /// The password of `bind_user`. It is required again when the URLs or the certificates change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_password: Option<Secret>,
    /// The CA certificates to trust, as PEM. Defaults to those that the voters trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The SHA-256 hash of the only server certificate to accept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// The attribute with the user name. Defaults to `sAMAccountName` in Active Directory, and to
    /// `uid` elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_attribute: Option<String>,
    /// An LDAP filter. A user who does not match it is blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_filter: Option<String>,
    /// The entry under which groups are searched. Defaults to the domain in Active Directory, and
    /// to `base` elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_base: Option<String>,
    /// How often the accounts and groups of known users are checked. Defaults to one minute.
    #[serde(default = "default_sync_interval")]
    pub sync_interval: Seconds,
}

fn default_sync_interval() -> Seconds {
    Seconds(60)
}

/// The address of a directory server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LdapUrl {
    pub host: String,
    pub port: u16,
    /// The connection starts in plain text, and changes to TLS before anything else is sent.
    pub start_tls: bool,
}

impl LdapUrl {
    /// Parses `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for StartTLS.
    pub fn parse(url: &str) -> Result<Self> {
        let invalid = |reason: &str| {
            Error::invalid("spec.ldap.urls", format!("{url:?} {reason}"))
                .hint("write ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS")
        };

        let lower_case = url.to_ascii_lowercase();
        let (start_tls, rest) = match lower_case.split_once("://") {
            Some(("ldap", rest)) => (true, rest),
            Some(("ldaps", rest)) => (false, rest),
            _ => return Err(invalid("is not an LDAP URL")),
        };

        let authority = rest.strip_suffix('/').unwrap_or(rest);
        let bracketed = authority.strip_prefix('[').and_then(|rest| rest.split(']').next());
        if bracketed.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()) {
            return Err(invalid("has an IPv6 address; use the server's host name"));
        }

        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
            None => (authority, Some(if start_tls { LDAP_PORT } else { LDAPS_PORT })),
        };
        let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        match port {
            Some(port) if !host.is_empty() && host.bytes().all(is_host_byte) => {
                Ok(Self { host: host.to_owned(), port, start_tls })
            }
            _ => Err(invalid("must have only a host and a port")),
        }
    }
}

/// A user as a directory describes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryUser {
    /// The entry's UUID, which survives a rename and a move.
    pub subject: String,
    pub dn: String,
    pub login: String,
    pub full_name: String,
    pub email: String,
    /// Why the account may not be used.
    pub disabled_reason: Option<String>,
    /// The only reason is that it does not match the user filter.
    pub is_excluded: bool,
}

/// The form in which the names and DNs of groups are compared: in lower case, without the spaces
/// around separators, and with one spelling of each escaped character (RFC 4514, section 2.4).
pub fn canonical_group(group: &str) -> String {
    if !group.contains('=') {
        return group.trim_matches(' ').to_lowercase();
    }

    let mut canonical = String::new();
    let mut part = Vec::new();
    let mut rest = group.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'\\' => part.extend(take_escaped(&mut rest)),
            b',' | b'+' | b'=' => {
                push_part(&mut canonical, &std::mem::take(&mut part));
                canonical.push(char::from(byte));
            }
            _ => part.push(byte),
        }
    }
    push_part(&mut canonical, &part);
    canonical
}

/// Reads what follows a backslash: two hex digits, or the character itself.
fn take_escaped(rest: &mut &[u8]) -> Option<u8> {
    let digits = rest.get(..2).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    let decoded =
        digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
    let byte = decoded.or(rest.first().copied())?;
    *rest = &rest[if decoded.is_some() { 2 } else { 1 }..];
    Some(byte)
}

fn push_part(canonical: &mut String, part: &[u8]) {
    for letter in String::from_utf8_lossy(part).trim_matches(' ').to_lowercase().chars() {
        if matches!(letter, '\\' | ',' | '+' | '=') {
            canonical.push('\\');
        }
        canonical.push(letter);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_only_a_scheme_a_host_and_a_port() {
        let parse = |url| LdapUrl::parse(url).map(|url| (url.host, url.port, url.start_tls));
        assert_eq!(parse("LDAPS://DC1.corp/").unwrap(), ("dc1.corp".into(), 636, false));
        assert_eq!(parse("ldap://10.0.0.1:3268").unwrap(), ("10.0.0.1".into(), 3268, true));
        for bad in ["dc1", "ldap://", "ldapi://a", "ldap://a/dc=b", "ldap://u@a", "ldap://a:0"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(parse("ldaps://[::1]:636").unwrap_err().message.contains("host name"));
    }

    #[test]
    fn spellings_of_one_dn_are_equal_and_other_dns_differ() {
        let expected = canonical_group(r"cn=ops\, köln,ou=groups");
        assert_eq!(canonical_group(r"CN = Ops\2C K\C3\96ln, OU=Groups"), expected);
        assert_ne!(canonical_group("cn=ops, köln,ou=groups"), expected);
        assert_ne!(canonical_group(r"cn=a\,ou\=b"), canonical_group("cn=a,ou=b"));
        assert_ne!(canonical_group("admins\u{a0}"), "admins");
        assert_ne!(canonical_group("cn=admins\u{a0},ou=b"), "cn=admins,ou=b");
        assert_eq!(canonical_group("Domain Admins"), "domain admins");
        assert_eq!(canonical_group("cn=a\\"), "cn=a");
    }
}
