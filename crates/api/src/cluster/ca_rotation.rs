//! The rotation of the cluster CA. The data key follows it, because a holder of the old CA's key also
//! had that, and could forge sessions with it.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_control::cluster::ca_rotation::{self, Rotation};
use novacron_model::cluster::ca::CaStatus;
use novacron_model::{Error, Member, Object, Result, Scope};
use novacron_pki::Authority;
use novacron_store::object;
use tokio::sync::watch;

use super::keys;
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;

/// The CA of a member that holds its key.
#[async_trait]
pub trait ClusterCa: Send + Sync + 'static {
    /// The CA that issues certificates now.
    fn current(&self) -> watch::Receiver<Arc<Authority>>;

    /// Fails unless all these members respond. Returns the highest rotation number among them.
    async fn survey(&self, members: &[Object<Member>]) -> Result<u64>;

    /// Returns the fingerprint of a new CA once the members use it and trust no other.
    async fn replace(&self, rotation: &Rotation) -> Result<String>;
}

fn cluster_ca(api: &Api) -> Result<&Arc<dyn ClusterCa>> {
    api.config.cluster_ca.as_ref().ok_or_else(|| Error::unsupported("this node has no cluster CA"))
}

pub(crate) fn status(api: &Api) -> ApiResult<CaStatus> {
    let fingerprint = cluster_ca(api)?.current().borrow().fingerprint();
    Ok(ca_rotation::status(&api.store.snapshot(), fingerprint)?)
}

/// The rotation continues if the client disconnects.
pub(crate) async fn rotate(api: Arc<Api>, caller: Caller) -> ApiResult<CaStatus> {
    let rotation = spawn(async move { run_steps(&api, &caller).await });
    rotation.await.map_err(|error| Error::internal(error.to_string()))?
}

/// Replaces the CA, and then the data key.
async fn run_steps(api: &Api, caller: &Caller) -> ApiResult<CaStatus> {
    let audited = |verb| AuditedAction { kind: "system", scope: Scope::Cluster, verb, name: "" };
    let ca = cluster_ca(api)?;
    ca_rotation::check_version(&api.store.snapshot())?;

    let members = object::list::<Member>(&api.store.snapshot(), None);
    let highest_serial = ca.survey(&members).await?;
    let begun = commit::admitted(api, caller, audited("rotate-ca"), None, |request| {
        Ok(ca_rotation::begin(request, highest_serial)?)
    });
    let (rotation, _) = begun.await?;

    let fingerprint = ca.replace(&rotation).await?;
    keys::rotate(api, caller).await?;

    commit::admitted(api, caller, audited("finish-ca-rotation"), None, |request| {
        Ok((ca_rotation::finish(request, rotation.serial, &fingerprint)?, ()))
    })
    .await?;
    status(api)
}
