//! The secrets that a load balancer's node may have encrypted and decrypted.

use novacron_model::network::balancer::{acme_key_prefix, secret_prefix};
use novacron_model::{KindId, LoadBalancer, Object, Secret};
use novacron_store::{ReadExt, Snapshot, object};

use crate::admission::ProjectRef;

/// The load balancer with this key, if it is placed on `node`.
fn on_node(state: &Snapshot, key: &str, node: &str) -> Option<Object<LoadBalancer>> {
    if KindId::of_key(key) != Some(KindId::LoadBalancer) {
        return None;
    }

    let balancer = object::by_key::<LoadBalancer>(state, key).skip_undecodable()?;
    (balancer.status.node()?.as_str() == node).then_some(balancer)
}

/// The private keys of the uploaded certificates.
pub fn uploaded_keys(state: &Snapshot, key: &str, node: &str) -> Vec<Secret> {
    let Some(balancer) = on_node(state, key, node) else { return Vec::new() };
    balancer.spec.certificates.into_iter().map(|certificate| certificate.key).collect()
}

/// Whether a plain text is one that the node seals for this load balancer, or for its project's
/// ACME accounts.
pub fn is_issued_key(state: &Snapshot, key: &str, node: &str, plain: &str) -> bool {
    let Some(balancer) = on_node(state, key, node) else { return false };
    if plain.starts_with(&secret_prefix(balancer.meta.uid)) {
        return true;
    }

    // The account key is the whole project's, so only a node that needs it may read it.
    let Ok(project) = ProjectRef::of(state, &balancer) else { return false };
    balancer.spec.acme.is_some() && plain.starts_with(&acme_key_prefix(project.uid))
}
