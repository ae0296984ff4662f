//! Admission of custom RBAC roles, and the list of built-in roles.

use novacron_model::identity::permission;
use novacron_model::identity::role::{RoleSpec, RoleStatus};
use novacron_model::request::Draft;
use novacron_model::{Error, Object, Result, Role};
use novacron_store::{Precondition, Txn};

use crate::admission::{Admitted, DeleteOptions, Request, Resource};
use crate::identity::token;
use crate::index::{self, row};

const PERMISSIONS_MAX: usize = 256;

/// The names and descriptions of the built-in roles.
pub(crate) const BUILT_IN: [(&str, &str); 4] = [
    ("admin", "Full access, including users, roles and grants"),
    ("operator", "Manages workloads and infrastructure, but not access control"),
    ("member", "Manages VMs and other project resources"),
    ("viewer", "Read-only access"),
];

impl Resource for Role {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check(&draft.spec)?;
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let role = Object::<Self> { meta, spec: draft.spec, status: RoleStatus::default() };
        request.put_new(&mut txn, &role, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        reject_built_in(old)?;
        check(&new.spec)
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        reject_built_in(old)?;

        let (key, value) = row(index::ROLE, &old.meta.uid);
        let granted = request.state.indexed(&key, &value, "").len();
        if granted > 0 {
            let message = format!("role \"{}\" is granted {granted} times", old.name());
            return Err(Error::conflict(message)
                .hint("revoke it first; `novacron grant list` shows its grants, and single sign-on providers may map groups to it"));
        }

        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

fn reject_built_in(role: &Object<Role>) -> Result<()> {
    if permission::ROLES.contains(&role.name()) {
        let message = format!("built-in role \"{}\" cannot be changed or deleted", role.name());
        return Err(Error::conflict(message).hint("create a custom role"));
    }
    Ok(())
}

fn check(spec: &RoleSpec) -> Result<()> {
    token::check_description(&spec.description)?;
    let field = "spec.permissions";
    if spec.permissions.is_empty() || spec.permissions.len() > PERMISSIONS_MAX {
        let message = format!("a role has between 1 and {PERMISSIONS_MAX} permissions");
        return Err(Error::invalid(field, message));
    }

    let matches_nothing = |text: &str| {
        !permission::all().any(|(kind, verb)| permission::pattern_matches(text, kind, verb))
    };
    match spec.permissions.iter().position(|text| matches_nothing(text)) {
        None => Ok(()),
        Some(position) => {
            let shown: String = spec.permissions[position].chars().take(64).collect();
            let message = format!("{shown:?} matches no permission");
            Err(Error::invalid(format!("{field}[{position}]"), message)
                .hint("write KIND:VERB, KIND:* or *:VERB, such as vm:start"))
        }
    }
}
