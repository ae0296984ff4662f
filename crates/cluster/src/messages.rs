//! Wire messages that joining nodes and workers exchange with replicas.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Name, Secret};
use novacron_store::view::ViewVersion;
use novacron_store::{Key, Revision, Txn, version};
use serde::{Deserialize, Serialize};

/// The endpoint for join requests.
pub const JOIN: &str = "/member/join";

/// A node's request to join the cluster.
#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    /// The secret of the join token.
    pub secret: String,
    pub name: Name,
    /// The node's advertised address.
    pub address: String,
    /// The node's public key, base64.
    pub key: String,
    /// The node's NovaCron release.
    pub version: String,
    /// Whether the node can run as a worker, without a replica.
    #[serde(default)]
    pub remote: bool,
    /// The newest cluster version that the node supports.
    #[serde(rename = "knows", default = "first_version")]
    pub max_version: u32,
    /// The member number of a worker that needs a new certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin_as: Option<u64>,
}

fn first_version() -> u32 {
    version::FIRST
}

/// The response to a join request. It contains secrets, so only members may read it, in transit and
/// on disk.
#[derive(Serialize, Deserialize)]
pub struct Admission {
    pub name: Name,
    pub number: u64,
    pub role: MemberRole,
    /// The CA's certificate, PEM.
    pub ca: String,
    /// Set for a member that holds a replica.
    #[serde(flatten)]
    pub keys: Option<Keys>,
    /// Set for a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<Credentials>,
}

/// The keys that a replica needs to issue member certificates and decrypt secrets.
#[derive(Serialize, Deserialize)]
pub struct Keys {
    /// The CA's private key, PEM.
    pub ca_key: String,
    /// The data keys that decrypt the cluster's secrets, base64.
    pub data_key: String,
}

/// A worker's certificate and the replicas that it can contact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The CA's certificate, PEM.
    pub ca: String,
    /// The worker's certificate, DER in base64.
    pub certificate: String,
    /// The members that hold a replica.
    #[serde(rename = "copies")]
    pub replicas: Vec<Contact>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub number: u64,
    pub address: String,
}

/// Streams the part of the state that a worker may see. The response is a sequence of frames: a
/// length (u32, big endian), then a patch. An empty frame is a heartbeat.
pub const FOLLOW: &str = "/worker/follow";
/// Commits a worker's status updates.
pub const COMMIT: &str = "/worker/commit";
/// Decrypts a secret that one of the worker's VMs needs.
pub const SECRET: &str = "/worker/secret";
/// Encrypts the firmware state of one of the worker's VMs.
pub const SEAL: &str = "/worker/seal";
/// Renews the worker's certificate.
pub const CERTIFICATE: &str = "/worker/certificate";
/// Returns the cluster's keys to a worker that is being promoted to a replica.
pub const KEYS: &str = "/worker/keys";
/// Returns the current cluster status.
pub const CLUSTER: &str = "/worker/cluster";

/// The envelope of a worker's request. `node` must match the caller's certificate.
#[derive(Serialize, Deserialize)]
pub struct WorkerRequest<T> {
    pub node: Name,
    #[serde(rename = "what")]
    pub payload: T,
}

#[derive(Serialize, Deserialize)]
pub struct FollowRequest {
    /// The worker's advertised address.
    pub address: String,
    pub known: ViewVersion,
    /// UIDs of guests that may be running on the worker.
    pub guests: Vec<String>,
    /// The newest cluster version that the worker supports.
    #[serde(rename = "knows", default = "first_version")]
    pub max_version: u32,
}

#[derive(Serialize, Deserialize)]
pub struct CommitRequest {
    /// The revision on which the transaction was planned.
    pub since: Revision,
    pub txn: Txn,
}

#[derive(Serialize, Deserialize)]
pub struct DecryptRequest {
    pub vm: Key,
    pub secret: Secret,
}

pub fn encode_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}
