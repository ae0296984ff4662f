//! Cluster status and join invitations for the API.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_api::cluster::{Cluster, Invite};
use novacron_control::cluster::member::version;
use novacron_model::cluster::MemberView;
use novacron_model::cluster::node::NodeState;
use novacron_model::{ClusterView, Error, Member as Listed, Node, Object, Result};
use novacron_raft::Member as Seen;
use novacron_store::{Snapshot, Store, object};

use super::{Member, address};

/// Implements the API's `Cluster` trait for a replica.
pub struct ReplicaClusterApi {
    pub member: Arc<Member>,
}

#[async_trait]
impl Cluster for ReplicaClusterApi {
    async fn view(&self) -> ClusterView {
        let Ok(store) = self.member.store() else { return ClusterView::of(None, 0, Vec::new()) };
        let seen = store.members().await;
        let at = store.snapshot();
        let listed = object::list::<Listed>(&at, None);
        let voters = store.known_voters();
        let members = listed.iter().map(|member| {
            let number = member.spec.number;
            let seen = seen.iter().find(|seen| seen.number == number);
            view(&at, member, seen, voters.contains(&number))
        });
        let version = Some(version::of(&at, &listed));
        ClusterView { version, ..ClusterView::of(None, store.term(), members.collect()) }
    }

    async fn invite(&self, loopback: bool) -> Result<Invite> {
        let told =
            self.member.listen().await.map_err(|error| Error::conflict(format!("{error:#}")))?;
        if address::is_loopback(&told) && !loopback {
            return Err(Error::conflict(format!(
                "other machines cannot reach this node at {told}"
            ))
            .at("loopback")
            .hint("start the server with --advertise ADDRESS; or pass --loopback when all nodes run on this machine"));
        }
        self.member.register().await?;
        Ok(Invite { address: told, fingerprint: self.member.authority.fingerprint() })
    }

    async fn catch_up(&self) -> bool {
        match self.member.store() {
            Ok(store) => store.catch_up().await,
            Err(_) => false,
        }
    }
}

fn view(at: &Snapshot, member: &Object<Listed>, seen: Option<&Seen>, voter: bool) -> MemberView {
    // Raft does not track workers, so their reachability comes from their lease.
    let worker = (!member.spec.replica).then(|| answers(at, member.name()));
    MemberView {
        name: member.name().to_owned(),
        number: member.spec.number,
        address: member.spec.address.clone(),
        role: member.spec.role,
        voter,
        leader: seen.is_some_and(|seen| seen.leader),
        reachable: seen.map(|seen| seen.reachable).or(worker),
        lag: seen.and_then(|seen| seen.lag),
        awaited: member.status.awaited.is_some(),
    }
}

/// Whether a node is renewing its lease.
fn answers(at: &Snapshot, node: &str) -> bool {
    let node = object::get::<Node>(at, None, node).ok().flatten();
    let state = node.map_or(NodeState::Unknown, |node| node.status.state);
    matches!(state, NodeState::Ready | NodeState::Maintenance)
}
