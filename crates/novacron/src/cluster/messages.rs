//! What nodes that join, and workers, say to members with a copy of the state, and are told.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::member::MemberRole;
use novacron_model::{Name, Secret};
use novacron_store::share::Known;
use novacron_store::{Key, Revision, Txn, version};
use serde::{Deserialize, Serialize};

/// Where a node asks to join.
pub const JOIN: &str = "/member/join";

/// What a node says of itself.
#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    /// Of the join token.
    pub secret: String,
    pub name: Name,
    /// Where the others will reach it.
    pub address: String,
    /// Its public key, base64.
    pub key: String,
    /// NovaCron's version there.
    pub version: String,
    /// It can do without a copy of the state.
    #[serde(default)]
    pub remote: bool,
    /// The newest version of the cluster that it knows.
    #[serde(default = "first")]
    pub knows: u32,
}

fn first() -> u32 {
    version::FIRST
}

/// What it is told. It travels, and lies on its disk, for members' eyes only.
#[derive(Serialize, Deserialize)]
pub struct Admission {
    pub name: Name,
    pub number: u64,
    pub role: MemberRole,
    /// The CA's certificate, PEM.
    pub ca: String,
    /// For a member with a copy of the state.
    #[serde(flatten)]
    pub keys: Option<Keys>,
    /// For one without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<Credentials>,
}

/// What lets a member be one for others, and read their secrets.
#[derive(Serialize, Deserialize)]
pub struct Keys {
    /// Of the CA, PEM.
    pub ca_key: String,
    /// The keys that open the cluster's secrets, base64.
    pub data_key: String,
}

/// What a worker shows, and whom it asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The CA's certificate, PEM.
    pub ca: String,
    /// Its own, DER in base64.
    pub certificate: String,
    /// Members with a copy of the state.
    pub copies: Vec<Contact>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub number: u64,
    pub address: String,
}

/// Where a worker asks a member with a copy for what it may see. The answer is a stream of frames: the length
/// (u32, big endian), then a patch, or nothing as a sign of life.
pub const FOLLOW: &str = "/worker/follow";
/// Where it writes what it has observed,
pub const COMMIT: &str = "/worker/commit";
/// has secrets opened that its VMs need,
pub const SECRET: &str = "/worker/secret";
/// gets a new certificate,
pub const CERTIFICATE: &str = "/worker/certificate";
/// fetches the cluster's keys once it is to have a copy of the state,
pub const KEYS: &str = "/worker/keys";
/// and sees the cluster as it is.
pub const CLUSTER: &str = "/worker/cluster";

/// What a worker asks, as the node that its certificate must be of.
#[derive(Serialize, Deserialize)]
pub struct Asked<T> {
    pub node: Name,
    pub what: T,
}

#[derive(Serialize, Deserialize)]
pub struct Follow {
    /// Where the others reach it.
    pub address: String,
    pub known: Known,
    /// Uids of guests that may run there.
    pub guests: Vec<String>,
    /// The newest version of the cluster that it knows.
    #[serde(default = "first")]
    pub knows: u32,
}

#[derive(Serialize, Deserialize)]
pub struct Write {
    /// The revision on which it was decided.
    pub since: Revision,
    pub txn: Txn,
}

#[derive(Serialize, Deserialize)]
pub struct Unseal {
    pub vm: Key,
    pub secret: Secret,
}

pub fn to_text(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub fn to_bytes(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}
