//! Validates requests, and rewrites headers for the next hop.

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, FORWARDED, HOST, PROXY_AUTHORIZATION, SET_COOKIE, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version};

use super::exchange::Exchange;
use crate::config::{Backend, BackendProtocol};

pub(super) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(super) static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Rejects a request that two servers could read differently. Afterwards `Host` is the only source
/// of the request's host.
///
/// `hyper` has already rejected conflicting lengths. Of a request with both a length and chunked
/// encoding it has removed the length, and it closes that connection after the response.
pub(super) fn normalize(head: &mut Parts) -> Result<(), &'static str> {
    let mut hosts = 0;
    let mut encodings = 0;
    for (name, value) in &head.headers {
        if name == HOST {
            hosts += 1;
            if !is_host(value.as_bytes()) {
                return Err("the Host header is invalid");
            }
        } else if name == TRANSFER_ENCODING {
            encodings += 1;
            if encodings > 1 || !value.as_bytes().eq_ignore_ascii_case(b"chunked") {
                return Err("only the chunked transfer encoding is supported");
            }
        }
    }
    if hosts > 1 {
        return Err("the request has several Host headers");
    }

    match head.uri.authority().map(http::uri::Authority::as_str) {
        Some(host) if is_host(host.as_bytes()) => {
            let host = HeaderValue::from_str(host).map_err(|_| "the host is invalid")?;
            head.headers.insert(HOST, host);
        }
        Some(_) => return Err("the host is invalid"),
        None if hosts == 0 && head.version != Version::HTTP_10 => {
            return Err("the request has no Host header");
        }
        None => {}
    }
    Ok(())
}

fn is_host(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(byte))
}

/// The host without its port.
pub(super) fn host(headers: &HeaderMap) -> &str {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(host, _)| host)
}

pub(super) fn path_and_query(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", PathAndQuery::as_str)
}

pub(super) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// Removes the headers that apply to one connection, and those for which `also` holds.
fn remove_hop_by_hop(headers: &mut HeaderMap, also: impl Fn(&HeaderName) -> bool) {
    let is_removed = |name: &&HeaderName| {
        matches!(**name, CONNECTION | TE | TRANSFER_ENCODING | UPGRADE)
            || matches!(name.as_str(), "keep-alive" | "proxy-connection")
            || also(name)
    };
    let mut names: Vec<HeaderName> = headers.keys().filter(is_removed).cloned().collect();
    if names.contains(&CONNECTION) {
        let listed =
            tokens(headers, &CONNECTION).filter(|token| !matches!(*token, "keep-alive" | "close"));
        names.extend(listed.filter_map(|name| name.parse().ok()).filter(|name| name != HOST));
    }

    for name in names {
        headers.remove(name);
    }
}

/// Whether a client could pass the header off as one that the proxy has set. Some frameworks read
/// `_` as `-`.
pub(super) fn is_forwarding_header(name: &HeaderName) -> bool {
    let text = name.as_str();
    if !text.starts_with('x') {
        return matches!(*name, FORWARDED | PROXY_AUTHORIZATION);
    }

    let text = text.replace('_', "-");
    text.starts_with("x-forwarded-") || text == "x-real-ip"
}

/// Whether an `Upgrade` header may reach a target. Another version of HTTP, also inside TLS, would
/// take later requests past the routes and limits.
fn is_allowed_upgrade(value: &HeaderValue) -> bool {
    let is_allowed = |protocol: &str| {
        let name = protocol.split('/').next().unwrap_or_default().trim();
        let is_http =
            ["h2", "h2c", "http", "tls"].iter().any(|http| name.eq_ignore_ascii_case(http));
        let is_token =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte));
        !name.is_empty() && is_token && !is_http
    };
    value.to_str().is_ok_and(|protocols| protocols.split(',').all(is_allowed))
}

/// Turns a client's request into the one for a target. Returns whether it asks for an upgrade.
pub(super) fn prepare_request(head: &mut Parts, exchange: &Exchange, backend: &Backend) -> bool {
    let session = &exchange.session;
    let is_http2 = backend.protocol == BackendProtocol::Http2;
    let headers = &mut head.headers;

    let mut upgrade = None;
    let mut wants_trailers = false;
    for (name, value) in &*headers {
        match *name {
            UPGRADE => upgrade = Some(value.clone()),
            TE => wants_trailers = value.to_str().is_ok_and(|value| value.contains("trailers")),
            _ => {}
        }
    }
    let can_upgrade = head.version == Version::HTTP_11 && !is_http2;
    let upgrade = upgrade.filter(|protocols| can_upgrade && is_allowed_upgrade(protocols));
    let is_upgrade = upgrade.is_some();

    // Before the proxy adds its own headers, so that a client can neither forge nor remove them.
    remove_hop_by_hop(headers, is_forwarding_header);
    if let Some(protocols) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocols);
    }
    if wants_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }

    let scheme = if exchange.is_secure() { "https" } else { "http" };
    let client = exchange.forwarded.and_then(|named| named.client.to_string().try_into().ok());
    headers.insert(&FORWARDED_FOR, client.unwrap_or_else(|| session.forwarded_for.clone()));
    headers.insert(&FORWARDED_PROTO, HeaderValue::from_static(scheme));

    if head.version == Version::HTTP_10
        && !headers.contains_key(HOST)
        && let Ok(host) = HeaderValue::try_from(session.local.to_string())
    {
        headers.insert(HOST, host);
    }

    if is_http2 {
        address_for_http2(head, if backend.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP });
    } else {
        address_for_http1(head);
    }
    head.extensions.clear();
    is_upgrade
}

fn address_for_http1(head: &mut Parts) {
    if head.uri.authority().is_some() {
        head.uri = head.uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    }

    // HTTP/2 may split the cookies into several fields, and HTTP/1 allows only one.
    if head.version == Version::HTTP_2 && head.headers.get_all(COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<_> =
            head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::try_from(cookies.join(&b"; "[..])) {
            head.headers.insert(COOKIE, joined);
        }
    }
    head.version = Version::HTTP_11;
}

fn address_for_http2(head: &mut Parts, scheme: Scheme) {
    let host = head.headers.remove(HOST).filter(|host| !host.is_empty());
    let builder = Uri::builder().scheme(scheme).path_and_query(path_and_query(&head.uri));
    let authority = host.as_ref().map_or(&b"localhost"[..], HeaderValue::as_bytes);
    if let Ok(uri) = builder.authority(authority).build() {
        head.uri = uri;
    }
    head.version = Version::HTTP_2;
}

pub(super) fn prepare_response(headers: &mut HeaderMap) {
    let is_chunked = headers.keys().any(|name| name == TRANSFER_ENCODING);
    remove_hop_by_hop(headers, |name| is_chunked && name == CONTENT_LENGTH);
}

/// The target hash in a request's sticky cookie.
pub(super) fn sticky_target(headers: &HeaderMap, cookie: &str) -> Option<u64> {
    let values = headers.get_all(COOKIE).into_iter().map(HeaderValue::as_bytes);
    values.flat_map(|value| value.split(|byte| *byte == b';')).find_map(|pair| {
        let value = pair.trim_ascii().strip_prefix(cookie.as_bytes())?.strip_prefix(b"=")?;
        u64::from_str_radix(str::from_utf8(value).ok()?, 16).ok()
    })
}

pub(super) fn set_sticky_target(headers: &mut HeaderMap, cookie: &str, hash: u64, secure: bool) {
    let secure = if secure { "; Secure" } else { "" };
    if let Ok(value) = format!("{cookie}={hash:016x}; Path=/; HttpOnly{secure}").try_into() {
        headers.append(SET_COOKIE, value);
    }
}
