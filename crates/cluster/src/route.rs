//! Named node-to-node routes: HTTP endpoints on the cluster port of replicas and workers.
//!
//! A route named `NAME` serves `/member/NAME` and the paths below it. The caller is authenticated
//! by its certificate before the route runs. [`crate::PeerDirectory::request`] calls a route.
//! Nodes of older releases reject an unknown route with an error status, so gate calls to a new
//! route on the cluster version.
//!
//! To add a route, implement [`Route`], which also declares whether workers may call it, and return
//! it from its service's `routes`. The module `images` is an example.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use novacron_model::{Error, Result};
use novacron_raft::transport::{Body, refuse};
use parking_lot::RwLock;

use crate::PeerCaller;
use crate::check_in::CHECK_IN;
use crate::keys::KEY;
use crate::leases::LEASE;
use crate::messages::JOIN;
use crate::trusted_cas::CA;

const PREFIX: &str = "/member/";

/// The members that may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Every member. Workers are not trusted, so the route must limit what it does for them.
    Members,
    /// Only members that are known to hold a replica.
    Replicas,
}

impl Callers {
    fn allows(self, caller: &PeerCaller) -> bool {
        self == Self::Members || (caller.replica && caller.node.is_some())
    }
}

/// An endpoint that other members call.
#[async_trait]
pub trait Route: Send + Sync {
    /// One path segment. It is part of the wire protocol.
    fn name(&self) -> &'static str;

    fn method(&self) -> Method;

    fn callers(&self) -> Callers;

    /// Handles a request. `subpath` is the path after `/member/NAME/`. The route must limit how
    /// much of `body` it reads.
    async fn handle(&self, caller: PeerCaller, subpath: &str, body: Incoming) -> Response<Body>;
}

/// The path of the route with this name.
pub fn path(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// The routes of one node, by name.
pub(crate) struct RouteTable(RwLock<BTreeMap<&'static str, Arc<dyn Route>>>);

impl RouteTable {
    pub fn new(built_in: impl IntoIterator<Item = Arc<dyn Route>>) -> Self {
        Self(RwLock::new(built_in.into_iter().map(|route| (route.name(), route)).collect()))
    }

    pub fn add(&self, route: Arc<dyn Route>) -> Result<()> {
        let name = route.name();
        if name.is_empty() || name.contains('/') {
            return Err(Error::internal(format!("route name \"{name}\" is not one path segment")));
        }

        let is_reserved = [JOIN, KEY, CA, LEASE, CHECK_IN].contains(&path(name).as_str());
        let mut routes = self.0.write();
        if is_reserved || routes.contains_key(name) {
            return Err(Error::internal(format!("route name \"{name}\" is already in use")));
        }
        routes.insert(name, route);
        Ok(())
    }

    pub fn find(&self, method: &Method, path: &str) -> Option<RouteMatch> {
        let path = path.strip_prefix(PREFIX)?;
        let (name, subpath) = path.split_once('/').unwrap_or((path, ""));

        let route = self.0.read().get(name)?.clone();
        if route.method() != *method {
            return None;
        }
        Some(RouteMatch { route, subpath: subpath.to_owned() })
    }
}

/// The route that a request addresses.
pub(crate) struct RouteMatch {
    route: Arc<dyn Route>,
    subpath: String,
}

impl RouteMatch {
    /// Runs the route if the caller may use it.
    pub async fn handle(self, caller: PeerCaller, body: Incoming) -> Response<Body> {
        if !self.route.callers().allows(&caller) {
            return refuse(StatusCode::FORBIDDEN, "only a replica may call this endpoint");
        }
        self.route.handle(caller, &self.subpath, body).await
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::Name;

    use super::*;

    struct Named(&'static str);

    #[async_trait]
    impl Route for Named {
        fn name(&self) -> &'static str {
            self.0
        }

        fn method(&self) -> Method {
            Method::GET
        }

        fn callers(&self) -> Callers {
            Callers::Members
        }

        async fn handle(&self, _: PeerCaller, _: &str, _: Incoming) -> Response<Body> {
            refuse(StatusCode::NOT_FOUND, self.0)
        }
    }

    #[test]
    fn route_matches_its_method_and_whole_name() {
        let table = RouteTable::new([]);
        table.add(Arc::new(Named("images"))).unwrap();
        let subpath = |method, path| table.find(&method, path).map(|found| found.subpath);
        assert_eq!(subpath(Method::GET, "/member/images/pool/uid").unwrap(), "pool/uid");
        assert_eq!(subpath(Method::GET, "/member/images").unwrap(), "");
        assert_eq!(subpath(Method::POST, "/member/images"), None);
        assert_eq!(subpath(Method::GET, "/member/images2"), None);
        assert_eq!(subpath(Method::GET, "/worker/images"), None);
    }

    #[test]
    fn duplicate_reserved_and_malformed_names_are_rejected() {
        let table = RouteTable::new([]);
        table.add(Arc::new(Named("images"))).unwrap();
        for name in ["images", "join", "key", "lease", "", "a/b"] {
            assert!(table.add(Arc::new(Named(name))).is_err(), "{name}");
        }
    }

    #[test]
    fn replica_route_rejects_workers_and_unlisted_members() {
        let caller = |node, replica| PeerCaller { node: Name::new(node).ok(), replica };
        assert!(Callers::Replicas.allows(&caller("n1", true)));
        assert!(!Callers::Replicas.allows(&caller("n1", false)));
        assert!(!Callers::Replicas.allows(&caller("", true)));
        assert!(Callers::Members.allows(&caller("n1", false)));
    }
}
