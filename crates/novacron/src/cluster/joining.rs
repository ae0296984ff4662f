//! Joins a cluster: requests admission, persists the response, then applies it.
//!
//! ```text
//!  member.key ─▶ ask ─▶ admitted.json ─▶ old store aside, CA, data key ─▶ member.json
//!                         │              └ on a worker: its certificate ─┘
//!     created first,      │ commit point: the join completes at this start or the next
//!     so that a repeated request gets the same response
//! ```

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use novacron_model::cluster::join_string::JoinString;
use novacron_model::{Image, Kind, Name, Vm, Volume};
use novacron_pki::{ANY_MEMBER, MemberKey};
use novacron_raft::transport::{connect_pinned, full};
use novacron_raft::{Options, RaftStore};
use novacron_store::Store;
use tracing::info;

use super::messages::{Admission, JOIN, JoinRequest, to_text};
use super::{Membership, address, keys, membership};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::{identity, state};

const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Joins the cluster that the invitation names. Does nothing if this node has already joined, so
/// that it can be restarted with the same command line.
pub async fn join(config: &Config, data: &DataDir, invitation: &JoinString) -> Result<()> {
    if Membership::read(data.path())?.is_some() {
        info!("this node has already joined a cluster; the join token is ignored");
        return Ok(());
    }
    let name = config.name.clone().map_or_else(identity::node_name, Ok)?;
    check_empty(data.path(), &name).await?;
    let admission = ask(own_address(config)?, data.path(), name, invitation).await?;
    membership::write(&admitted(data.path()), &admission)?;
    finish(data)
}

/// Completes a join whose admission has been persisted, if there is one. Every step is idempotent.
pub fn finish(data: &DataDir) -> Result<()> {
    let path = data.path();
    let Some(admission) = membership::read::<Admission>(&admitted(path))? else { return Ok(()) };
    if Membership::read(path)?.is_none() {
        state::restore::move_aside(path, &["tls", "data.key", "history", "store"])?;
        if let Some(keys) = &admission.keys {
            keys::adopt(path, &admission.ca, keys)?;
        }
        if let Some(credentials) = &admission.worker {
            membership::write(&membership::credentials_file(path), credentials)?;
        }
        let (name, worker) = (admission.name.clone(), admission.worker.is_some());
        Membership { name, number: admission.number, worker }.write(path)?;
    }
    fs::remove_file(admitted(path))?;
    info!(name = %admission.name, number = admission.number, "joined the cluster");
    Ok(())
}

fn admitted(data: &Path) -> PathBuf {
    membership::folder(data).join("admitted.json")
}

/// Refuses to join if the node holds VMs, volumes or images, or already belongs to a cluster.
async fn check_empty(data: &Path, name: &Name) -> Result<()> {
    let dir = data.join("store");
    if !dir.exists() {
        return Ok(());
    }
    let store = RaftStore::open(&dir, Options::default()).await?;
    let at = store.snapshot();
    let count = |kind: &str| {
        let families = novacron_control::object_keys(&at);
        families.iter().filter(|family| family.as_str().split('/').next() == Some(kind)).count()
    };
    let kinds = [(Vm::KIND, "VMs"), (Volume::KIND, "volumes"), (Image::KIND, "images")];
    let held = kinds.map(|(one, many)| (count(one), one, many));
    let others = store.known_members().len() > 1;
    store.shutdown().await;
    if others {
        bail!("node \"{name}\" is already in a cluster; remove it there, or use a new --data-dir");
    }
    let Some((count, one, many)) = held.into_iter().find(|(count, ..)| *count > 0) else {
        return Ok(());
    };
    let what = if count == 1 { one } else { many };
    bail!(
        "node \"{name}\" holds {count} {what}; export them, or use a new --data-dir: only an empty \
         node can join"
    );
}

/// Sends the join request. `data` holds the node's key, and `own` is its advertised address.
pub async fn ask(
    own: String,
    data: &Path,
    name: Name,
    invitation: &JoinString,
) -> Result<Admission> {
    let key = MemberKey::load_or_create(&membership::key_file(data))?;
    let request = JoinRequest {
        secret: invitation.secret.clone(),
        name,
        address: own,
        key: to_text(key.public().as_bytes()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        remote: true,
        knows: novacron_store::version::KNOWN,
    };
    let there = &invitation.address;
    let unreachable =
        || format!("the cluster at {there} cannot be reached, or does not match the join token");
    let mut cluster =
        connect_pinned(there, &invitation.fingerprint).await.with_context(unreachable)?;
    let request = Request::post(format!("https://{ANY_MEMBER}{JOIN}"))
        .body(full(serde_json::to_vec(&request)?))?;
    let answer = cluster.send_request(request).await.with_context(unreachable)?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(anyhow::Error::from_boxed).with_context(unreachable)?.to_bytes();
    if !status.is_success() {
        bail!("the cluster rejected this node: {}", String::from_utf8_lossy(&body));
    }
    serde_json::from_slice(&body).context("cannot parse the cluster's response")
}

/// The node's advertised address. The port must be fixed, because the node is not listening yet.
pub fn own_address(config: &Config) -> Result<String> {
    let listen: SocketAddr = config.cluster.listen;
    if listen.port() == 0 {
        bail!("a joining node needs a fixed port: pass --cluster-listen ADDRESS:PORT");
    }
    address::advertised(config.cluster.advertise.as_deref(), listen)
}
