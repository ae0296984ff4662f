//! Per-object authorization for tenant-owned objects outside projects: who can see, create, update
//! and delete them. Also redacts the kinds that tenants share.

use std::sync::LazyLock;

use novacron_access::{AccessScope, Permission, Permissions, UserPermissions, permissions_of};
use novacron_control::identity::user;
use novacron_model::identity::grant::GRANTEE_INDEX;
use novacron_model::kind::{self, Redaction, TenantKind, WriteCheck};
use novacron_model::tenancy::project::organization_of;
use novacron_model::{Code, Error, Grant, Kind, KindId, Name, User, UserRef, Volume, key};
use novacron_store::{Snapshot, object};
use serde::Deserialize;
use serde_json::{Value, json};

use super::requirements::{Requirement, of_kind};
use super::{caller_permissions, decide, limits, unknown};
use crate::audit;
use crate::auth::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::resource::{self, RenderedObject, Target, to_json};
use crate::rest::events::Filter;
use crate::route_table::Row;
use crate::state::Api;

/// The names of the tenant-owned kinds outside projects, which are authorized per object.
pub(crate) static OF_TENANTS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let per_object =
        |id: &KindId| matches!(id.descriptor().visibility, kind::Visibility::PerObject(_));
    KindId::all().filter(per_object).map(KindId::name).collect()
});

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
        let Some(id) = KindId::from_name(kind) else { return false };
        let tenant_kind = match id.descriptor().visibility {
            kind::Visibility::ByPermission | kind::Visibility::Everyone => return true,
            // Node tasks are stored in the default project; hide them from its tenants.
            kind::Visibility::ByTarget => {
                let in_project = spec_of(json)["target"]["project"].is_string();
                return in_project || self.may(kind, "read", AccessScope::System);
            }
            kind::Visibility::PerObject(tenant_kind) => tenant_kind,
        };
        let spec = spec_of(json);
        let place = scope_of(tenant_kind, name, &spec);
        let readable = || self.owns(tenant_kind, name, &spec) || self.may(kind, "read", place);
        match tenant_kind {
            TenantKind::Project | TenantKind::Organization => self.rights.know(place),
            TenantKind::User => readable() || self.shares(at, name),
            TenantKind::Grant | TenantKind::Token => readable(),
        }
    }

    /// Applies the kind's [`Redaction`] to an object.
    pub fn redact(&self, kind: &str, mut shown: RenderedObject) -> ApiResult<RenderedObject> {
        let id = KindId::from_name(kind);
        let id = id.ok_or_else(|| Error::internal(format!("there is no kind {kind}")))?;
        if id == KindId::Pool && !self.may(Volume::KIND, "read", AccessScope::System) {
            // The total includes volumes that the caller cannot see.
            let mut pool = shown.value()?;
            remove(&mut pool["status"], "provisioned");
            shown.json = to_json(&pool)?;
        }
        let mut whole;
        match id.descriptor().redaction {
            Redaction::None => return Ok(shown),
            Redaction::CloudInit => return self.without_user_data(kind, shown),
            _ if self.may(kind, "read", AccessScope::System) => return Ok(shown),
            Redaction::Shared(redact) => {
                whole = shown.value()?;
                redact(&mut whole);
            }
            Redaction::UserDetails => {
                whole = shown.value()?;
                let (name, spec) = (&shown.meta.name, &whole["spec"]);
                let place = scope_of(TenantKind::User, name, spec);
                if self.owns(TenantKind::User, name, spec) || self.may(kind, "read", place) {
                    return Ok(shown);
                }
                whole["spec"]["email"] = "".into();
                remove(&mut whole["spec"], "organization");
                whole["status"] = json!({});
            }
        }
        whole["meta"]["owner"] = "".into();
        remove(&mut whole["meta"], "labels");
        remove(&mut whole["meta"], "annotations");
        shown.json = to_json(&whole)?;
        Ok(shown)
    }

    /// Removes cloud-init data, which often holds secrets, unless the caller may update the VM.
    fn without_user_data(
        &self,
        kind: &str,
        mut shown: RenderedObject,
    ) -> ApiResult<RenderedObject> {
        let place = shown
            .meta
            .project
            .as_ref()
            .map_or(AccessScope::System, |it| AccessScope::Project(it.as_str()));
        if self.may(kind, "update", place) || !shown.json.get().contains("\"cloud_init\"") {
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
    fn owns(&self, kind: TenantKind, name: &str, spec: &Value) -> bool {
        let Some(user) = &self.user else { return false };
        let own = user.uid.to_string();
        match kind {
            TenantKind::User => name == user.name.as_str(),
            TenantKind::Grant | TenantKind::Token => spec["user"]["uid"] == own,
            TenantKind::Organization | TenantKind::Project => false,
        }
    }

    /// Whether a user has a grant in a scope whose grants the caller may read.
    fn shares(&self, at: &Snapshot, user: &str) -> bool {
        let Ok(Some(user)) = object::get::<User>(at, None, user) else { return false };
        let grants = object::indexed::<Grant>(at, GRANTEE_INDEX, &user.meta.uid.to_string());
        grants.iter().any(|grant| {
            let spec = serde_json::to_value(&grant.spec).unwrap_or_default();
            self.may(Grant::KIND, "read", scope_of(TenantKind::Grant, "", &spec))
        })
    }
}

fn spec_of(json: &str) -> Value {
    serde_json::from_str::<Head>(json).unwrap_or_default().spec
}

fn remove(object: &mut Value, field: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(field);
    }
}

/// The authorization scope of an object.
fn scope_of<'a>(kind: TenantKind, name: &'a str, spec: &'a Value) -> AccessScope<'a> {
    let text = |field: &str| spec[field].as_str();
    match kind {
        TenantKind::Project => AccessScope::Project(name),
        TenantKind::Organization => AccessScope::Organization(name),
        TenantKind::User => {
            text("organization").map_or(AccessScope::System, AccessScope::Organization)
        }
        TenantKind::Grant => match (text("project"), text("organization")) {
            (Some(project), _) => AccessScope::Project(project),
            (None, Some(organization)) => AccessScope::Organization(organization),
            (None, None) => AccessScope::System,
        },
        TenantKind::Token => AccessScope::System,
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
    let descriptor = row.id.descriptor();
    if matches!(descriptor.write_check, WriteCheck::SystemAdmin) && verb != "read" {
        return shape(caller, &sight);
    }
    let tenant_kind = match descriptor.visibility {
        kind::Visibility::ByPermission | kind::Visibility::Everyone => return Ok(()),
        kind::Visibility::ByTarget => None,
        kind::Visibility::PerObject(tenant_kind) => Some(tenant_kind),
    };
    row.ops.check_name(target.name)?;
    let scope = resource::scope_uid(&at, target.project)?;
    let record = at.get(&format!("{}{}", row.ops.prefix(scope), target.name));
    let json = record.map(|record| record.value.get());
    let json = json.filter(|json| sight.sees(&at, row.kind, target.name, json));
    if record.is_some() && json.is_none() {
        audit::denied(caller, &format!("{}:{verb} on \"{}\"", row.kind, target.name));
    }
    let json = json.ok_or_else(|| Error::not_found(row.kind, target.name))?;
    let Some(tenant_kind) = tenant_kind else { return Ok(()) };
    let spec = spec_of(json);
    let own_token = tenant_kind == TenantKind::Token && sight.owns(tenant_kind, target.name, &spec);
    if verb == "read" || own_token {
        return Ok(());
    }
    let place = scope_of(tenant_kind, target.name, &spec);
    decide(caller, &sight.rights, permission(row.kind, verb)?, place)?;
    if tenant_kind != TenantKind::User {
        return Ok(());
    }
    let Some(user) = object::get::<User>(&at, None, target.name)? else { return Ok(()) };
    let user = UserRef { name: user.meta.name.parse()?, uid: user.meta.uid };
    if sight.rights.cover(&UserPermissions::of(&at, &user)) {
        return Ok(());
    }
    Err(beyond(caller, &format!("user \"{}\" has", user.name)))
}

/// Implements [`WriteCheck::SystemAdmin`].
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
    let descriptor = row.id.descriptor();
    match descriptor.write_check {
        WriteCheck::SystemAdmin => shape(caller, &sight)?,
        WriteCheck::OnCreate { permission: verb, applies } if applies(spec) => {
            decide(caller, &sight.rights, permission(row.kind, verb)?, AccessScope::System)?;
        }
        WriteCheck::OnCreate { .. } | WriteCheck::None => {}
    }
    let kind::Visibility::PerObject(tenant_kind) = descriptor.visibility else { return Ok(()) };
    let place = match tenant_kind {
        TenantKind::Token => return issue(api, caller, &sight, spec),
        TenantKind::Project => AccessScope::Organization(organization_of(name)),
        TenantKind::Organization => AccessScope::System,
        TenantKind::User | TenantKind::Grant => scope_of(tenant_kind, name, spec),
    };
    decide(caller, &sight.rights, permission(row.kind, "create")?, place)?;
    match (tenant_kind, place) {
        (TenantKind::Grant, _) => give(api, caller, &sight, spec, place),
        (TenantKind::User, AccessScope::Organization(own)) => name_within(&sight, own, name),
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
    audit::denied(caller, "issuing a credential with a restricted token");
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
    audit::denied(caller, "creating a token for another user");
    let message = "a token for another user must be restricted to a project that you administer";
    Err(Error::new(Code::Denied, message).hint("specify the project with `--only-project`").into())
}

fn beyond(caller: &Caller, who: &str) -> ApiError {
    audit::denied(caller, &format!("privilege escalation: {who}"));
    Error::new(Code::Denied, format!("{who} more permissions than you have"))
        .hint("ask an administrator who has these permissions")
        .into()
}

fn permission(kind: &str, verb: &str) -> ApiResult<Permission> {
    let found = Permission::find(kind, verb);
    Ok(found.ok_or_else(|| Error::internal(format!("there is no permission {kind}:{verb}")))?)
}
