//! Cluster URLs: `https://HOST[:PORT]`, or `http://` on loopback.

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use rustls::ClientConfig;

use crate::failure::{Failure, Result};
use crate::transport::Endpoint;

/// The default port of the API and the web console.
const PORT: u16 = 7600;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub secure: bool,
    /// Host name or IP address; an IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
}

impl FromStr for Address {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Failure::usage(format!("\"{text}\" is not the URL of a cluster"))
                .hint(format!("write https://HOST:{PORT}"))
        };

        let (secure, rest) = match text.split_once("://") {
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            _ => return Err(invalid()),
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.contains(['/', '?', '#', '@']) {
            return Err(invalid());
        }

        let uri: http::uri::Authority = authority.parse().map_err(|_| invalid())?;
        let host = uri.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        // `Authority` reports an invalid port as none.
        let has_port = authority != uri.host();
        let port = match (uri.port(), has_port) {
            (None, false) => PORT,
            (Some(port), _) => port.as_str().parse().map_err(|_| invalid())?,
            (None, true) => return Err(invalid()),
        };
        if host.is_empty() || port == 0 {
            return Err(invalid());
        }

        let address = Self { secure, host, port };
        if !secure && !address.is_loopback() {
            return Err(Failure::usage(format!("{text} would send your token in the clear")).hint(
                "write https://, or reach the machine through `ssh -L 7600:127.0.0.1:7600 HOST`",
            ));
        }
        Ok(address)
    }
}

impl Address {
    fn is_loopback(&self) -> bool {
        self.host == "localhost"
            || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// `HOST:PORT`
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Builds the endpoint. `config` is called only for an `https` address.
    pub fn endpoint(&self, config: impl FnOnce() -> Result<Arc<ClientConfig>>) -> Result<Endpoint> {
        let authority = self.authority();
        if !self.secure {
            return Ok(Endpoint::Plain { authority });
        }
        Ok(Endpoint::Tls { authority, host: self.host.clone(), config: config()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_read_as_people_write_them() {
        let read = |text: &str| text.parse::<Address>().map(|address| address.authority());
        assert_eq!(read("https://n1.example.org"), Ok("n1.example.org:7600".into()));
        assert_eq!(read("https://10.0.0.1:443/"), Ok("10.0.0.1:443".into()));
        assert_eq!(read("https://[2001:db8::1]:7600"), Ok("[2001:db8::1]:7600".into()));
        assert_eq!(read("http://127.0.0.1:7601"), Ok("127.0.0.1:7601".into()));
        assert_eq!(read("http://[::1]"), Ok("[::1]:7600".into()));
        for bad in
            ["", "n1", "ftp://n1", "https://", "https://n1/path", "https://u@n1", "https://n1:"]
        {
            assert_eq!(read(bad).unwrap_err().exit, 2, "{bad}");
        }
    }

    #[test]
    fn an_invalid_port_does_not_become_the_default() {
        for bad in ["https://n1:76000", "https://n1:x", "https://[::1]:76000"] {
            assert_eq!(bad.parse::<Address>().unwrap_err().exit, 2, "{bad}");
        }
    }

    #[test]
    fn a_token_is_never_sent_in_the_clear() {
        let failure = "http://10.0.0.1:7600".parse::<Address>().unwrap_err();
        assert!(failure.message.contains("in the clear"), "{failure}");
        assert!("http://localhost.evil.org".parse::<Address>().is_err());
    }
}
