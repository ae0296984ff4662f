//! The API's access to the cluster's data keys, and key rotation. [`data_key`] implements the
//! steps.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_control::cluster::data_key;
use novacron_control::cluster::member::version;
use novacron_model::cluster::keyring::KeyStatus;
use novacron_model::{DataKey, Error, Keyring, Member, Object, Result, Scope};
use novacron_store::Key;
use novacron_store::version::SSO_AND_KEY_ROTATION;

use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;

/// Where data keys are kept.
#[async_trait]
pub trait Keys: Send + Sync + 'static {
    /// This node's keys.
    fn ring(&self) -> &Keyring;

    /// Returns once this node and all given members have stored the new key as durably as their
    /// state.
    async fn distribute(&self, key: &DataKey, to: &[Object<Member>]) -> Result<()>;
}

/// In-memory keys, for an in-memory store.
#[async_trait]
impl Keys for Keyring {
    fn ring(&self) -> &Keyring {
        self
    }

    async fn distribute(&self, key: &DataKey, _to: &[Object<Member>]) -> Result<()> {
        self.add(key.clone());
        Ok(())
    }
}

fn key_store(api: &Api) -> Result<&Arc<dyn Keys>> {
    let none =
        || Error::unsupported("this node is a worker: it has no data key and no user database");
    api.config.keys.as_ref().ok_or_else(none)
}

/// All keys, for decrypting secrets.
pub(crate) fn ring(api: &Api) -> Result<&Keyring> {
    Ok(key_store(api)?.ring())
}

/// The active key, which encrypts secrets and signs sessions.
pub(crate) fn current(api: &Api) -> Result<DataKey> {
    data_key::current(&api.store.snapshot(), ring(api)?)
}

pub(crate) fn status(api: &Api) -> ApiResult<KeyStatus> {
    Ok(data_key::status(&api.store.snapshot(), ring(api)?)?)
}

/// Activates a new key and re-encrypts all secrets with it.
pub(crate) async fn rotate(api: &Api, caller: &Caller) -> ApiResult<KeyStatus> {
    let audited = |verb| AuditedAction { kind: "system", scope: Scope::Cluster, verb, name: "" };
    let key = DataKey::new(entropy::random_bytes()?);
    let keys = key_store(api)?;
    version::require(&api.store.snapshot(), SSO_AND_KEY_ROTATION, "another data key")?;

    // Every member that holds keys must have stored the new one before any secret depends on it.
    let holders = data_key::key_holders(&api.store.snapshot());
    keys.distribute(&key, &holders).await?;
    commit::admitted(api, caller, audited("rotate-key"), None, |request| {
        Ok((data_key::switch(request, &key, &holders)?, ()))
    })
    .await?;

    let mut next_batch = Some(Key::new(""));
    while let Some(from) = next_batch {
        let resealed = commit::admitted(api, caller, audited("reseal"), None, |request| {
            Ok(data_key::reseal(request, keys.ring(), &from)?)
        });
        next_batch = resealed.await?.0;
    }

    status(api)
}
