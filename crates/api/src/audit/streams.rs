//! Audits guest access and data transfers, which do not change the store. The node that authorizes
//! the request writes the entry, because the node that executes it may be an untrusted worker.

use novacron_base::task::spawn;
use novacron_model::monitoring::audit::{AuditEntry, AuditResult};
use novacron_model::{Scope, key};

use super::Stored;
use crate::auth::Caller;
use crate::resource::{self, Target};
use crate::{entropy, trace};

/// Writes the entry in the background, so that guests stay accessible when the store is
/// unavailable.
pub fn record_access(caller: &Caller, action: &str, target: Target<'_>) {
    let Some(api) = trace::api().filter(|api| api.config.upstream.is_none()) else { return };

    let state = api.store.snapshot();
    let kind = action.split('.').next().unwrap_or_default();
    let Ok(project) = resource::scope_uid(&state, target.project) else { return };
    let scope = if project.is_some() { Scope::Project } else { Scope::Cluster };

    let record = state.get(&(key::prefix_of(kind, scope, project) + target.name));
    let object = record.and_then(|record| Stored::read(record.value.get())?.reference(kind));
    if project.is_some() && object.is_none() {
        return;
    }

    let entry = super::entry(&api.config.node, caller, action, entropy::now(), AuditResult::Done);
    spawn(async move { super::write(&api, [AuditEntry { object, ..entry }]).await });
}
