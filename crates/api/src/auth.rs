//! Authentication: peer credentials on the unix socket; tokens, sessions and tickets over TCP.

pub mod guard;
pub mod origin;
pub mod stream_expiry;
pub mod tickets;

use std::net::IpAddr;

use axum::extract::Request;
use novacron_model::identity::token::{TokenLimits, TokenPurpose};
use novacron_model::{Object, Time, Token, UserRef};
use serde::{Deserialize, Serialize};

use crate::identity::lockout;

const BROWSER: &str = "browser";

/// Header with the client's address, set by a relaying worker.
pub const ADDRESS: &str = "novacron-address";

/// The authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// `root`, `uid 1000`, `ana`, `token ci`, `browser`: the actor of events and owner of objects.
    pub actor: String,
    /// The user whose permissions apply. `None` for a local caller on a cluster node, or a
    /// credential issued by one; these have full access.
    #[serde(default)]
    pub user: Option<UserRef>,
    /// The client's address, preserved when the request is forwarded.
    #[serde(default)]
    pub address: Option<IpAddr>,
    pub credential: Credential,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// The kernel identified the peer of the unix socket.
    Peer,
    Token(TokenRef),
}

/// The token that authenticated a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRef {
    pub name: String,
    pub uid: uuid::Uuid,
    pub purpose: TokenPurpose,
    pub expires: Option<Time>,
    #[serde(default)]
    pub limits: TokenLimits,
}

impl Caller {
    pub fn peer(uid: u32) -> Self {
        let actor = if uid == 0 { "root".to_owned() } else { format!("uid {uid}") };
        Self::on_machine(actor)
    }

    /// A local caller on a node, with only that node's permissions.
    pub fn of_node(node: &str) -> Self {
        Self::on_machine(format!("node {node}"))
    }

    fn on_machine(actor: String) -> Self {
        Self { actor, user: None, address: None, credential: Credential::Peer }
    }

    /// A caller with an invalid credential.
    pub fn unknown() -> Self {
        Self::on_machine("unknown".to_owned())
    }

    pub fn token(token: &Object<Token>) -> Self {
        let user = token.spec.user.clone();
        let actor = match (token.spec.purpose, &user) {
            (TokenPurpose::Api, _) => format!("token {}", token.name()),
            (_, Some(user)) => user.name.to_string(),
            (_, None) => BROWSER.to_owned(),
        };

        let token = TokenRef {
            name: token.name().to_owned(),
            uid: token.meta.uid,
            purpose: token.spec.purpose,
            expires: token.spec.expires,
            limits: TokenLimits::of(&token.spec),
        };
        Self { actor, user, address: None, credential: Credential::Token(token) }
    }

    pub fn expires(&self) -> Option<Time> {
        match &self.credential {
            Credential::Peer => None,
            Credential::Token(token) => token.expires,
        }
    }
}

/// The sender of a request, before authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientInfo {
    pub address: Option<IpAddr>,
    pub tls: bool,
}

impl ClientInfo {
    pub fn of(caller: &Caller) -> Self {
        Self { address: caller.address, tls: false }
    }

    /// The actor of a rejected sign-in.
    pub fn anonymous(self) -> Caller {
        self.named("nobody")
    }

    /// The actor of a sign-in by a link that was created locally.
    pub fn browser(self) -> Caller {
        self.named(BROWSER)
    }

    /// The actor of a sign-in, before there is a session.
    pub fn named(self, actor: &str) -> Caller {
        Caller { address: self.address, ..Caller::on_machine(actor.to_owned()) }
    }

    /// The source against which failed sign-ins are counted.
    pub fn source(self) -> Option<lockout::Source> {
        self.address.map(lockout::Source::address)
    }
}

/// The client's address, as seen by the first node that received the request.
pub fn address_of(request: &Request) -> Option<IpAddr> {
    match request.extensions().get::<Peer>()? {
        Peer::Tcp { remote, .. } => Some(*remote),
        Peer::Worker => request.headers().get(ADDRESS)?.to_str().ok()?.parse().ok(),
        Peer::Unix { .. } | Peer::Member => None,
    }
}

/// The transport of a request; set by the listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Unix {
        uid: u32,
    },
    /// Another cluster member, which has already authenticated the caller.
    Member,
    /// A worker that relays its clients' requests. Its own claims are not trusted.
    Worker,
    Tcp {
        /// The address that the client connected to.
        local: std::net::SocketAddr,
        remote: IpAddr,
        tls: bool,
    },
}
