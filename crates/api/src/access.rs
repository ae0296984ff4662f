//! What callers may do, asked in front of the resolvers that REST and GraphQL share.
//!
//! ```text
//!  REST ────▶ gate ────────────▶ ask ─▶ resolvers ─▶ concern: objects that belong to tenants
//!  GraphQL ─▶ graphql::caller ──▶ │                     │
//!              needs: what each   └──── novacron-access ┘   roles and grants, from a snapshot
//!              operation takes
//! ```
//!
//! Whoever has no user has no limits: the machine let him in. For all others there is one decision for each
//! operation, by project and kind. Of kinds that belong to tenants and lie in no project (organizations,
//! projects, users, grants, tokens) everybody sees what [`concern`]s him.
//!
//! A place in which somebody may do nothing does not exist for him: he is told what is said of one that is not
//! there, before anything looks whether it is.

pub mod concern;
pub mod gate;
pub mod needs;

use novacron_access::{Permission, Place, Rights};
use novacron_model::token::TokenLimits;
use novacron_model::{Code, Error, Kind, Name, Organization, Project, ProjectName, organization};
use novacron_store::{Selection, Snapshot};

use crate::auth::{Caller, Credential};
use crate::problem::{Answer, Refusal};
use crate::state::Api;
use crate::{audit, rates};
use needs::Need;

/// What limits a caller; `None`: nothing does.
pub fn rights(at: &Snapshot, caller: &Caller) -> Option<Rights> {
    let limits = limits(caller);
    let held = match (&caller.user, limits) {
        (None, None) => return None,
        (Some(user), _) => Rights::of(at, user),
        (None, Some(_)) => Rights::all(),
    };
    Some(match limits {
        None => held,
        Some(TokenLimits { role, project }) => {
            let project = project.as_ref().map(ProjectName::as_str);
            held.narrowed(at, role.as_ref().map(Name::as_str), project)
        }
    })
}

/// By what a token has fewer rights than its user.
pub fn limits(caller: &Caller) -> Option<&TokenLimits> {
    match &caller.credential {
        Credential::Peer => None,
        Credential::Token(token) => Some(&token.limits).filter(|limits| limits.are_any()),
    }
}

/// Whether a caller may have an operation carried out, and now. `need`: `None` where no table names it, which only those
/// may ask for whom nothing limits.
pub fn ask(api: &Api, caller: &Caller, need: Option<Need>, project: Option<&str>) -> Answer<()> {
    let decision = permit(api, caller, need, project);
    let inside = decision.is_ok() && matches!(need, Some(Need::In(_)));
    rates::of_caller(api, caller, project.filter(|_| inside))?;
    decision
}

fn permit(api: &Api, caller: &Caller, need: Option<Need>, project: Option<&str>) -> Answer<()> {
    let Some(rights) = rights(&api.store.snapshot(), caller) else { return Ok(()) };
    let place = project.map_or(Place::System, Place::Project);
    match need {
        Some(Need::Nothing) => Ok(()),
        Some(Need::In(permission)) => decide(caller, &rights, permission, place),
        Some(Need::System(permission)) => decide(caller, &rights, permission, Place::System),
        None => Err(denied(caller, "something that no role permits")),
    }
}

/// Whether there is anything in a project for a caller.
pub fn enter(at: &Snapshot, caller: &Caller, project: &str) -> Answer<()> {
    let place = Place::Project(project);
    if rights(at, caller).is_none_or(|rights| rights.know(place)) {
        return Ok(());
    }
    audit::denied(caller, &format!("to look into {place:?}"));
    unknown(place).map_or(Ok(()), Err)
}

/// The decision itself.
pub(crate) fn decide(
    caller: &Caller,
    rights: &Rights,
    permission: Permission,
    place: Place<'_>,
) -> Answer<()> {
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
        Place::System => "on the whole system".to_owned(),
        Place::Organization(name) => format!("in organization \"{name}\""),
        Place::Project(name) => format!("in project \"{name}\""),
    };
    Err(denied(caller, &format!("{permission} {place}")))
}

fn denied(caller: &Caller, what: &str) -> Refusal {
    audit::denied(caller, what);
    let error = Error::new(Code::Denied, format!("you may not do this: it takes {what}"));
    error.hint("who administers the place can give you a role: `novacron role grant`").into()
}

/// What is said of a place that is not there.
fn unknown(place: Place<'_>) -> Option<Refusal> {
    match place {
        Place::System | Place::Organization(organization::DEFAULT) => None,
        Place::Organization(name) => Some(Error::not_found(Organization::KIND, name).into()),
        Place::Project(name) => Some(match ProjectName::new(name) {
            Ok(_) => Error::not_found(Project::KIND, name).into(),
            Err(error) => Refusal::malformed(error.at("project")),
        }),
    }
}

/// Returns once a caller may do something else than before.
pub async fn changed(api: &Api, caller: &Caller) {
    let mut at = api.store.snapshot();
    let Some(before) = rights(&at, caller) else { return std::future::pending().await };
    loop {
        let watch =
            |kind: &str| api.store.watch(Selection::Prefix(format!("{kind}/")), at.revision());
        let (mut grants, mut roles) = (watch("grant"), watch("role"));
        tokio::select! {
            heard = grants.next() => if heard.is_none() { return },
            heard = roles.next() => if heard.is_none() { return },
        }
        at = api.store.snapshot();
        if rights(&at, caller).as_ref() != Some(&before) {
            return;
        }
    }
}
