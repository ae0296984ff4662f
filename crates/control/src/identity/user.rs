//! Admission of users, and the check whether a user is active. The submodules handle
//! authentication.

pub mod account;
pub mod backoff;
pub mod credentials;
pub mod sign_in;

use novacron_model::identity::user::{UserSpec, UserStatus};
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::tenancy::quota::QuotaSubject;
use novacron_model::{Error, Name, Object, Result, Token, User, UserRef, missing_object};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, check_immutable, require_unchanged,
};
use crate::identity::grant;
use crate::index;
use crate::tenancy::{organization, quota};

const TEXT_BYTES_MAX: usize = 256;
/// Reserved names: event actors and object owners that are not users.
pub(crate) const RESERVED_NAMES: [&str; 10] = [
    "root",
    "control",
    "scheduler",
    "schedule",
    "browser",
    "maintenance",
    "nobody",
    "unknown",
    "others",
    "system",
];

/// The referenced user, if it still exists and is not disabled.
pub fn active(state: &Snapshot, user: &UserRef) -> Option<Object<User>> {
    let found = object::get::<User>(state, None, user.name.as_str()).skip_undecodable()?;
    (found.meta.uid == user.uid && !found.spec.disabled).then_some(found)
}

/// Resolves the user named in a request, and requires that it is unchanged at commit.
pub(crate) fn resolve_user(state: &Snapshot, txn: &mut Txn, user: &UserRef) -> Result<UserRef> {
    let found = object::get::<User>(state, None, user.name.as_str())?;
    let found = found.filter(|found| user.uid.is_nil() || user.uid == found.meta.uid);
    let found = found.ok_or_else(|| unknown(user.name.as_str()))?;
    require_unchanged(txn, None, &found);
    Ok(UserRef { name: user.name.clone(), uid: found.meta.uid })
}

/// The error for a user that does not exist or is not visible to the caller.
pub fn unknown(name: &str) -> Error {
    Error::invalid("spec.user", missing_object::message("user", name))
        .hint("list users with `novacron user list`")
}

impl Resource for User {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check(&draft.spec)?;
        if RESERVED_NAMES.contains(&draft.meta.name.as_str()) {
            let message = format!("the name \"{}\" is reserved", draft.meta.name);
            return Err(Error::invalid("meta.name", message).hint("choose another name"));
        }

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let rows = organization::rows(request.state, &mut txn, draft.spec.organization.as_ref())?;
        let user = Object::<Self> { meta, spec: draft.spec, status: UserStatus::default() };
        request.put_new(&mut txn, &user, rows)?;
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_immutable(old, new)?;
        check(&new.spec)
    }

    /// Also deletes the user's credentials, tokens and grants. A token created concurrently refers
    /// to a deleted user and is invalid.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        for token in tokens(request.state, old) {
            object::remove(&mut txn, request.state, None, &token);
        }
        grant::forget(request.state, &mut txn, old.meta.uid);
        quota::delete_for(request.state, &mut txn, &QuotaSubject::User(Name::new(old.name())?));
        txn.deletes.push(Key::from(credentials::key(old.meta.uid)));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn preview_delete(state: &Snapshot, user: &Object<Self>) -> DeletePreview {
        let goes = tokens(state, user).iter().map(Object::reference).collect();
        DeletePreview { goes, ..DeletePreview::default() }
    }
}

/// Tokens and sessions of a user.
fn tokens(state: &Snapshot, user: &Object<User>) -> Vec<Object<Token>> {
    object::indexed(state, index::USER, &user.meta.uid.to_string())
}

pub(crate) fn check(spec: &UserSpec) -> Result<()> {
    for (field, text) in [("spec.full_name", &spec.full_name), ("spec.email", &spec.email)] {
        if text.len() > TEXT_BYTES_MAX || text.chars().any(char::is_control) {
            let message = format!("{field} must be one line of at most {TEXT_BYTES_MAX} bytes");
            return Err(Error::invalid(field, message));
        }
    }

    if !spec.email.is_empty() && !spec.email.contains('@') {
        let message = format!("\"{}\" is not a valid e-mail address", spec.email);
        return Err(Error::invalid("spec.email", message));
    }
    Ok(())
}
