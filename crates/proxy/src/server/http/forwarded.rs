//! Reads the client's address and scheme from the headers of a trusted HTTP proxy.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;

use super::headers::{FORWARDED_FOR, FORWARDED_PROTO};
use crate::config::Source;

/// The client of a request that has come through a trusted proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Forwarded {
    pub client: IpAddr,
    /// Whether the client has used HTTPS, if the proxy says so.
    pub is_secure: Option<bool>,
}

impl Forwarded {
    /// Each proxy appends its peer, and the client can write anything before that. So the client is
    /// the last address that is not a trusted proxy. Returns `None` if `peer` is not trusted.
    pub fn read(headers: &HeaderMap, peer: IpAddr, trusted: &[Source]) -> Option<Self> {
        let is_trusted = |address: IpAddr| trusted.iter().any(|source| source.contains(address));
        if !is_trusted(peer) {
            return None;
        }

        let values = headers.get_all(&FORWARDED_FOR).into_iter().rev();
        let entries = values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        for address in entries.map_while(parse_address) {
            client = address;
            if !is_trusted(address) {
                break;
            }
        }

        let scheme = headers.get_all(&FORWARDED_PROTO).into_iter().next_back();
        let is_secure = scheme.and_then(|scheme| match scheme.as_bytes() {
            b"https" | b"wss" => Some(true),
            b"http" | b"ws" => Some(false),
            _ => None,
        });
        Some(Self { client, is_secure })
    }
}

/// Some proxies add the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    text.parse().ok().or_else(with_port).map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(peer: &str, values: &[&str]) -> Option<String> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(&FORWARDED_FOR, value.parse().unwrap());
        }
        let trusted = [Source::try_from("10.0.0.0/8".to_owned()).unwrap()];
        let forwarded = Forwarded::read(&headers, peer.parse().unwrap(), &trusted)?;
        Some(forwarded.client.to_string())
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        assert_eq!(client("192.0.2.1", &["192.0.2.7"]), None);
        let cases: [(&[&str], &str); 7] = [
            (&[], "10.0.0.1"),
            (&["203.0.113.9, 192.0.2.7, 10.0.0.2"], "192.0.2.7"),
            (&["203.0.113.9", "192.0.2.7"], "192.0.2.7"),
            (&["192.0.2.7, unknown"], "10.0.0.1"),
            (&["192.0.2.7:4711"], "192.0.2.7"),
            (&["[2001:db8::1]:4711"], "2001:db8::1"),
            (&["192.0.2.7, ::ffff:10.0.0.2"], "192.0.2.7"),
        ];
        for (values, expected) in cases {
            assert_eq!(client("10.0.0.1", values).unwrap(), expected, "{values:?}");
        }
    }
}
