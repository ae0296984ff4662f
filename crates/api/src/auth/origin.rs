//! `Host` and `Origin` checks. They block DNS rebinding, and cross-origin writes and WebSockets
//! that would use a user's session.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{Method, header};
use novacron_model::{Code, Error};

use crate::problem::{ApiError, ApiResult};
use crate::state::Api;

/// Checks both headers of a request that came over TCP.
pub fn check(api: &Api, local: SocketAddr, request: &Request) -> ApiResult<()> {
    let headers = request.headers();
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = hosts.next().and_then(|value| value.to_str().ok());
    let is_repeated = hosts.next().is_some();
    let host = match host {
        Some(host) if !is_repeated => host,
        _ => {
            let error = Error::new(Code::Invalid, "the request needs one Host header");
            return Err(ApiError::malformed(error.at("Host")));
        }
    };

    let uri_host = request.uri().authority().map_or(host, |authority| authority.as_str());
    if !is_own_host(api, local.ip(), host) || !is_own_host(api, local.ip(), uri_host) {
        return Err(denied("this server does not accept that host name", "Host"));
    }

    // Browsers hide the response to a cross-origin read, but not the frames of a WebSocket.
    let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    let is_upgrade = headers.contains_key(header::UPGRADE);
    if is_read && !is_upgrade {
        return Ok(());
    }

    for origin in headers.get_all(header::ORIGIN) {
        let authority = origin.to_str().ok().and_then(|text| {
            text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))
        });
        if !authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host)) {
            return Err(denied("cross-origin requests are not allowed", "Origin"));
        }
    }
    Ok(())
}

fn denied(message: &str, field: &str) -> ApiError {
    Error::new(Code::Denied, message)
        .at(field)
        .hint("add the name to `hosts` in the server's configuration")
        .into()
}

/// Whether `Host` names this server: the connected address, any loopback address on a loopback
/// connection, or a configured name or address. The port is ignored because tunnels change it.
fn is_own_host(api: &Api, local: IpAddr, authority: &str) -> bool {
    let name = without_port(authority);
    if let Ok(address) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        let same = address.to_canonical() == local.to_canonical();
        // Behind NAT, such as a published container port, clients use another address.
        let listed = |known: &String| known.trim_matches(['[', ']']).parse() == Ok(address);
        return same
            || api.names.iter().any(listed)
            || (address.is_loopback() && local.to_canonical().is_loopback());
    }

    let name = name.trim_end_matches('.');
    name.eq_ignore_ascii_case("localhost")
        || api.names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn without_port(authority: &str) -> &str {
    let Some((name, port)) = authority.rsplit_once(':') else { return authority };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    let is_bare_ipv6 = name.ends_with(':') || (name.contains(':') && !name.starts_with('['));
    if is_port && !is_bare_ipv6 { name } else { authority }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_cut_off_names_and_addresses() {
        for (authority, name) in [
            ("localhost:7600", "localhost"),
            ("localhost", "localhost"),
            ("127.0.0.1:80", "127.0.0.1"),
            ("[::1]:7600", "[::1]"),
            ("[::1]", "[::1]"),
            ("::1", "::1"),
        ] {
            assert_eq!(without_port(authority), name, "{authority}");
        }
    }
}
