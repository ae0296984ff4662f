//! From a request to a committed transaction: admit on a snapshot, commit, and when the world has
//! moved meanwhile, admit again on a fresh one.

use novacron_control::{Admitted, Request, admission, data_key, quota};
use novacron_model::{Object, Project, Secret};
use novacron_store::{CommitError, Txn, object};
use uuid::Uuid;

use crate::audit::{self, Deed};
use crate::auth::Caller;
use crate::problem::Answer;
use crate::state::Api;
use crate::{edge, keys};

/// How often a request is admitted anew before it gives up.
const ATTEMPTS: usize = 16;

/// Commits what `admit` decides, and the audit's entry with it. Its second value comes back with the task's name.
pub async fn admitted<T: Send>(
    api: &Api,
    caller: &Caller,
    deed: Deed<'_>,
    project: Option<&str>,
    mut admit: impl FnMut(&mut Request<'_>) -> Answer<(Admitted, T)> + Send,
) -> Answer<(T, Option<Uuid>)> {
    let mut attempt = 1;
    loop {
        let (Admitted { txn, task }, value) = decide(api, caller, deed, project, &mut admit)?;
        if txn.is_empty() {
            return Ok((value, task));
        }
        match api.store.commit(txn).await {
            Ok(_) => return Ok((value, task)),
            Err(CommitError::Precondition { .. }) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(admission::refusal(&error).into()),
        }
    }
}

/// Decides without committing.
fn decide<T>(
    api: &Api,
    caller: &Caller,
    deed: Deed<'_>,
    project: Option<&str>,
    admit: &mut (impl FnMut(&mut Request<'_>) -> Answer<(Admitted, T)> + Send),
) -> Answer<(Admitted, T)> {
    let at = api.store.snapshot();
    let project: Option<Object<Project>> = match project {
        None => None,
        Some(name) => {
            super::project_uid(&at, name)?;
            Some(object::expect(&at, None, name)?)
        }
    };
    let seal = |secret: &Secret| edge::seal(&data_key::current(&at, keys::ring(api)?)?, secret);
    let now = edge::now();
    let owner = caller.user.as_ref().map_or(&*caller.actor, |user| user.name.as_str());
    let mut request = Request {
        at: &at,
        now,
        actor: &caller.actor,
        owner,
        fresh_uid: &mut edge::fresh_uid,
        seal: &seal,
        project: project.as_ref(),
        published: novacron_control::published::Published::default(),
    };
    let (mut admitted, value) = admit(&mut request)?;
    // Who has no copy of the state sees no counters.
    if api.config.upwards.is_none() {
        quota::charge(&at, &mut admitted.txn, now)?;
        data_key::keep_current(&at, &mut admitted.txn);
    }
    audit::record(api, caller, deed, &request, &mut admitted)?;
    Ok((admitted, value))
}

/// An admission that changes nothing.
pub fn nothing() -> Admitted {
    Admitted { txn: Txn::new(), task: None }
}
