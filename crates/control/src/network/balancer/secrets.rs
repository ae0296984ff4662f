//! The secrets that a load balancer's node may have encrypted and decrypted.

use novacron_model::network::balancer::{acme_key_prefix, secret_prefix};
use novacron_model::{KindId, LoadBalancer, Object, Secret};
use novacron_store::{Snapshot, object};

use crate::admission::ProjectRef;

/// The load balancer with this key, if it is placed on `node`.
fn on_node(state: &Snapshot, key: &str, node: &str) -> Option<Object<LoadBalancer>> {
    KindId::of_key(key).filter(|kind| *kind == KindId::LoadBalancer)?;
    let balancer = object::by_key::<LoadBalancer>(state, key).ok()??;
    (balancer.status.node()?.as_str() == node).then_some(balancer)
}

/// The private keys of the uploaded certificates.
pub fn uploaded_keys(state: &Snapshot, key: &str, node: &str) -> Vec<Secret> {
    let certificates = on_node(state, key, node).into_iter().flat_map(|it| it.spec.certificates);
    certificates.map(|certificate| certificate.key).collect()
}

/// Whether a plain text is one that the node seals for this load balancer, or for its project's
/// ACME accounts.
pub fn is_issued_key(state: &Snapshot, key: &str, node: &str, plain: &str) -> bool {
    let Some(balancer) = on_node(state, key, node) else { return false };
    let project = ProjectRef::of(state, &balancer).ok().filter(|_| balancer.spec.acme.is_some());
    plain.starts_with(&secret_prefix(balancer.meta.uid))
        || project.is_some_and(|project| plain.starts_with(&acme_key_prefix(project.uid)))
}
