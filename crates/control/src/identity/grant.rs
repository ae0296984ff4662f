//! Grants (RBAC role bindings): a user's role on the system, an organization or a project.

use novacron_model::identity::grant::{GRANT_SCOPE_INDEX, GRANTEE_INDEX, GrantSpec, GrantStatus};
use novacron_model::request::Draft;
use novacron_model::{
    Error, Grant, Meta, Name, Object, Project, ProjectName, Result, Role, missing_object,
};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, Request, Resource, require_unchanged};
use crate::identity::{provider, user};
use crate::index::{self, Row, row};
use crate::tenancy::organization;

/// The value of [`GRANT_SCOPE_INDEX`] of a grant on the whole system.
const SYSTEM: &str = "system";

/// Deletes the grants of a deleted user, organization or project, and the tokens limited to that
/// project.
pub(crate) fn forget(state: &Snapshot, txn: &mut Txn, uid: Uuid) {
    for name in [GRANTEE_INDEX, GRANT_SCOPE_INDEX] {
        txn.deletes.extend(state.indexed(name, &uid.to_string(), ""));
    }
}

impl Resource for Grant {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let mut spec = draft.spec;
        spec.user = user::resolve_user(request.state, &mut txn, &spec.user)?;
        let rows = rows(request.state, &mut txn, &spec)?;

        // A provider may revoke its own grant at any time, so that does not count as a duplicate.
        let existing =
            object::indexed::<Self>(request.state, GRANTEE_INDEX, &spec.user.uid.to_string());
        if existing.iter().any(|grant| grant.spec == spec && !provider::is_owner(&grant.meta.owner))
        {
            return Err(Error::conflict(format!("{} already", describe_grant(&spec))));
        }

        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        add(request, &mut txn, meta, spec, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        _request: &mut Request<'_>,
        _old: &Object<Self>,
        _new: Object<Self>,
    ) -> Result<Admitted> {
        Err(Error::unsupported("a grant cannot be changed").hint("delete it and create another"))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new().allow_when_store_full();
        object::remove(&mut txn, request.state, None, old);
        let text = format!("grant revoked: {}", describe_grant(&old.spec));
        request.record_event(&mut txn, "grant.deleted", &old.reference(), text)?;
        Ok(Admitted::done(txn))
    }
}

/// The index rows of a grant. Requires that its role and scope still exist at commit.
pub(crate) fn rows(state: &Snapshot, txn: &mut Txn, spec: &GrantSpec) -> Result<[Row; 3]> {
    let role = role_row(state, txn, &spec.role)?;
    let scope = scope_row(state, txn, spec.organization.as_ref(), spec.project.as_ref())?;
    Ok([row(GRANTEE_INDEX, &spec.user.uid), scope, role])
}

pub(crate) fn add(
    request: &Request<'_>,
    txn: &mut Txn,
    meta: Meta,
    spec: GrantSpec,
    rows: [Row; 3],
) -> Result<()> {
    let grant = Object::<Grant> { meta, spec, status: GrantStatus::default() };
    let rows = object::label_rows(&grant.meta).into_iter().chain(rows).collect();
    object::create(txn, None, &grant, rows)?;
    request.record_event(txn, "grant.created", &grant.reference(), describe_grant(&grant.spec))
}

pub(crate) fn role_row(state: &Snapshot, txn: &mut Txn, role: &Name) -> Result<Row> {
    let Some(found) = object::get::<Role>(state, None, role.as_str())? else {
        let message = missing_object::message("role", role);
        return Err(
            Error::invalid("spec.role", message).hint("list roles with `novacron role list`")
        );
    };
    require_unchanged(txn, None, &found);
    Ok(row(index::ROLE, &found.meta.uid))
}

/// The index row of a grant's scope. Requires that its organization or project is unchanged.
pub(crate) fn scope_row(
    state: &Snapshot,
    txn: &mut Txn,
    organization: Option<&Name>,
    project: Option<&ProjectName>,
) -> Result<Row> {
    match (organization, project) {
        (None, None) => Ok(row(GRANT_SCOPE_INDEX, SYSTEM)),
        (Some(name), None) => {
            let (_, uid) = organization::kept_by(state, txn, name, "spec.organization")?;
            Ok(row(GRANT_SCOPE_INDEX, &uid))
        }
        (None, Some(name)) => {
            let found = object::get::<Project>(state, None, name.as_str())?;
            let found = found.ok_or_else(|| {
                Error::invalid("spec.project", missing_object::message("project", name))
            })?;
            require_unchanged(txn, None, &found);
            Ok(row(GRANT_SCOPE_INDEX, &found.meta.uid))
        }
        (Some(_), Some(_)) => Err(Error::invalid("spec.project", "a grant has only one scope")
            .hint("omit the organization; the project name determines it")),
    }
}

/// `user "ana" is member of project "team"`
fn describe_grant(spec: &GrantSpec) -> String {
    let scope = match (&spec.organization, &spec.project) {
        (_, Some(project)) => format!("project \"{project}\""),
        (Some(organization), None) => format!("organization \"{organization}\""),
        (None, None) => "the whole system".to_owned(),
    };
    format!("user \"{}\" is {} of {scope}", spec.user.name, spec.role)
}
