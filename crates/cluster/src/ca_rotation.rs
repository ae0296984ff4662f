//! Replaces the cluster CA on all members. Each step starts when every member has taken the last.
//!
//! ```text
//!  trust both CAs ─▶ replicas switch ─▶ workers switch ─▶ trust only the new CA
//! ```
//!
//! At every point each member trusts the certificates of all others, so an interrupted rotation harms
//! nothing, and another one can start from there. The new key goes only to replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{FutureExt, StreamExt, stream};
use http_body_util::{BodyExt, Limited};
use hyper::Method;
use novacron_api::ClusterCa;
use novacron_control::cluster::ca_rotation::Rotation;
use novacron_model::error::display_chain;
use novacron_model::{Error, Member as MemberKind, Object, Result};
use novacron_pki::Authority;
use novacron_raft::transport::full;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use crate::Member;
use crate::error::internal;
use crate::trusted_cas::{CA, MemberReport, RotationStep};

const STEP_TIMEOUT: Duration = Duration::from_secs(45);
const CONCURRENT_MAX: usize = 64;
const REPORT_BYTES_MAX: usize = 4 << 10;

const NOT_STARTED: &str = "nothing was changed; start the node, or remove it from the cluster";
const INTERRUPTED: &str = "the cluster works, but may still trust the old CA; start or remove the \
                           node, then run `novacron cluster rotate-ca` again";

#[async_trait]
impl ClusterCa for Member {
    fn current(&self) -> watch::Receiver<Arc<Authority>> {
        self.authority.subscribe()
    }

    async fn survey(&self, members: &[Object<MemberKind>]) -> Result<u64> {
        let reports = self.broadcast(members, &RotationStep::Report).await;
        let reports = reports.map_err(|error| error.hint(NOT_STARTED))?;
        Ok(reports.iter().map(|report| report.serial).max().unwrap_or(0))
    }

    async fn replace(&self, rotation: &Rotation) -> Result<String> {
        let new = self.authority().successor()?;
        self.run_steps(rotation, &new).await.map_err(|error| error.hint(INTERRUPTED))?;
        info!(serial = rotation.serial, fingerprint = %new.fingerprint(), "rotated the cluster CA");
        Ok(new.fingerprint())
    }
}

impl Member {
    /// Replaces the cluster's CA with `new` in three steps: all members trust it, switch to its
    /// certificates, and retire the old CA. Replicas (members with a copy of the Raft store) get
    /// the CA's private key; workers (all other members) do not.
    ///
    /// An error needs no rollback: at every point, each member trusts the certificates of all
    /// others, and a new rotation can start from there.
    ///
    /// `rotation.serial` orders concurrent rotations: once a member trusts the CA of a higher
    /// serial, it refuses the remaining steps of this one.
    async fn run_steps(&self, rotation: &Rotation, new: &Authority) -> Result<()> {
        let serial = rotation.serial;
        let ca = || new.pem().to_owned();
        let all = &rotation.members;

        // No member may present a certificate of the new CA before all members trust it.
        info!(serial, members = all.len(), "asking all members to trust the new CA");
        let reports = self.broadcast(all, &RotationStep::Trust { serial, ca: ca() }).await?;

        let mut replicas = Vec::new();
        let mut workers = Vec::new();
        let mut members = BTreeSet::new();
        // `broadcast` returns one report for each member, in the order of `all`.
        for (member, report) in all.iter().zip(reports) {
            // A worker that is being promoted is already listed as a replica. It is treated as a
            // worker here, and fetches the key itself after the rotation.
            let gets_key = member.spec.replica && !report.is_worker;
            let group = if gets_key { &mut replicas } else { &mut workers };
            group.push(member.clone());
            members.insert((member.spec.number, report.key_fingerprint));
        }

        // Replicas switch first, because they issue the workers' certificates.
        info!(serial, "switching all members to the new CA");
        let with_key = RotationStep::Switch { serial, ca: ca(), key: Some(new.key_pem()) };
        self.broadcast(&replicas, &with_key).await?;
        self.broadcast(&workers, &RotationStep::Switch { serial, ca: ca(), key: None }).await?;

        // This step also closes the connections that were authenticated with the old CA, except
        // those whose member number and key fingerprint are in `members`. The current members keep
        // theirs, because a migration may depend on one.
        info!(serial, "retiring the old CA");
        self.broadcast(all, &RotationStep::Retire { serial, ca: ca(), members }).await.map(drop)
    }

    /// Has each of the members take a step, and returns the reports in the members' order.
    async fn broadcast(
        &self,
        members: &[Object<MemberKind>],
        step: &RotationStep,
    ) -> Result<Vec<MemberReport>> {
        let calls: Vec<_> =
            members.iter().map(|member| self.take_step_on(member, step).boxed()).collect();
        let results: Vec<_> = stream::iter(calls).buffered(CONCURRENT_MAX).collect().await;
        results.into_iter().collect()
    }

    async fn take_step_on(
        &self,
        member: &Object<MemberKind>,
        step: &RotationStep,
    ) -> Result<MemberReport> {
        let node = member.name();
        let result = if member.spec.number == self.number {
            self.take_rotation_step(step.clone()).await
        } else {
            let timed_out = |_| Error::unavailable("the request timed out");
            timeout(STEP_TIMEOUT, self.send_step(node, step)).await.map_err(timed_out).flatten()
        };

        result.map_err(|reason| {
            Error::conflict(format!("node \"{node}\" did not accept the new CA: {reason}"))
        })
    }

    async fn send_step(&self, node: &str, step: &RotationStep) -> Result<MemberReport> {
        let body = full(serde_json::to_vec(step).map_err(internal)?);
        let response = self.peers.request(node, Method::POST, CA, body).await?;

        let status = response.status();
        let body = Limited::new(response.into_body(), REPORT_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Error::unavailable(display_chain(&*error)))?.to_bytes();
        if !status.is_success() {
            return Err(Error::unavailable(String::from_utf8_lossy(&body)));
        }
        novacron_model::json::from_bytes(&body).map_err(internal)
    }
}
