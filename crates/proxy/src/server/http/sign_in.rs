//! Keeps the target connections of a Windows sign-in for their client.
//!
//! NTLM and Negotiate (RFC 4559) authenticate a connection, and not a request. All steps of a
//! sign-in must use one connection, and the target takes every later request on it for that user's.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

use http::{HeaderMap, HeaderName};

use super::upstream::Upstream;
use crate::server::backend::Backend;
use crate::server::target::Target;

/// How the names of these schemes start. IIS also has `Nego2`, and WinRM has `Kerberos`.
const SCHEME_PREFIXES: [&[u8]; 3] = [b"ntlm", b"nego", b"kerberos"];
/// The most idle target connections of one client connection: one for each possible backend.
const BOUND_MAX: usize = 16;

/// Whether the credentials or challenges in a header have a scheme that authenticates a connection.
///
/// It accepts more than the grammar does, as targets may. A false match only prevents sharing.
pub(super) fn has_connection_scheme(headers: &HeaderMap, name: &HeaderName) -> bool {
    let values = headers.get_all(name).into_iter();
    let mut items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.any(|item| {
        let item = item.trim_ascii_start();
        SCHEME_PREFIXES.iter().any(|prefix| {
            item.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        })
    })
}

/// The target connections that belong to one client connection, and are closed with it. The most
/// recently used is last.
#[derive(Default)]
pub(in crate::server) struct BoundConnections(RefCell<Vec<Bound>>);

struct Bound {
    /// A trusted proxy may send the requests of several clients on one connection.
    client: IpAddr,
    target: Rc<Target>,
    /// The generation of the target's pool in which the sign-in took place.
    generation: u64,
    upstream: Upstream,
}

impl Bound {
    fn is_usable(&mut self) -> bool {
        self.generation == self.target.pool().generation() && self.upstream.is_open()
    }
}

impl BoundConnections {
    /// The hash of the backend's target to which the client has a connection.
    pub(super) fn target_in(&self, backend: &Backend, client: IpAddr) -> Option<u64> {
        let connections = self.0.borrow();
        let mut own = connections.iter().rev().filter(|bound| bound.client == client);
        own.find(|bound| backend.contains(&bound.target)).map(|bound| bound.target.hash)
    }

    /// The client's connection to a target. One for HTTP/2 stays available to its other requests.
    pub(super) fn take(&self, target: &Rc<Target>, client: IpAddr) -> Option<Upstream> {
        self.sweep();

        let mut connections = self.0.borrow_mut();
        let index = connections
            .iter()
            .rposition(|bound| bound.client == client && Rc::ptr_eq(&bound.target, target))?;
        if let Upstream::Http2(sender) = &connections[index].upstream {
            return Some(Upstream::Http2(sender.clone()));
        }
        Some(connections.remove(index).upstream)
    }

    /// Keeps a connection for the client's next request, however long that takes: unlike a shared
    /// one, it cannot be replaced without a new sign-in.
    pub(super) fn keep(
        &self,
        target: &Rc<Target>,
        client: IpAddr,
        generation: u64,
        upstream: Upstream,
    ) {
        let mut connections = self.0.borrow_mut();
        if connections.len() == BOUND_MAX {
            connections.remove(0);
        }
        connections.push(Bound { client, target: target.clone(), generation, upstream });
    }

    /// Drops the connections that their target has closed, or whose target has changed.
    pub fn sweep(&self) {
        self.0.borrow_mut().retain_mut(Bound::is_usable);
    }
}
