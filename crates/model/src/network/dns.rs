//! The DNS settings that a managed network gives its guests.

use std::net::IpAddr;

use super::NetworkSpec;
use super::addressing::RESERVED;
use crate::error::{Error, Result};

/// The C library uses no more.
const SERVERS_MAX: usize = 3;
const DOMAINS_MAX: usize = 5;
/// With the network's own domain, the list must fit into one DHCP option of 255 bytes.
const DOMAINS_LENGTH_MAX: usize = 170;
const LABEL_LENGTH_MAX: usize = 63;

/// The domain in which a network's guests have their names.
pub fn domain(network: &str) -> String {
    format!("{network}.internal")
}

impl NetworkSpec {
    /// The search list of the guests. It starts with their own domain, unless the spec places that.
    pub fn search_list(&self, network: &str) -> Vec<String> {
        let own = Some(domain(network)).filter(|own| !self.search_domains.contains(own));
        own.into_iter().chain(self.search_domains.iter().cloned()).collect()
    }

    pub(super) fn check_dns(&self) -> Result<()> {
        self.check_dns_servers().map_err(|message| Error::invalid("spec.dns_servers", message))?;
        check_domains(&self.search_domains)
            .map_err(|message| Error::invalid("spec.search_domains", message))
    }

    fn check_dns_servers(&self) -> Result<(), String> {
        if self.dns_servers.len() > SERVERS_MAX {
            return Err(format!("a network has at most {SERVERS_MAX} DNS servers"));
        }
        for server in &self.dns_servers {
            if !is_reachable(*server) {
                return Err(format!("guests cannot reach a DNS server at {server}"));
            }
            if server.is_ipv6() && self.subnet6.is_none() {
                return Err(format!("DNS server {server} needs an IPv6 subnet"));
            }
        }
        Ok(())
    }
}

fn is_reachable(server: IpAddr) -> bool {
    match server {
        IpAddr::V4(_) => !RESERVED.iter().any(|block| block.contains(server)),
        IpAddr::V6(server) => {
            !(server.is_unspecified()
                || server.is_loopback()
                || server.is_multicast()
                || server.is_unicast_link_local())
        }
    }
}

fn check_domains(domains: &[String]) -> Result<(), String> {
    if domains.len() > DOMAINS_MAX || domains.concat().len() > DOMAINS_LENGTH_MAX {
        return Err(format!(
            "a network has at most {DOMAINS_MAX} search domains, with {DOMAINS_LENGTH_MAX} \
             characters in all"
        ));
    }
    match domains.iter().find(|domain| !is_domain(domain)) {
        Some(domain) => Err(format!("{domain:?} is not a domain name such as corp.example")),
        None => Ok(()),
    }
}

/// The last label starts with a letter, so that no program reads the name as an address.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_LENGTH_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    text.split('.').all(is_label) && last.starts_with(|first: char| first.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn spec(field: &str, value: Value) -> NetworkSpec {
        let mut spec = json!({"kind": "managed", "subnet": "10.10.0.0/24"});
        spec[field] = value;
        from_value(spec).unwrap()
    }

    #[test]
    fn only_domain_names_and_reachable_servers_are_accepted() {
        for bad in ["", "a b", "a,b", "a\nb", "a..b", "-a.b", "10.0.0.1", "a#b", "bücher.example"]
        {
            assert!(spec("search_domains", json!([bad])).check().is_err(), "{bad}");
        }
        for bad in ["0.0.0.0", "127.0.0.53", "::ffff:127.0.0.1", "240.0.0.1", "2001:db8::53"] {
            assert!(spec("dns_servers", json!([bad])).check().is_err(), "{bad}");
        }
        assert_eq!(spec("dns_servers", json!(["10.10.0.1", "::ffff:192.0.2.53"])).check(), Ok(()));
    }

    #[test]
    fn the_own_domain_is_searched_first_unless_it_is_listed() {
        let list = |domains: Value| spec("search_domains", domains).search_list("app").join(" ");
        assert_eq!(list(json!(["corp.example"])), "app.internal corp.example");
        assert_eq!(list(json!(["corp.example", "app.internal"])), "corp.example app.internal");
    }
}
