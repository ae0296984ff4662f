//! The host names and addresses of this server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::config::ApiConfig;

/// The server's own paths start with these. A request below a public URL that did too could be read
/// in two ways.
const OWN_PATHS: [&str; 7] = ["v1", "api", "graphql", "metrics", "assets", "healthz", "readyz"];

/// Names allowed in a `Host` header in addition to addresses and `localhost`.
pub fn of_this_machine(config: &ApiConfig) -> Vec<String> {
    let mut names = config.hosts.clone();
    names.extend(config.public_url.as_deref().and_then(host_of));
    if config.listen.iter().any(|address| !address.ip().is_loopback()) {
        names.extend(host_name());
    }
    names
}

/// The console's URL: the first listen address, with a host name in place of a wildcard.
pub fn base_url(config: &ApiConfig, addresses: &[SocketAddr]) -> String {
    if let Some(url) = &config.public_url {
        return url.trim_end_matches('/').to_owned();
    }

    let Some(address) = addresses.first() else { return String::new() };
    let scheme = if address.ip().is_loopback() { "http" } else { "https" };
    if !address.ip().is_unspecified() {
        return format!("{scheme}://{address}");
    }

    let name = config.hosts.first().cloned().or_else(host_name);
    let name = name.unwrap_or_else(|| "localhost".to_owned());
    format!("{scheme}://{name}:{}", address.port())
}

/// Every name and address that a certificate for these listeners should carry.
pub fn for_certificate(config: &ApiConfig, addresses: &[SocketAddr]) -> Vec<String> {
    let mut names = vec!["localhost".to_owned()];
    names.extend(of_this_machine(config));
    for address in addresses.iter().map(SocketAddr::ip) {
        if address.is_unspecified() {
            names.extend(local_addresses().iter().map(ToString::to_string));
        } else {
            names.push(address.to_string());
        }
    }

    names.sort();
    names.dedup();
    names
}

/// Whether the URL is a valid base for links: scheme, host, and an optional port and path.
pub fn is_public_url(url: &str) -> bool {
    let is_plain = |segment: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._~-".contains(&byte);
        segment.bytes().all(allowed) && !["", ".", ".."].contains(&segment)
    };

    let Some((_, path)) = split(url) else { return false };
    if host_of(url).is_none() {
        return false;
    }

    let mut segments = path.split('/').skip(1);
    segments.clone().all(is_plain)
        && segments.next().is_none_or(|first| !OWN_PATHS.contains(&first))
}

/// The path of the public URL, without a final slash.
pub fn base_path(config: &ApiConfig) -> &str {
    config.public_url.as_deref().and_then(split).map_or("", |(_, path)| path)
}

/// The authority of a URL, and its path without a final slash.
fn split(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    Some(rest.split_at(rest.find('/').unwrap_or(rest.len())))
}

fn host_of(url: &str) -> Option<String> {
    let authority: http::uri::Authority = split(url)?.0.parse().ok()?;
    let plain = !authority.as_str().contains('@') && !authority.host().is_empty();
    plain.then(|| authority.host().to_owned())
}

fn host_name() -> Option<String> {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_str().ok()?.to_ascii_lowercase();
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    (!name.is_empty() && name.bytes().all(plain)).then_some(name)
}

/// The addresses of this machine's interfaces, from procfs.
fn local_addresses() -> Vec<IpAddr> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let mut found = vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    found.extend(ipv4_of(&read("/proc/net/fib_trie")).into_iter().map(IpAddr::V4));
    found.extend(ipv6_of(&read("/proc/net/if_inet6")).into_iter().map(IpAddr::V6));
    found
}

/// Leaves of the routing trie that are marked as this host's own.
fn ipv4_of(trie: &str) -> Vec<Ipv4Addr> {
    let mut last: Option<Ipv4Addr> = None;
    let mut found = Vec::new();
    for line in trie.lines().map(str::trim) {
        if let Some(leaf) = line.strip_prefix("|-- ") {
            last = leaf.parse().ok();
        } else if line.starts_with("/32 host LOCAL") {
            found.extend(last);
        }
    }
    found.sort();
    found.dedup();
    found
}

/// 32 hex digits at the start of each line.
fn ipv6_of(table: &str) -> Vec<Ipv6Addr> {
    let digits = table.lines().filter_map(|line| line.split_whitespace().next());
    digits.filter_map(|text| u128::from_str_radix(text, 16).ok()).map(Ipv6Addr::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_url_has_a_host_and_a_plain_path() {
        for good in [
            "https://nova.example.org",
            "https://nova.example.org:8443/",
            "http://[::1]:80",
            "https://a/b/c/",
        ] {
            assert!(is_public_url(good), "{good}");
        }
        let paths =
            ["https://a/v1", "https://a//b", "https://a/..", "https://a/b?c", "https://a/\""];
        for bad in
            ["nova.example.org", "https://", "https://u@a", "ftp://a"].into_iter().chain(paths)
        {
            assert!(!is_public_url(bad), "{bad}");
        }
    }

    #[test]
    fn own_addresses_are_read_from_the_routing_trie() {
        let trie = "Local:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.1.2.3\n        /32 host LOCAL\n     \
                    |-- 10.1.2.255\n        /32 link BROADCAST\n";
        assert_eq!(ipv4_of(trie), [Ipv4Addr::new(10, 1, 2, 3)]);
        let table = "fe800000000000000000000000000001 02 40 20 80 eth0\n";
        assert_eq!(ipv6_of(table), ["fe80::1".parse::<Ipv6Addr>().unwrap()]);
    }
}
