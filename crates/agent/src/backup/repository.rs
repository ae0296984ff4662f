//! Initializes repositories, and opens them with their decrypted credentials and keys.

use novacron_backup::{Location, Repository, S3Location};
use novacron_model::backup::repository::{RepositoryCheck, RepositoryState, S3Url};
use novacron_model::{BackupKey, Error, Name, Object, Repository as RepositoryKind, Result};
use novacron_store::{Key, Snapshot, object};

use super::{commit, current, engine_error, run_while};
use crate::node::{Node, project_of};
use crate::report;

/// Only this creates a repository. A node on which its directory is not mounted therefore fails,
/// instead of filling its own disk with backups that no other node can see.
pub(super) async fn initialize(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let repository = object::by_key::<RepositoryKind>(state, key.as_str())?;
    let Some(repository) = repository.filter(|it| it.status.state != RepositoryState::Ready) else {
        return Ok(());
    };
    let (uid, generation) = (repository.meta.uid, repository.meta.generation);
    let is_wanted = |state: &Snapshot| {
        current::<RepositoryKind>(node, state, key, uid)
            .is_some_and(|now| now.meta.generation == generation)
    };
    let create = async {
        Repository::create(&location(node, key, &repository).await?).await.map_err(engine_error)
    };
    let Some(result) = run_while(node, is_wanted, create).await else { return Ok(()) };
    let check = RepositoryCheck { node: node.config.node.clone(), generation, error: result.err() };
    if repository.status.check.as_ref() != Some(&check) {
        let mut txn = report::section(state, key, "check", &check)?;
        txn.preconditions.push(report::unchanged(state, key.as_str()));
        commit(node, state, key, txn).await?;
    }
    check.error.map_or(Ok(()), Err)
}

/// `owner` is the object whose work needs the repository.
async fn location(
    node: &Node,
    owner: &Key,
    repository: &Object<RepositoryKind>,
) -> Result<Location> {
    let incomplete =
        || Error::internal(format!("repository \"{}\" is incomplete", repository.name()));
    let Some(s3) = &repository.spec.s3 else {
        return Ok(Location::Directory(
            repository.spec.path.as_ref().ok_or_else(incomplete)?.into(),
        ));
    };
    let url = S3Url::parse(&s3.url)?;
    let secret = s3.secret_access_key.as_ref().ok_or_else(incomplete)?;
    Ok(Location::S3(S3Location {
        endpoint: url.endpoint.to_owned(),
        region: s3.region.clone().unwrap_or_default(),
        bucket: url.bucket.to_owned(),
        prefix: url.prefix.to_owned(),
        access_key_id: s3.access_key_id.clone(),
        secret_access_key: node.config.secrets.open(owner, secret).await?,
    }))
}

/// Opens a repository and decrypts a key for the work on the object `owner`.
pub(super) async fn open(
    node: &Node,
    owner: &Key,
    repository: &Name,
    key: &Name,
) -> Result<(Repository, novacron_backup::Key)> {
    let (location, key) = decrypt(node, owner, repository, key).await?;
    Ok((Repository::open(&location).await.map_err(engine_error)?, key))
}

/// A repository's location with its credentials, and a key.
pub(super) async fn decrypt(
    node: &Node,
    owner: &Key,
    repository: &Name,
    key: &Name,
) -> Result<(Location, novacron_backup::Key)> {
    let state = node.store.snapshot();
    let repository = object::expect::<RepositoryKind>(&state, None, repository.as_str())?;
    let stored = object::expect::<BackupKey>(&state, Some(project_of(owner)?), key.as_str())?;
    let missing = || Error::internal(format!("backup key \"{key}\" is empty"));
    let secret = stored.spec.key.ok_or_else(missing)?;
    let key = node.config.secrets.open(owner, &secret).await?.parse().map_err(engine_error)?;
    Ok((location(node, owner, &repository).await?, key))
}

/// Opens the existing namespace of a key.
pub(super) async fn open_namespace(
    node: &Node,
    owner: &Key,
    repository: &Name,
    key: &Name,
) -> Result<novacron_backup::Namespace> {
    let (repository, key) = open(node, owner, repository, key).await?;
    repository.namespace(&key).await.map_err(engine_error)
}
