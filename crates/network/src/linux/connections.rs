//! Deletes tracked connections on the host. The kernel decides their address translation at the
//! first packet, and a UDP flow keeps that decision for as long as it has traffic.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::addressing::{HOST_BLOCK, NODE_BLOCK};

use crate::driver::Translation;
use crate::namespace::Namespace;

/// Deletes the connections that would keep their old path after the translations have changed.
pub(super) fn forget_changed(before: &[Translation], current: &[Translation]) {
    for removed in before.iter().filter(|old| !current.contains(old)) {
        let Translation { address, target, .. } = removed;
        delete_connections(&format!("--dst-nat --reply-src {target} {}", selector(removed)));
        if removed.port.is_none() {
            delete_connections(&format!("--orig-src {target} --reply-dst {address}"));
        }
    }

    for added in current.iter().filter(|new| !before.contains(new)) {
        match added.port {
            Some((Protocol::Tcp, ..)) => {}
            Some((Protocol::Udp, ..)) => delete_connections(&selector(added)),
            None => {
                delete_connections(&selector(added));
                // The guest's own flows have left with the node's address so far.
                delete_connections(&format!("-p udp --orig-src {}", added.target));
            }
        }
    }
}

/// Deletes the connections that began while the host had no rules to translate them.
pub(super) fn forget_untranslated(floating: &[Translation]) {
    let listing = Namespace::HOST.run("conntrack", &["-L", "-f", "ipv4"], "").unwrap_or_default();
    let mut selectors = BTreeSet::new();
    for flow in listing.lines().filter_map(Flow::parse) {
        let Flow { source, destination, .. } = flow;
        let is_internal = HOST_BLOCK.contains(destination) || NODE_BLOCK.contains(destination);
        // Each selector costs a pass over the whole table, so there is one for each guest.
        if HOST_BLOCK.contains(source) && !is_internal && flow.reply_destination == source {
            selectors.insert(format!("--orig-src {source} --reply-dst {source}"));
        }
        for translation in floating.iter().filter(|translation| flow.has_missed(translation)) {
            selectors.insert(format!("{} --reply-src {destination}", selector(translation)));
        }
    }

    selectors.iter().map(String::as_str).for_each(delete_connections);
}

/// A line of `conntrack -L`.
#[derive(Debug, Clone, Copy)]
struct Flow {
    source: Ipv4Addr,
    destination: Ipv4Addr,
    reply_source: Ipv4Addr,
    reply_destination: Ipv4Addr,
}

impl Flow {
    fn parse(line: &str) -> Option<Self> {
        let fields = line.split_whitespace().filter_map(|field| field.split_once('='));
        let mut addresses = fields
            .filter(|(name, _)| matches!(*name, "src" | "dst"))
            .filter_map(|(_, address)| address.parse().ok());
        Some(Self {
            source: addresses.next()?,
            destination: addresses.next()?,
            reply_source: addresses.next()?,
            reply_destination: addresses.next()?,
        })
    }

    fn has_missed(self, translation: &Translation) -> bool {
        self.destination == translation.address && self.reply_source == self.destination
    }
}

/// The options of `conntrack` that select the connections to a translation's external side.
fn selector(translation: &Translation) -> String {
    let Translation { address, port, .. } = translation;
    let address =
        if address.is_unspecified() { String::new() } else { format!("--orig-dst {address}") };
    match port {
        Some((Protocol::Tcp, port, _)) => format!("{address} -p tcp --orig-port-dst {port}"),
        Some((Protocol::Udp, port, _)) => format!("{address} -p udp --orig-port-dst {port}"),
        None => address,
    }
}

fn delete_connections(options: &str) {
    let arguments: Vec<&str> = ["-D"].into_iter().chain(options.split_whitespace()).collect();
    // The program also fails if no connection matches.
    let _ = Namespace::HOST.run("conntrack", &arguments, "");
}
