//! This node as a member of its cluster.
//!
//! ```text
//!  joining ─▶ membership (which number am I) ─┬─▶ Member: with a copy of the state, and the cluster's keys
//!                                             └─▶ Worker: with neither, until it is to vote
//!  of both:    around ─▶ the other members     port, inside ─▶ what those find here
//!  of Member:  door ◀── other members, joiners, workers (`tending`)
//!              removal ─▶ its end, once it is no member any more
//!              leases ─▶ who is there, and may run what would start elsewhere
//!              keys ─▶ the cluster's keys for the others
//!              view ─▶ what the API says of the cluster
//!  of Worker:  uplink ─▶ the members with a copy, one of which feeds its store
//! ```
//!
//! A node that is alone opens no port to others. The first join token, or `--cluster-listen`, opens
//! it; so does having others.

mod address;
mod around;
mod door;
mod images;
mod inside;
mod joining;
mod keys;
mod leases;
mod listed;
mod membership;
mod messages;
mod port;
mod removal;
mod tending;
mod uplink;
mod view;
mod worker;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use novacron_agent::AgentHandle;
use novacron_api::ForMembers;
use novacron_control::worker::Rights;
use novacron_leader::Leases;
use novacron_model::member::MemberRole;
use novacron_model::{Error, JoinToken, Member as Listed, Name, Object};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, PublicKey, Purpose, member_name};
use novacron_raft::wire::Links;
use novacron_raft::{Options, RaftStore};
use novacron_store::{Shares, Store, object};
use tokio::sync::{Mutex, watch};
use tracing::warn;

use crate::clock::HostClocks;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::key_file::KeyFile;
use crate::nodes::Surroundings;

pub use around::Others;
pub use joining::{finish, join};
pub use membership::Membership;
pub use removal::watch_own;
pub use view::Door as ApiDoor;
pub use worker::{Seen, Worker, enlist};

use around::Around;
use inside::Inside;
use port::Port;

/// A member's certificate lasts this long
const LASTS: Duration = Duration::from_hours(30 * 24);
/// and is made anew after this long.
const RENEWED: Duration = Duration::from_hours(10 * 24);

/// What this node is to others, with a copy of the state.
pub struct Member {
    pub name: Name,
    pub number: u64,
    authority: Authority,
    identity: Identity,
    key: MemberKey,
    pub keys: Arc<KeyFile>,
    pub around: Arc<Around>,
    inside: Inside,
    port: Port,
    /// Held while a node is let in: of those that are decided on the same state all but one would be decided anew.
    enlisting: Mutex<()>,
    store: OnceLock<Arc<RaftStore>>,
    /// For members without a copy.
    shares: OnceLock<Arc<Shares>>,
    /// Tells them that somebody is there.
    beats: watch::Sender<()>,
    pub leases: Arc<Leases>,
}

impl Member {
    /// Makes what the node shows to others: its key lies in the data directory, its certificate is
    /// made at each start.
    pub fn new(config: &Config, data: &DataDir, membership: Membership) -> Result<Arc<Self>> {
        let Membership { name, number, .. } = membership;
        let authority = Authority::load_or_make(&data.path().join("tls"))?;
        let key = MemberKey::load_or_make(&membership::key_file(data.path()))?;
        let certificate = certificate(&authority, &key.public(), number)?;
        let identity = Identity::new(authority.certificate().clone(), &key, certificate)?;
        let links = Arc::new(Links::new(identity.client()?));
        let leases = Leases::new(name.clone(), Arc::new(HostClocks));
        Ok(Arc::new(Self {
            name,
            number,
            authority,
            identity,
            key,
            keys: Arc::new(KeyFile::open(data.path())?),
            around: Around::new(links),
            inside: Inside::default(),
            port: Port::new(config),
            enlisting: Mutex::default(),
            store: OnceLock::new(),
            shares: OnceLock::new(),
            beats: watch::Sender::new(()),
            leases,
        }))
    }

    /// How the store of this member is opened.
    pub fn store_options(&self) -> (Options, Arc<Links>) {
        // Whoever has joined has another number than the founder.
        let options = Options { node: self.number, found: self.number == 1, ..Options::default() };
        (options, self.around.links.clone())
    }

    /// Serves other members no more.
    pub fn close(&self) {
        self.port.end.cancel();
    }

    /// From here on others are answered from this store.
    pub fn serve_from(&self, store: Arc<RaftStore>) {
        self.around.know(store.clone());
        let shares = Shares::new(store.clone(), Arc::new(Rights::default()));
        let sharing = shares.clone();
        tokio::spawn(async move { sharing.run().await });
        // Given once, by the server that has opened it.
        let _ = self.shares.set(shares);
        let _ = self.store.set(store);
    }

    /// From here on other members reach this node's API.
    pub fn serve_api(&self, api: ForMembers) {
        self.inside.serve_api(api);
    }

    /// From here on agents of other members reach this node's.
    pub fn serve_agent(&self, agent: AgentHandle) {
        self.inside.serve_agent(agent);
    }

    /// What an agent of this node has around it.
    pub fn surroundings(self: &Arc<Self>) -> Surroundings {
        Surroundings {
            node: self.name.clone(),
            neighbours: self.around.clone(),
            lessor: Arc::new(leases::Line(self.clone())),
            secrets: Arc::new(self.keys.ring.clone()),
        }
    }

    fn store(&self) -> novacron_model::Result<&Arc<RaftStore>> {
        self.store.get().ok_or_else(|| Error::unavailable("the store is not open yet"))
    }

    /// Whether this node votes and runs nothing.
    pub fn is_witness(&self) -> novacron_model::Result<bool> {
        let at = self.store()?.snapshot();
        let own = object::get::<Listed>(&at, None, self.name.as_str())?;
        Ok(own.is_some_and(|own| own.spec.role == MemberRole::Witness))
    }

    /// Whether there are others, or will be as soon as they can reach this node.
    pub fn has_others(&self) -> novacron_model::Result<bool> {
        let store = self.store()?;
        let at = store.snapshot();
        let now = crate::clock::now();
        let valid = |token: &Object<JoinToken>| token.spec.expires.is_none_or(|end| end > now);
        Ok(self.number != 1
            || store.known_members().len() > 1
            || object::list::<Listed>(&at, None).len() > 1
            || object::list::<JoinToken>(&at, None).iter().any(valid))
    }

    /// Listens for others, if it does not yet; returns where they reach this node.
    pub async fn listen(self: &Arc<Self>) -> Result<String> {
        let door = Arc::new(door::Door { member: self.clone() });
        let (address, is_new) = self.port.open(&self.identity, door).await?;
        if is_new {
            tokio::spawn(self.clone().keep_certificate());
            tokio::spawn(tending::beat(self.clone()));
        }
        Ok(address)
    }

    async fn keep_certificate(self: Arc<Self>) {
        while self.port.end.run_until_cancelled(tokio::time::sleep(RENEWED)).await.is_some() {
            let renewed = certificate(&self.authority, &self.key.public(), self.number)
                .and_then(|certificate| self.identity.renew(&self.key, certificate));
            if let Err(error) = renewed {
                warn!(%error, "the member's certificate was not renewed");
            }
        }
    }
}

fn certificate(
    authority: &Authority,
    key: &PublicKey,
    number: u64,
) -> novacron_model::Result<rustls::pki_types::CertificateDer<'static>> {
    let names = vec![member_name(number), ANY_MEMBER.to_owned()];
    authority.issue(key, names, Purpose::Member, LASTS)
}
