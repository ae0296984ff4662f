//! Repositories: admission, their initialization by one node, and the choice of the node that
//! maintains them.

use novacron_model::backup::repository::{
    CHECK_INTERVAL, RepositorySpec, RepositoryState, RepositoryStatus, S3Url,
};
use novacron_model::cluster::node::NodeState;
use novacron_model::request::Draft;
use novacron_model::storage::volume::Location;
use novacron_model::{Error, Name, Node, Object, Repository, Result, Seconds, Time};
use novacron_store::{Precondition, Snapshot, Txn, object, version};

use super::{assign, guarded_txn, unassign};
use crate::admission::{Admitted, DeleteOptions, Request, Resource, immutable_field};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::reference;
use crate::storage::storage_placement;

const PATH_BYTES_MAX: usize = 1024;
/// How often work that no node can take is reconsidered.
const NO_NODE_RETRY: Seconds = Seconds(5);

impl Resource for Repository {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let mut spec = draft.spec;
        check_spec(request, &mut spec, None)?;
        check_location_unused(request.state, &spec)?;
        let repository = Object::<Self> { meta, spec, status: RepositoryStatus::default() };
        request.put_new(&mut txn, &repository, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        let url = |spec: &RepositorySpec| spec.s3.as_ref().map(|s3| s3.url.clone());
        if old.spec.path != new.spec.path {
            return Err(immutable_field("spec.path").hint("create another repository"));
        }
        if url(&old.spec) != url(&new.spec) {
            return Err(immutable_field("spec.s3.url").hint("create another repository"));
        }
        check_spec(request, &mut new.spec, Some(&old.spec))?;
        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// Never touches the stored data.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let (name, value) = row(index::REPOSITORY, old.name());
        let users = request.state.indexed(&name, &value, "").len();
        if users > 0 {
            let kinds = "backups, archived volumes, jobs, policies or DR plans";
            let message = format!("repository \"{value}\" is used by {users} {kinds}");
            return Err(Error::conflict(message)
                .hint("delete its backups first; with --force, that keeps their data"));
        }
        let mut txn = Txn::new().require(Precondition::NoIndex(name, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

/// Validates the spec and encrypts its secret.
fn check_spec(
    request: &Request<'_>,
    spec: &mut RepositorySpec,
    old: Option<&RepositorySpec>,
) -> Result<()> {
    match (&spec.path, &mut spec.s3) {
        (Some(path), None) => check_path(path),
        (None, Some(s3)) => {
            S3Url::parse(&s3.url)?;
            let is_token = |text: &str| {
                (1..=256).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic())
            };
            if !is_token(&s3.access_key_id) {
                let message = "the access key id must be 1 to 256 characters without spaces";
                return Err(Error::invalid("spec.s3.access_key_id", message));
            }
            if s3.region.as_deref().is_some_and(|region| !is_token(region)) {
                return Err(Error::invalid("spec.s3.region", "the region is not valid"));
            }
            let field = "spec.s3.secret_access_key";
            let existing = old.and_then(|old| old.s3.as_ref()?.secret_access_key.clone());
            let secret = request.secret(field, s3.secret_access_key.take(), existing)?;
            let missing = || Error::invalid(field, "the secret access key is required");
            s3.secret_access_key = Some(secret.ok_or_else(missing)?);
            Ok(())
        }
        _ => Err(Error::invalid("spec", "a repository needs either a path or an S3 bucket")),
    }
}

/// With two names for one location, a backup and its replica would be the same data.
fn check_location_unused(state: &Snapshot, spec: &RepositorySpec) -> Result<()> {
    let segments = |spec: &RepositorySpec| -> Vec<String> {
        let location = spec.path.as_ref().or(spec.s3.as_ref().map(|s3| &s3.url));
        let parts = location.into_iter().flat_map(|location| location.split('/'));
        parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    let all = object::list::<Repository>(state, None);
    let Some(other) = all.iter().find(|other| segments(&other.spec) == segments(spec)) else {
        return Ok(());
    };
    let field = if spec.path.is_some() { "spec.path" } else { "spec.s3.url" };
    Err(Error::conflict(format!("repository \"{}\" already has this location", other.name()))
        .at(field)
        .hint("use that repository, or choose another location"))
}

fn check_path(path: &str) -> Result<()> {
    if path.starts_with('/')
        && path.len() <= PATH_BYTES_MAX
        && !path.chars().any(char::is_control)
        && !path.split('/').any(|part| part == "." || part == "..")
        && !path.trim_matches('/').is_empty()
    {
        return Ok(());
    }
    Err(Error::invalid("spec.path", "the repository path must be an absolute directory path")
        .hint("write it without \".\" and \"..\", such as /srv/backups"))
}

/// Resolves a reference to a repository that has been initialized.
pub(crate) fn resolve(
    state: &Snapshot,
    txn: &mut Txn,
    name: &Name,
    field: &str,
) -> Result<Object<Repository>> {
    let repository = reference::find::<Repository>(state, txn, None, name.as_str(), field)?;
    if repository.status.state == RepositoryState::Ready {
        return Ok(repository);
    }
    Err(Error::conflict(format!("repository \"{name}\" is not ready"))
        .at(field)
        .hint(format!("see the reason in `novacron repository show {name}`")))
}

/// Has a node check the repository after every change of its spec, and then periodically.
pub(crate) fn plan(state: &Snapshot, repository_key: &str, now: Time) -> Result<Plan> {
    let Some(repository) = object::by_key::<Repository>(state, repository_key)? else {
        return Ok(Plan::default());
    };
    let location = repository.status.location.as_ref();
    if repository.status.state == RepositoryState::Ready {
        let next = next_check(state, &repository.status, now);
        if next.is_none_or(|next| next > now) {
            let txn = location.map(|_| unassign(state, repository_key));
            return Ok(txn.map(Plan::commit).or(next.map(Plan::wake)).unwrap_or_default());
        }
    }
    keep_assigned(state, repository_key, &Name::new(repository.name())?, location, now)
}

/// When a ready repository is checked again. That waits for the node of the last check, because
/// another one may lack its directory.
fn next_check(state: &Snapshot, status: &RepositoryStatus, now: Time) -> Option<Time> {
    let check = status.check.as_ref()?;
    if version::active(state.state()) < version::REPOSITORY_CHECKS {
        return None;
    }
    let is_removed =
        object::get::<Node>(state, None, check.node.as_str()).is_ok_and(|node| node.is_none());
    if !is_removed && !is_responding(state, &check.node) {
        return Some(now.plus(CHECK_INTERVAL));
    }
    Some(check.succeeded_at.map_or(now, |time| time.plus(CHECK_INTERVAL)))
}

/// The node for work that needs only the repository: preferably the one that last opened it.
pub(super) fn maintenance_node(state: &Snapshot, repository: &Name) -> Option<Name> {
    let repository = object::get::<Repository>(state, None, repository.as_str()).ok()??;
    let known = repository.status.check.map(|check| check.node);
    known
        .filter(|node| is_responding(state, node))
        .or_else(|| storage_placement::emptiest_node(state, None))
}

fn is_responding(state: &Snapshot, node: &Name) -> bool {
    let node = object::get::<Node>(state, None, node.as_str()).ok().flatten();
    node.is_some_and(|node| matches!(node.status.state, NodeState::Ready | NodeState::Maintenance))
}

/// Assigns an object to a maintenance node unless its node responds. Two nodes may briefly do the
/// same work, which the repository's format allows.
pub(super) fn keep_assigned(
    state: &Snapshot,
    object_key: &str,
    repository: &Name,
    location: Option<&Location>,
    now: Time,
) -> Result<Plan> {
    if location.is_some_and(|location| is_responding(state, &location.node)) {
        return Ok(Plan::default());
    }
    let Some(node) = maintenance_node(state, repository) else {
        return Ok(Plan::wake(now.plus(NO_NODE_RETRY)));
    };
    let mut txn = guarded_txn(state, object_key);
    assign(&mut txn, state, object_key, &node, Vec::new())?;
    Ok(Plan::commit(txn))
}
