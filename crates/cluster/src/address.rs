//! Determines the address that this node advertises to its peers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use novacron_model::Result;

/// The advertised address: `configured`, with the bound port if it has none; otherwise the bound
/// address; or, if that is a wildcard, the source address of the default route.
pub fn advertised(configured: Option<&str>, bound: SocketAddr) -> Result<String> {
    let Some(configured) = configured else {
        let ip = if bound.ip().is_unspecified() { default_route() } else { bound.ip() };
        return Ok(SocketAddr::new(ip, bound.port()).to_string());
    };

    // This comes first, because the colons of an IPv6 address do not mean that it has a port.
    if let Ok(ip) = configured.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, bound.port()).to_string());
    }

    let address = if configured.contains(':') {
        configured.to_owned()
    } else {
        format!("{configured}:{}", bound.port())
    };
    novacron_model::cluster::member::check_address("advertise", &address)?;
    Ok(address)
}

/// The source address of the default route. No packet is sent: connecting a UDP socket only looks
/// up the route.
fn default_route() -> IpAddr {
    let looked_up = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
        socket.local_addr()
    });
    looked_up.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |address| address.ip())
}

/// Whether a `HOST:PORT` address is on loopback.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_address_overrides_the_bound_address() {
        let bound: SocketAddr = "10.0.0.7:7601".parse().unwrap();
        let address = |configured| advertised(configured, bound).unwrap();
        assert_eq!(address(None), "10.0.0.7:7601");
        assert_eq!(address(Some("10.9.9.9")), "10.9.9.9:7601");
        assert_eq!(address(Some("fd00::1")), "[fd00::1]:7601");
        assert_eq!(address(Some("node-a.example:9000")), "node-a.example:9000");
        assert_eq!(address(Some("node-a.example")), "node-a.example:7601");
        assert!(advertised(Some("no host:1"), bound).is_err());
    }

    #[test]
    fn loopback_is_recognized_in_every_form() {
        for address in ["127.0.0.1:7601", "localhost:7601", "[::1]:7601", "127.8.8.8:1"] {
            assert!(is_loopback(address), "{address}");
        }
        for address in ["10.0.0.1:7601", "node.example:7601", "[fd00::1]:7601"] {
            assert!(!is_loopback(address), "{address}");
        }
    }
}
