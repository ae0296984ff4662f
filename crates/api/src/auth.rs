//! Who is asking: peer credentials on the unix socket; tokens, sessions and tickets over TCP.

mod access;
pub mod account;
pub mod attempts;
mod factor;
pub mod guard;
pub mod joins;
pub mod links;
pub mod origin;
pub mod passwords;
pub mod providers;
pub mod sessions;
pub mod sign_in;
pub mod tickets;
pub mod tokens;
pub mod watchdog;

use std::net::IpAddr;

use axum::extract::Request;
use novacron_model::token::{TokenLimits, TokenPurpose};
use novacron_model::{Object, Time, Token, UserRef};
use serde::{Deserialize, Serialize};

const BROWSER: &str = "browser";

/// The address of a worker's client, as the worker tells it.
pub const ADDRESS: &str = "novacron-address";

/// Who is asking, once it is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// `root`, `uid 1000`, `ana`, `token ci`, `browser`: the actor of events and owner of objects.
    pub actor: String,
    /// Whose rights count. `None`: somebody on a machine of the cluster, or who was let in by such, may do
    /// anything.
    #[serde(default)]
    pub user: Option<UserRef>,
    /// Where the request came from, also by way of other nodes.
    #[serde(default)]
    pub address: Option<IpAddr>,
    pub credential: Credential,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// The kernel told who opened the unix socket.
    Peer,
    Token(TokenRef),
}

/// The token that a request was let in by.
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

    /// Somebody on the machine of a node, with no more rights than that has.
    pub fn of_node(node: &str) -> Self {
        Self::on_machine(format!("node {node}"))
    }

    fn on_machine(actor: String) -> Self {
        Self { actor, user: None, address: None, credential: Credential::Peer }
    }

    /// Whose credential nobody knows.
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

/// Who has sent a request, as far as that is known before anybody has signed in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Visitor {
    pub address: Option<IpAddr>,
    pub tls: bool,
}

impl Visitor {
    pub fn of(caller: &Caller) -> Self {
        Self { address: caller.address, tls: false }
    }

    /// Whoever was not let in.
    pub fn nobody(self) -> Caller {
        self.named("nobody")
    }

    /// Whoever has a link that was made on the machine.
    pub fn browser(self) -> Caller {
        self.named(BROWSER)
    }

    /// The actor of a sign-in, before there is a session.
    pub fn named(self, actor: &str) -> Caller {
        Caller { address: self.address, ..Caller::on_machine(actor.to_owned()) }
    }

    /// Where wrong passwords come from.
    pub fn source(self) -> Option<attempts::Source> {
        self.address.map(attempts::Source::address)
    }
}

/// The address of a request's client, as the first node that took it in has seen it.
pub fn address_of(request: &Request) -> Option<IpAddr> {
    match request.extensions().get::<Peer>()? {
        Peer::Tcp { remote, .. } => Some(*remote),
        Peer::Worker => request.headers().get(ADDRESS)?.to_str().ok()?.parse().ok(),
        Peer::Unix { .. } | Peer::Member => None,
    }
}

/// How a request came in; set by the listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Unix {
        uid: u32,
    },
    /// Another node of the cluster, which has found out who is asking.
    Member,
    /// A node without a copy of the state, which passes on what its clients say. Nothing that it says itself is
    /// believed.
    Worker,
    Tcp {
        /// The address that the client connected to.
        local: std::net::SocketAddr,
        remote: IpAddr,
        tls: bool,
    },
}
