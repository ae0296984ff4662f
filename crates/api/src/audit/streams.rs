//! What goes into guests and disks, or comes out of them, changes nothing in the store. It is told when it has been
//! permitted, by the node that did so: the one that carries it out may be a worker, whom nobody believes.

use axum::http::Method;
use novacron_model::audit::{AuditEntry, AuditResult};
use novacron_model::{Scope, key};

use super::Stored;
use crate::auth::Caller;
use crate::resource::{self, Target};
use crate::{edge, trace};

/// What a route is told as, if it is one of these.
pub fn action_of(method: &Method, route: &str) -> Option<&'static str> {
    Some(match (method.as_str(), route.trim_start_matches("/v1/projects/{project}/")) {
        ("POST", "vms/{name}/exec") => "vm.exec",
        ("PUT", "vms/{name}/files") => "vm.push",
        ("GET", "vms/{name}/files") => "vm.pull",
        ("GET", "vms/{name}/serial") => "vm.serial",
        ("GET", "vms/{name}/screen") => "vm.screen",
        ("GET", "vms/{name}/export") => "vm.export",
        ("GET", "volumes/{name}/export") => "volume.export",
        ("PUT", "images/{name}/content") => "image.upload",
        ("GET", "/v1/system/backup") => "system.backup",
        _ => return None,
    })
}

/// Nobody waits for the entry: guests are looked after on the worst of days.
pub fn tell(caller: &Caller, action: &str, target: Target<'_>) {
    let Some(api) = trace::api().filter(|api| api.config.upwards.is_none()) else { return };
    let (at, kind) = (api.store.snapshot(), action.split('.').next().unwrap_or_default());
    let Ok(project) = resource::scope_uid(&at, target.project) else { return };
    let record = at.get(&(key::prefix_of(kind, Scope::Project, project) + target.name));
    let object = record.and_then(|record| Stored::read(record.value.get())?.reference(kind));
    if project.is_some() && object.is_none() {
        return;
    }
    let entry = super::entry(&api.config.node, caller, action, edge::now(), AuditResult::Done);
    tokio::spawn(async move { super::write(&api, [AuditEntry { object, ..entry }]).await });
}
