//! Joins a cluster: requests admission, persists the response, then applies it.
//!
//! ```text
//!  member.key ─▶ RPC ─▶ admitted.json ─▶ old store aside, CA, data key ─▶ member.json
//!                         │              └ on a worker: its certificate ─┘
//!     created first,      │ commit point: the join completes at this start or the next
//!     so that a repeated request gets the same response
//! ```

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use http_body_util::{BodyExt, Limited};
use hyper::Request;
use novacron_control::cluster::user_objects;
use novacron_model::cluster::join_string::JoinString;
use novacron_model::error::display_chain;
use novacron_model::key::display_kind;
use novacron_model::{Error, Image, Kind, KindId, Name, Result, Vm, Volume};
use novacron_pki::{ANY_MEMBER, MemberKey};
use novacron_raft::transport::{connect_pinned, full};
use novacron_raft::{Options, RaftStore};
use novacron_store::Store;
use tracing::{info, warn};

use crate::ClusterConfig;
use crate::error::{Context, internal};
use crate::messages::{Admission, JOIN, JoinRequest, encode_base64};
use crate::{Membership, address, keys, membership};
use crate::{files, identity, trusted_cas, worker};

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Joins the cluster that the invitation names. Does nothing if this node has already joined, so
/// that it can be restarted with the same command line, unless it is a worker that needs a new
/// certificate.
pub async fn join(config: &ClusterConfig, data: &Path, invitation: &JoinString) -> Result<()> {
    if let Some(membership) = Membership::read(data)? {
        if !membership.worker || worker::has_usable_certificate(data) {
            info!("this node has already joined a cluster; the join token is ignored");
        } else if let Err(error) = rejoin(config, data, membership, invitation).await {
            // The daemon must still start: the fault may be in this host's clock.
            warn!(%error, "this node's certificate is unusable, and it could not get a new one");
        }
        return Ok(());
    }

    let name = config.name.clone().map_or_else(identity::node_name, Ok)?;
    check_empty(data, &name).await?;
    let address = advertised_address(config)?;
    let admission = request_admission(address, data, name, None, invitation).await?;

    // This is the commit point: after a crash, the next start finishes the join.
    membership::write(&admission_file(data), &admission)?;
    finish_join(data)
}

/// Replaces a worker's certificate. Everything else in its data directory stays.
async fn rejoin(
    config: &ClusterConfig,
    data: &Path,
    membership: Membership,
    invitation: &JoinString,
) -> Result<()> {
    let address = advertised_address(config)?;
    let number = Some(membership.number);
    let admission = request_admission(address, data, membership.name, number, invitation).await?;

    let credentials = admission.worker.context("the cluster sent no certificate")?;
    membership::write(&membership::credentials_file(data), &credentials)?;
    info!("rejoined the cluster with a new certificate");
    Ok(())
}

/// Completes a join whose admission has been persisted, if there is one. Every step is idempotent.
pub fn finish_join(data: &Path) -> Result<()> {
    let Some(admission) = membership::read::<Admission>(&admission_file(data))? else {
        return Ok(());
    };

    if Membership::read(data)?.is_none() {
        apply_admission(data, &admission)?;
    }

    fs::remove_file(admission_file(data)).map_err(internal)?;
    info!(name = %admission.name, number = admission.number, "joined the cluster");
    Ok(())
}

/// Replaces this node's own state and keys with what the cluster has sent.
fn apply_admission(data: &Path, admission: &Admission) -> Result<()> {
    // `store` is last, so a repeated call does not move the keys that are installed below.
    files::move_aside(data, &["tls", "data.key", "history", "store"]).map_err(internal)?;

    // The CAs of this node's former cluster must no longer be trusted.
    let trust_file = trusted_cas::file(data);
    if trust_file.exists() {
        fs::remove_file(trust_file).map_err(internal)?;
    }

    if let Some(keys) = &admission.keys {
        keys::install(data, &admission.ca, keys)?;
    }
    if let Some(credentials) = &admission.worker {
        membership::write(&membership::credentials_file(data), credentials)?;
    }

    // The membership is written last, because it marks all these steps as done.
    let worker = admission.worker.is_some();
    Membership { name: admission.name.clone(), number: admission.number, worker }.write(data)
}

fn admission_file(data: &Path) -> PathBuf {
    membership::cluster_dir(data).join("admitted.json")
}

/// Whether a join of this data directory has passed its commit point.
pub fn has_joined(data: &Path) -> Result<bool> {
    Ok(admission_file(data).exists() || Membership::read(data)?.is_some())
}

/// Refuses a data directory whose store holds anything that a user has created. This is stricter
/// than the check of [`join`].
pub async fn check_unused(data: &Path) -> Result<()> {
    let dir = data.join("store");
    if !dir.exists() {
        return Ok(());
    }

    let store = RaftStore::open(&dir, Options::default()).await.map_err(internal)?;
    let objects = user_objects::list(&store.snapshot());
    store.shutdown().await;
    refuse_user_objects(&objects)
}

/// Fails unless the list of kinds and names is empty.
pub fn refuse_user_objects(objects: &[(KindId, String)]) -> Result<()> {
    const NAMED_MAX: usize = 5;
    if objects.is_empty() {
        return Ok(());
    }

    let describe =
        |(kind, name): &(KindId, String)| format!("{} \"{name}\"", display_kind(kind.info().name));
    let mut named: Vec<String> = objects.iter().take(NAMED_MAX).map(describe).collect();
    if objects.len() > NAMED_MAX {
        named.push(format!("and {} more", objects.len() - NAMED_MAX));
    }

    Err(Error::conflict(format!(
        "this host holds what a join would leave behind: {}",
        named.join(", ")
    ))
    .hint("only an unused host can join; export what you need and delete the objects"))
}

/// Refuses to join if the node holds VMs, volumes or images, or already belongs to a cluster.
async fn check_empty(data: &Path, name: &Name) -> Result<()> {
    let dir = data.join("store");
    if !dir.exists() {
        return Ok(());
    }

    let store = RaftStore::open(&dir, Options::default()).await.map_err(internal)?;
    let state = store.snapshot();
    let has_peers = store.known_members().len() > 1;
    store.shutdown().await;

    if has_peers {
        return Err(Error::conflict(format!(
            "node \"{name}\" is already in a cluster; remove it there, or use a new --data-dir"
        )));
    }

    // A join moves this store aside, so the cluster would not know these objects.
    let keys = novacron_control::object_keys(&state);
    for (kind, plural) in [(Vm::KIND, "VMs"), (Volume::KIND, "volumes"), (Image::KIND, "images")] {
        // An object's key has the form `kind/scope/name`.
        let count = keys.iter().filter(|key| key.as_str().split('/').next() == Some(kind)).count();
        if count > 0 {
            let noun = if count == 1 { kind } else { plural };
            return Err(Error::conflict(format!(
                "node \"{name}\" holds {count} {noun}; export them, or use a new --data-dir: only \
                 an empty node can join"
            )));
        }
    }
    Ok(())
}

/// Sends the join request. `data` holds the node's key, and `address` is its advertised address.
pub async fn request_admission(
    address: String,
    data: &Path,
    name: Name,
    rejoin_as: Option<u64>,
    invitation: &JoinString,
) -> Result<Admission> {
    // The key is stored first, because the cluster recognizes a repeated request by it.
    let key = MemberKey::load_or_create(&membership::key_file(data))?;
    let request = JoinRequest {
        secret: invitation.secret.clone(),
        name,
        address,
        key: encode_base64(key.public().as_bytes()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        remote: true,
        max_version: novacron_store::version::KNOWN,
        rejoin_as,
    };

    info!(node = %request.name, peer = %invitation.address, "asking to join the cluster");
    send_join_request(&request, invitation).await
}

/// Posts a join request to the member that the invitation names, and parses its response.
async fn send_join_request(request: &JoinRequest, invitation: &JoinString) -> Result<Admission> {
    const FIREWALL_HINT: &str =
        "if a firewall blocks that port, `novacron doctor` on that member says how to open it";

    let cluster_address = &invitation.address;
    let unreachable = || {
        format!(
            "the cluster at {cluster_address} cannot be reached, or does not match the join token"
        )
    };

    // The request holds the token's secret, so it goes only to a member of the pinned CA.
    let connected = connect_pinned(cluster_address, &invitation.fingerprint).await;
    let mut cluster =
        connected.with_context(unreachable).map_err(|error| error.hint(FIREWALL_HINT))?;

    // The request uses the open connection, so the URL's host is never resolved. `ANY_MEMBER` is
    // the host name that all replicas' certificates share.
    let body = full(serde_json::to_vec(request).map_err(internal)?);
    let request =
        Request::post(format!("https://{ANY_MEMBER}{JOIN}")).body(body).map_err(internal)?;
    let response = cluster.send_request(request).await.with_context(unreachable)?;

    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body
        .map_err(|error| Error::unavailable(display_chain(&*error)))
        .with_context(unreachable)?
        .to_bytes();

    if !status.is_success() {
        return Err(Error::conflict(format!(
            "the cluster rejected this node: {}",
            String::from_utf8_lossy(&body)
        )));
    }
    novacron_model::json::from_bytes(&body).context("cannot parse the cluster's response")
}

/// The node's advertised address. The port must be fixed, because the node is not listening yet.
pub fn advertised_address(config: &ClusterConfig) -> Result<String> {
    let listen: SocketAddr = config.listen;
    if listen.port() == 0 {
        return Err(Error::conflict(
            "a joining node needs a fixed port: pass --cluster-listen ADDRESS:PORT",
        ));
    }
    address::advertised(config.advertise.as_deref(), listen)
}
