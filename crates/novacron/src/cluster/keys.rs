//! Distributes the cluster's keys to replicas: all keys at first, then each new data key.

use std::path::Path;

use anyhow::Context;
use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::body::Incoming;
use novacron_api::Keys;
use novacron_model::{DataKey, Error, Keyring, Member as Listed, Object, Result};
use novacron_pki::{Authority, member_name};
use novacron_raft::transport::full;
use tokio::time::{Duration, timeout};

use super::Member;
use super::messages::{self, to_bytes, to_text};
use crate::key_file::KeyFile;

/// The endpoint that receives a new data key. The body is the raw key.
pub const KEY: &str = "/member/key";
const TIMEOUT: Duration = Duration::from_secs(15);

/// All of the cluster's keys, for a member that becomes a replica.
pub fn all(member: &Member) -> messages::Keys {
    let data_key = to_text(&member.keys.ring.to_bytes());
    messages::Keys { ca_key: member.authority.key_pem(), data_key }
}

/// Writes the keys and the CA certificate (PEM) to the data directory. Idempotent.
pub fn adopt(data: &Path, ca: &str, keys: &messages::Keys) -> anyhow::Result<()> {
    Authority::store(&data.join("tls"), ca, &keys.ca_key)?;
    let ring = to_bytes(&keys.data_key).and_then(|bytes| Keyring::from_bytes(&bytes));
    Ok(KeyFile::adopt(data, &ring.context("the cluster's data key is damaged")?)?)
}

#[async_trait]
impl Keys for Member {
    fn ring(&self) -> &Keyring {
        &self.keys.ring
    }

    async fn distribute(&self, key: &DataKey, to: &[Object<Listed>]) -> Result<()> {
        for other in to.iter().filter(|other| other.spec.number != self.number) {
            let (node, silent) = (other.name(), |_| anyhow::anyhow!("the request timed out"));
            let given = timeout(TIMEOUT, give(self, node, key)).await.map_err(silent).flatten();
            given.map_err(|why| {
                Error::conflict(format!(
                    "node \"{node}\" did not accept the new key, so the old one stays in use: {why}"
                ))
                .hint("start or upgrade it, or remove it from the cluster")
            })?;
        }
        let kept = keep(self, key.clone()).await;
        kept.map_err(|why| Error::unavailable(format!("cannot store the new key locally: {why}")))
    }
}

async fn give(member: &Member, node: &str, key: &DataKey) -> anyhow::Result<()> {
    let peer = member.around.peer(node)?;
    let request = Request::post(format!("https://{}{KEY}", member_name(peer.number)));
    let request = request.body(full(key.as_bytes().to_vec()))?;
    let status = member.around.links.request(&peer, request).await?.status();
    anyhow::ensure!(status.is_success(), "the node returned {status}");
    Ok(())
}

/// Stores a data key received from another member.
pub async fn take(member: &Member, body: Incoming) -> anyhow::Result<()> {
    let body = Limited::new(body, size_of::<DataKey>()).collect().await;
    let bytes = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
    keep(member, DataKey::new(bytes.as_ref().try_into()?)).await
}

async fn keep(member: &Member, key: DataKey) -> anyhow::Result<()> {
    let file = member.keys.clone();
    Ok(tokio::task::spawn_blocking(move || file.add(key)).await??)
}
