//! Per-object authorization for tenant-owned objects outside projects: who can see, create, update
//! and delete them. Also redacts the kinds that tenants share.

use novacron_access::{AccessScope, Permission, Permissions, UserPermissions, permissions_of};
use novacron_control::identity::user;
use novacron_model::identity::grant::GRANTEE_INDEX;
use novacron_model::tenancy::project::organization_of;
use novacron_model::{
    Code, Error, Grant, Image, Kind, Name, Network, Organization, Pool, Project, Provider, Role,
    Task, Token, User, UserRef, Vm, Volume, key,
};
use novacron_store::{Snapshot, object};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use super::requirements::OF_TENANTS;
use super::requirements::{Requirement, of_kind};
use super::{caller_permissions, decide, limits, unknown};
use crate::audit;
use crate::auth::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::resource::{self, RenderedObject, Target, to_json};
use crate::rest::events::Filter;
use crate::route_table::Row;
use crate::state::Api;

/// The visibility of a restricted caller. Unrestricted callers have no `Visibility`.
#[derive(Debug, Clone)]
pub struct Visibility {
    rights: UserPermissions,
    /// The user whose objects count as the caller's own; `None` for a restricted token.
    user: Option<UserRef>,
}

/// The part of an object that identifies its owner.
#[derive(Debug, Default, Deserialize)]
struct Head {
    spec: Value,
}

impl Visibility {
    pub fn of(at: &Snapshot, caller: &Caller) -> Option<Self> {
        let user = caller.user.clone().filter(|_| limits(caller).is_none());
        Some(Self { rights: caller_permissions(at, caller)?, user })
    }

    /// Whether visibility is decided per object for this kind.
    pub fn filters_per_object(kind: &str) -> bool {
        OF_TENANTS.contains(&kind) || kind == Task::KIND
    }

    /// Whether the caller may read a kind at all. `project` is set for project-scoped kinds.
    pub fn reads(&self, row: &Row, project: Option<&str>) -> bool {
        let place = project.map_or(AccessScope::System, AccessScope::Project);
        match of_kind(row, "read") {
            None => false,
            Some(Requirement::Nothing) => true,
            Some(Requirement::In(permission)) => self.rights.at(place).has(permission),
            Some(Requirement::System(permission)) => {
                self.rights.at(AccessScope::System).has(permission)
            }
        }
    }

    /// Narrows an event filter to the events that the caller may read.
    pub fn can_see_event(&self, filter: Filter) -> Option<Filter> {
        let of = |place| self.may("event", "read", place);
        let place = filter.project.as_deref().map_or(AccessScope::System, AccessScope::Project);
        let (hears, cluster) = (of(place), filter.cluster && of(AccessScope::System));
        hears.then_some(Filter { cluster, ..filter })
    }

    /// Whether the caller can see an object. `json` is its spec record or the whole object.
    pub fn sees(&self, at: &Snapshot, kind: &str, name: &str, json: &str) -> bool {
        if !Self::filters_per_object(kind) {
            return true;
        }
        let Head { spec } = serde_json::from_str(json).unwrap_or_default();
        match kind {
            // Node tasks are stored in the default project; hide them from its tenants.
            Task::KIND => {
                let of_tenants = spec["target"]["project"].is_string();
                of_tenants || self.may(Task::KIND, "read", AccessScope::System)
            }
            Project::KIND => self.rights.know(AccessScope::Project(name)),
            Organization::KIND => self.rights.know(AccessScope::Organization(name)),
            _ if self.owns(kind, name, &spec) => true,
            User::KIND => {
                self.may(kind, "read", scope_of(kind, name, &spec)) || self.shares(at, name)
            }
            _ => self.may(kind, "read", scope_of(kind, name, &spec)),
        }
    }

    /// Redacts an object for a tenant: shared kinds keep only the fields needed to choose one, and
    /// other users only their identity.
    pub fn redact(&self, kind: &str, mut shown: RenderedObject) -> ApiResult<RenderedObject> {
        if kind == Vm::KIND {
            return self.without_user_data(shown);
        }
        if kind == Pool::KIND && !self.may(Volume::KIND, "read", AccessScope::System) {
            // The total includes volumes that the caller cannot see.
            let mut pool = shown.value()?;
            remove(&mut pool["status"], "provisioned");
            shown.json = to_json(&pool)?;
        }
        let shared = [Pool::KIND, Role::KIND, User::KIND].contains(&kind);
        if !shared || self.may(kind, "read", AccessScope::System) {
            return Ok(shown);
        }
        let mut whole = shown.value()?;
        if kind == Pool::KIND {
            whole["spec"] = json!({ "kind": whole["spec"]["kind"] });
            let state = &whole["status"]["state"];
            whole["status"] = json!({ "state": state, "usage": null, "nodes": [] });
        }
        if kind == User::KIND {
            let (name, spec) = (&shown.meta.name, &whole["spec"]);
            if self.owns(kind, name, spec) || self.may(kind, "read", scope_of(kind, name, spec)) {
                return Ok(shown);
            }
            whole["spec"]["email"] = "".into();
            remove(&mut whole["spec"], "organization");
            whole["status"] = json!({});
        }
        whole["meta"]["owner"] = "".into();
        remove(&mut whole["meta"], "labels");
        remove(&mut whole["meta"], "annotations");
        shown.json = to_json(&whole)?;
        Ok(shown)
    }

    /// Removes cloud-init data, which often holds secrets, unless the caller may update the VM.
    fn without_user_data(&self, mut shown: RenderedObject) -> ApiResult<RenderedObject> {
        let place = shown
            .meta
            .project
            .as_ref()
            .map_or(AccessScope::System, |it| AccessScope::Project(it.as_str()));
        if self.may(Vm::KIND, "update", place) || !shown.json.get().contains("\"cloud_init\"") {
            return Ok(shown);
        }
        let mut whole = shown.value()?;
        if let Some(told) = whole.pointer_mut("/spec/cloud_init") {
            for field in audit::SENSITIVE_FIELDS {
                remove(told, field);
            }
        }
        shown.json = to_json(&whole)?;
        Ok(shown)
    }

    /// Whether the caller has all admin permissions in a scope.
    fn rules(&self, place: AccessScope<'_>) -> bool {
        let all = Permissions::of_role("admin", place.reach()).unwrap_or(Permissions::ALL);
        self.rights.at(place).covers(all)
    }

    fn may(&self, kind: &str, verb: &str, place: AccessScope<'_>) -> bool {
        let held = self.rights.at(place);
        Permission::find(kind, verb).is_some_and(|permission| held.has(permission))
    }

    /// Whether the object is the caller's own user, token or grant.
    fn owns(&self, kind: &str, name: &str, spec: &Value) -> bool {
        let Some(user) = &self.user else { return false };
        let own = user.uid.to_string();
        match kind {
            User::KIND => name == user.name.as_str(),
            _ => spec["user"]["uid"] == own,
        }
    }

    /// Whether a user has a grant in a scope whose grants the caller may read.
    fn shares(&self, at: &Snapshot, user: &str) -> bool {
        let Ok(Some(user)) = object::get::<User>(at, None, user) else { return false };
        let grants = object::indexed::<Grant>(at, GRANTEE_INDEX, &user.meta.uid.to_string());
        grants.iter().any(|grant| {
            let spec = serde_json::to_value(&grant.spec).unwrap_or_default();
            self.may(Grant::KIND, "read", scope_of(Grant::KIND, "", &spec))
        })
    }
}

fn remove(object: &mut Value, field: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(field);
    }
}

/// The authorization scope of an object.
fn scope_of<'a>(kind: &str, name: &'a str, spec: &'a Value) -> AccessScope<'a> {
    let text = |field: &str| spec[field].as_str();
    match kind {
        Project::KIND => AccessScope::Project(name),
        Organization::KIND => AccessScope::Organization(name),
        User::KIND => text("organization").map_or(AccessScope::System, AccessScope::Organization),
        Grant::KIND => match (text("project"), text("organization")) {
            (Some(project), _) => AccessScope::Project(project),
            (None, Some(organization)) => AccessScope::Organization(organization),
            (None, None) => AccessScope::System,
        },
        _ => AccessScope::System,
    }
}

/// Authorizes a verb on a tenant-owned object. Other kinds were already authorized by kind.
pub fn authorize_object(
    api: &Api,
    caller: &Caller,
    row: &Row,
    verb: &str,
    target: Target<'_>,
) -> ApiResult<()> {
    let at = api.store.snapshot();
    let Some(sight) = Visibility::of(&at, caller) else { return Ok(()) };
    if matches!(row.kind, Role::KIND | Provider::KIND) && verb != "read" {
        return shape(caller, &sight);
    }
    if !Visibility::filters_per_object(row.kind) {
        return Ok(());
    }
    row.ops.check_name(target.name)?;
    let scope = resource::scope_uid(&at, target.project)?;
    let record = at.get(&format!("{}{}", row.ops.prefix(scope), target.name));
    let json = record.map(|record| record.value.get());
    let json = json.filter(|json| sight.sees(&at, row.kind, target.name, json));
    if record.is_some() && json.is_none() {
        audit::denied(caller, &format!("{}:{verb} on \"{}\"", row.kind, target.name));
    }
    let json = json.ok_or_else(|| Error::not_found(row.kind, target.name))?;
    let Head { spec } = serde_json::from_str(json).unwrap_or_default();
    let own_token = row.kind == Token::KIND && sight.owns(row.kind, target.name, &spec);
    if verb == "read" || own_token || row.kind == Task::KIND {
        return Ok(());
    }
    let place = scope_of(row.kind, target.name, &spec);
    decide(caller, &sight.rights, permission(row.kind, verb)?, place)?;
    if row.kind != User::KIND {
        return Ok(());
    }
    let Some(user) = object::get::<User>(&at, None, target.name)? else { return Ok(()) };
    let user = UserRef { name: user.meta.name.parse()?, uid: user.meta.uid };
    if sight.rights.cover(&UserPermissions::of(&at, &user)) {
        return Ok(());
    }
    Err(beyond(caller, &format!("user \"{}\" has", user.name)))
}

/// Only system administrators may change roles and providers: a role may already be granted, and a
/// provider can assert any identity.
fn shape(caller: &Caller, sight: &Visibility) -> ApiResult<()> {
    if sight.rules(AccessScope::System) {
        Ok(())
    } else {
        Err(beyond(caller, "roles and providers can give"))
    }
}

/// Authorizes the parts of a creation that need more than the kind's `create` permission.
pub fn authorize_create(api: &Api, caller: &Caller, row: &Row, draft: &Value) -> ApiResult<()> {
    let at = api.store.snapshot();
    let Some(sight) = Visibility::of(&at, caller) else { return Ok(()) };
    let name = draft["meta"]["name"].as_str().unwrap_or_default();
    let spec = &draft["spec"];
    let place = match row.kind {
        // Test `bridge` rather than `kind`: only bridge networks have it, however `kind` is
        // encoded.
        Network::KIND if !spec["bridge"].is_null() => {
            return decide(
                caller,
                &sight.rights,
                permission(row.kind, "bridge")?,
                AccessScope::System,
            );
        }
        Image::KIND if spec["source"].get("url").is_some() => {
            return decide(
                caller,
                &sight.rights,
                permission(row.kind, "fetch")?,
                AccessScope::System,
            );
        }
        Role::KIND | Provider::KIND => return shape(caller, &sight),
        Token::KIND => return issue(api, caller, &sight, spec),
        Project::KIND => AccessScope::Organization(organization_of(name)),
        Organization::KIND => AccessScope::System,
        User::KIND | Grant::KIND => scope_of(row.kind, name, spec),
        _ => return Ok(()),
    };
    decide(caller, &sight.rights, permission(row.kind, "create")?, place)?;
    match (row.kind, place) {
        (Grant::KIND, _) => give(api, caller, &sight, spec, place),
        (User::KIND, AccessScope::Organization(own)) => name_within(&sight, own, name),
        _ => Ok(()),
    }
}

/// Requires an organization prefix. User names are unique in the cluster, so a tenant could
/// otherwise discover users by probing for taken names.
fn name_within(sight: &Visibility, organization: &str, name: &str) -> ApiResult<()> {
    let prefix = format!("{organization}-");
    if name.starts_with(&prefix) || sight.may(User::KIND, "read", AccessScope::System) {
        return Ok(());
    }
    let message = format!("the names of users that you create must begin with \"{prefix}\"");
    Err(Error::invalid("meta.name", message).hint(format!("write {prefix}NAME")).into())
}

/// A caller may grant only permissions that they hold, and only to users that they can see.
fn give(
    api: &Api,
    caller: &Caller,
    sight: &Visibility,
    spec: &Value,
    place: AccessScope<'_>,
) -> ApiResult<()> {
    let at = api.store.snapshot();
    let role = spec["role"].as_str().unwrap_or_default();
    let given: Option<Permissions> = permissions_of(&at, role, place.reach());
    if given.is_some_and(|given| !sight.rights.at(place).covers(given)) {
        return Err(beyond(caller, &format!("role \"{role}\" gives")));
    }
    known(&at, sight, spec)
}

/// Checks that the caller can see the user named in a draft.
fn known(at: &Snapshot, sight: &Visibility, spec: &Value) -> ApiResult<()> {
    let name = spec["user"]["name"].as_str().unwrap_or_default();
    let record = at.get(&key::object::<User>(None, name));
    let seen = record.is_some_and(|it| sight.sees(at, User::KIND, name, it.value.get()));
    if seen { Ok(()) } else { Err(user::unknown(name).into()) }
}

/// Prevents a restricted token from issuing credentials, which could have more permissions.
pub fn refuse_limited(caller: &Caller) -> ApiResult<()> {
    if limits(caller).is_none() {
        return Ok(());
    }
    audit::denied(caller, "to let somebody in by a token with limits");
    let error = Error::new(
        Code::Denied,
        "a token restricted to a role or project cannot issue credentials",
    );
    Err(error.hint("sign in, or use an unrestricted token").into())
}

/// Authorizes creating a token. A token for another user must be restricted to a project that the
/// caller administers: elsewhere that user may later gain permissions that the caller lacks.
fn issue(api: &Api, caller: &Caller, sight: &Visibility, spec: &Value) -> ApiResult<()> {
    refuse_limited(caller)?;
    let project = spec["project"].as_str().map(AccessScope::Project);
    if let Some(unknown) = project.filter(|it| !sight.rights.know(*it)).and_then(unknown) {
        return Err(unknown);
    }
    let name = spec["user"]["name"].as_str();
    let own = sight.user.as_ref().map(|user| user.name.as_str());
    if name.is_none() || name == own {
        return Ok(());
    }
    let at = api.store.snapshot();
    known(&at, sight, spec)?;
    let Some(other) = object::get::<User>(&at, None, name.unwrap_or_default())? else {
        return Ok(());
    };
    let organization = other.spec.organization.as_ref().map(Name::as_str);
    let place = organization.map_or(AccessScope::System, AccessScope::Organization);
    decide(caller, &sight.rights, permission(User::KIND, "update")?, place)?;
    if sight.rules(project.unwrap_or(AccessScope::System)) {
        return Ok(());
    }
    audit::denied(caller, "a token for somebody else");
    let message = "a token for another user must be restricted to a project that you administer";
    Err(Error::new(Code::Denied, message).hint("specify the project with `--only-project`").into())
}

fn beyond(caller: &Caller, who: &str) -> ApiError {
    audit::denied(caller, &format!("to give more than he has: {who}"));
    Error::new(Code::Denied, format!("{who} more permissions than you have"))
        .hint("ask an administrator who has these permissions")
        .into()
}

fn permission(kind: &str, verb: &str) -> ApiResult<Permission> {
    let found = Permission::find(kind, verb);
    Ok(found.ok_or_else(|| Error::internal(format!("there is no permission {kind}:{verb}")))?)
}
