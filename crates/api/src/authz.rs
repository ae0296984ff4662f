//! Authorization, checked before the resolvers that REST and GraphQL share.
//!
//! ```text
//!  REST ────▶ gate ────────────▶ ask ─▶ resolvers ─▶ concern: objects that belong to tenants
//!  GraphQL ─▶ graphql::caller ──▶ │                     │
//!              needs: what each   └──── novacron-access ┘   roles and grants, from a snapshot
//!              operation takes
//! ```
//!
//! A caller without a user was authenticated by the host and is unrestricted. For all other callers
//! there is one decision per operation, by project and kind. For tenant-owned kinds outside
//! projects (organizations, projects, users, grants, tokens), [`visibility`] decides which objects a
//! caller sees.
//!
//! A project or organization in which the caller has no permissions returns 404, without checking
//! whether it exists.

pub mod gate;
pub mod requirements;
pub mod visibility;

use novacron_access::{AccessScope, Permission, UserPermissions};
use novacron_model::identity::token::TokenLimits;
use novacron_model::tenancy::organization;
use novacron_model::{Code, Error, Kind, Name, Organization, Project, ProjectName};
use novacron_store::{Selection, Snapshot};

use crate::auth::{Caller, Credential};
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;
use crate::{audit, rate_limit};
use requirements::Requirement;

/// The caller's effective permissions; `None` means unrestricted.
pub fn caller_permissions(at: &Snapshot, caller: &Caller) -> Option<UserPermissions> {
    let limits = limits(caller);
    let held = match (&caller.user, limits) {
        (None, None) => return None,
        (Some(user), _) => UserPermissions::of(at, user),
        (None, Some(_)) => UserPermissions::all(),
    };
    Some(match limits {
        None => held,
        Some(TokenLimits { role, project }) => {
            let project = project.as_ref().map(ProjectName::as_str);
            held.narrowed(at, role.as_ref().map(Name::as_str), project)
        }
    })
}

/// The restrictions of the caller's token, if it has any.
pub fn limits(caller: &Caller) -> Option<&TokenLimits> {
    match &caller.credential {
        Credential::Peer => None,
        Credential::Token(token) => Some(&token.limits).filter(|limits| limits.is_restricted()),
    }
}

/// Authorizes an operation and applies rate limits. `need` is `None` for an operation that no table
/// lists, which only unrestricted callers may use.
pub fn authorize(
    api: &Api,
    caller: &Caller,
    need: Option<Requirement>,
    project: Option<&str>,
) -> ApiResult<()> {
    let decision = permit(api, caller, need, project);
    let inside = decision.is_ok() && matches!(need, Some(Requirement::In(_)));
    rate_limit::of_caller(api, caller, project.filter(|_| inside))?;
    decision
}

fn permit(
    api: &Api,
    caller: &Caller,
    need: Option<Requirement>,
    project: Option<&str>,
) -> ApiResult<()> {
    let Some(rights) = caller_permissions(&api.store.snapshot(), caller) else { return Ok(()) };
    let place = project.map_or(AccessScope::System, AccessScope::Project);
    match need {
        Some(Requirement::Nothing) => Ok(()),
        Some(Requirement::In(permission)) => decide(caller, &rights, permission, place),
        Some(Requirement::System(permission)) => {
            decide(caller, &rights, permission, AccessScope::System)
        }
        None => Err(denied(caller, "a permission that no role grants")),
    }
}

/// Returns "not found" unless the caller has some permission in the project.
pub fn enter(at: &Snapshot, caller: &Caller, project: &str) -> ApiResult<()> {
    let place = AccessScope::Project(project);
    if caller_permissions(at, caller).is_none_or(|rights| rights.know(place)) {
        return Ok(());
    }
    audit::denied(caller, &format!("access to {place:?}"));
    unknown(place).map_or(Ok(()), Err)
}

/// Checks one permission in one scope.
pub(crate) fn decide(
    caller: &Caller,
    rights: &UserPermissions,
    permission: Permission,
    place: AccessScope<'_>,
) -> ApiResult<()> {
    let held = rights.at(place);
    if held.has(permission) {
        return Ok(());
    }
    if !rights.know(place)
        && let Some(unknown) = unknown(place)
    {
        audit::denied(caller, &format!("{permission} in {place:?}"));
        return Err(unknown);
    }
    let place = match place {
        AccessScope::System => "on the whole system".to_owned(),
        AccessScope::Organization(name) => format!("in organization \"{name}\""),
        AccessScope::Project(name) => format!("in project \"{name}\""),
    };
    Err(denied(caller, &format!("{permission} {place}")))
}

fn denied(caller: &Caller, what: &str) -> ApiError {
    audit::denied(caller, what);
    let error = Error::new(Code::Denied, format!("permission denied: this requires {what}"));
    error.hint("ask an administrator to grant you a role: `novacron role grant`").into()
}

/// The "not found" error for a project or organization.
fn unknown(place: AccessScope<'_>) -> Option<ApiError> {
    match place {
        AccessScope::System | AccessScope::Organization(organization::DEFAULT) => None,
        AccessScope::Organization(name) => Some(Error::not_found(Organization::KIND, name).into()),
        AccessScope::Project(name) => Some(match ProjectName::new(name) {
            Ok(_) => Error::not_found(Project::KIND, name).into(),
            Err(error) => ApiError::malformed(error.at("project")),
        }),
    }
}

/// Returns when the caller's permissions change.
pub async fn changed(api: &Api, caller: &Caller) {
    let mut at = api.store.snapshot();
    let Some(before) = caller_permissions(&at, caller) else { return std::future::pending().await };
    loop {
        let watch =
            |kind: &str| api.store.watch(Selection::Prefix(format!("{kind}/")), at.revision());
        let (mut grants, mut roles) = (watch("grant"), watch("role"));
        tokio::select! {
            heard = grants.next() => if heard.is_none() { return },
            heard = roles.next() => if heard.is_none() { return },
        }
        at = api.store.snapshot();
        if caller_permissions(&at, caller).as_ref() != Some(&before) {
            return;
        }
    }
}
