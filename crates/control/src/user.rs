//! Users: admission, and whether somebody may come in as one. Below it, how they do.

pub mod account;
pub mod backoff;
pub mod credentials;
pub mod sign_in;

use novacron_model::quota::Holder;
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::user::{UserSpec, UserStatus};
use novacron_model::{Error, Name, Object, Result, Token, User, UserRef};
use novacron_store::{Key, Snapshot, Txn, object};

use crate::admission::{Admitted, DeleteOptions, Request, Resource, fixed, unchanged};
use crate::{grant, index, organization, quota};

const TEXT_BYTES_MAX: usize = 256;
/// Actors of events and owners of objects that are no users.
pub(crate) const TAKEN: [&str; 10] = [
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

/// The user that is meant, if it is still there and not disabled.
pub fn active(at: &Snapshot, user: &UserRef) -> Option<Object<User>> {
    let found = object::get::<User>(at, None, user.name.as_str()).ok()??;
    (found.meta.uid == user.uid && !found.spec.disabled).then_some(found)
}

/// The user that a request names, who must stay as it is until the transaction is applied.
pub(crate) fn named(at: &Snapshot, txn: &mut Txn, user: &UserRef) -> Result<UserRef> {
    let found = object::get::<User>(at, None, user.name.as_str())?;
    let found = found.filter(|found| user.uid.is_nil() || user.uid == found.meta.uid);
    let found = found.ok_or_else(|| unknown(user.name.as_str()))?;
    unchanged(txn, None, &found);
    Ok(UserRef { name: user.name.clone(), uid: found.meta.uid })
}

/// What is said of a user who is not there, and of one whom the caller does not know.
pub fn unknown(name: &str) -> Error {
    Error::invalid("spec.user", format!("user \"{name}\" does not exist"))
        .hint("`novacron user list` shows who does")
}

impl Resource for User {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check(&draft.spec)?;
        if TAKEN.contains(&draft.meta.name.as_str()) {
            let message = format!("\"{}\" means somebody else already", draft.meta.name);
            return Err(Error::invalid("meta.name", message).hint("choose another name"));
        }
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let rows = organization::rows(request.at, &mut txn, draft.spec.organization.as_ref())?;
        let user = Object::<Self> { meta, spec: draft.spec, status: UserStatus::default() };
        request.put_new(&mut txn, &user, rows)?;
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        if old.spec.kind != new.spec.kind {
            return Err(fixed("spec.kind"));
        }
        if old.spec.organization != new.spec.organization {
            return Err(fixed("spec.organization"));
        }
        check(&new.spec)
    }

    /// With all that lets somebody in as this user. A token that is made meanwhile names a user who is gone,
    /// and opens nothing.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        for token in tokens(request.at, old) {
            object::remove(&mut txn, request.at, None, &token);
        }
        grant::forget(request.at, &mut txn, old.meta.uid);
        quota::forget(request.at, &mut txn, &Holder::User(Name::new(old.name())?));
        txn.deletes.push(Key::from(credentials::key(old.meta.uid)));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn preview_delete(at: &Snapshot, user: &Object<Self>) -> DeletePreview {
        let goes = tokens(at, user).iter().map(Object::reference).collect();
        DeletePreview { goes, stays: Vec::new() }
    }
}

/// Tokens and sessions of a user.
fn tokens(at: &Snapshot, user: &Object<User>) -> Vec<Object<Token>> {
    object::indexed(at, index::USER, &user.meta.uid.to_string())
}

pub(crate) fn check(spec: &UserSpec) -> Result<()> {
    for (field, text) in [("spec.full_name", &spec.full_name), ("spec.email", &spec.email)] {
        if text.len() > TEXT_BYTES_MAX || text.chars().any(char::is_control) {
            let message = format!("{field} is a line of at most {TEXT_BYTES_MAX} bytes");
            return Err(Error::invalid(field, message));
        }
    }
    if !spec.email.is_empty() && !spec.email.contains('@') {
        let message = format!("\"{}\" is no e-mail address", spec.email);
        return Err(Error::invalid("spec.email", message));
    }
    Ok(())
}
