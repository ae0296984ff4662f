//! Distributes the cluster's keys to replicas: all keys at first, then each new data key.

use std::path::Path;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Method;
use hyper::body::Incoming;
use novacron_api::Keys;
use novacron_base::task::spawn_blocking;
use novacron_model::error::display_chain;
use novacron_model::{DataKey, Error, Keyring, Member as MemberKind, Object, Result};
use novacron_pki::Authority;
use novacron_raft::transport::full;
use tokio::time::{Duration, timeout};

use crate::Member;
use crate::error::{Context, internal};
use crate::key_file::KeyFile;
use crate::messages::{self, decode_base64, encode_base64};

/// The endpoint that receives a new data key. The body is the raw key.
pub const KEY: &str = "/member/key";
const TIMEOUT: Duration = Duration::from_secs(15);

/// All of the cluster's keys, for a member that becomes a replica.
pub fn export(member: &Member) -> messages::Keys {
    let data_key = encode_base64(&member.keys.ring.to_bytes());
    messages::Keys { ca_key: member.authority().key_pem(), data_key }
}

/// Writes the keys and the CA certificate (PEM) to the data directory. Idempotent.
pub fn install(data: &Path, ca: &str, keys: &messages::Keys) -> Result<()> {
    Authority::store(&data.join("tls"), ca, &keys.ca_key)?;

    let ring = decode_base64(&keys.data_key).and_then(|bytes| Keyring::from_bytes(&bytes));
    let ring = ring.context("the cluster's data key is damaged")?;
    KeyFile::install(data, &ring).map_err(internal)
}

#[async_trait]
impl Keys for Member {
    fn ring(&self) -> &Keyring {
        &self.keys.ring
    }

    async fn distribute(&self, key: &DataKey, replicas: &[Object<MemberKind>]) -> Result<()> {
        for other in replicas.iter().filter(|other| other.spec.number != self.number) {
            let node = other.name();
            let timed_out = |_| Error::unavailable("the request timed out");
            let sent =
                timeout(TIMEOUT, send_key(self, node, key)).await.map_err(timed_out).flatten();
            sent.map_err(|reason| {
                Error::conflict(format!(
                    "node \"{node}\" did not accept the new key, so the old one stays in use: \
                     {reason}"
                ))
                .hint("start or upgrade it, or remove it from the cluster")
            })?;
        }

        let stored = store_key(self, key.clone()).await;
        stored.map_err(|reason| {
            Error::unavailable(format!("cannot store the new key locally: {reason}"))
        })
    }
}

async fn send_key(member: &Member, node: &str, key: &DataKey) -> Result<()> {
    let body = full(key.as_bytes().to_vec());
    let status = member.peers.request(node, Method::POST, KEY, body).await?.status();
    if !status.is_success() {
        return Err(Error::unavailable(format!("the node returned {status}")));
    }
    Ok(())
}

/// Stores a data key received from another member.
pub async fn receive_key(member: &Member, body: Incoming) -> Result<()> {
    let body = Limited::new(body, size_of::<DataKey>()).collect().await;
    let bytes = body.map_err(|error| Error::unavailable(display_chain(&*error)))?.to_bytes();
    let key = DataKey::new(bytes.as_ref().try_into().map_err(internal)?);
    store_key(member, key).await
}

async fn store_key(member: &Member, key: DataKey) -> Result<()> {
    let file = member.keys.clone();
    let added = spawn_blocking(move || file.add(key)).await.map_err(internal)?;
    added.map_err(internal)?;
    tracing::info!("stored a new data key");
    Ok(())
}
