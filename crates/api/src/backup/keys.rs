//! Backup keys in plain text: their generation, import and export.

use novacron_backup::Key;
use novacron_control::backup::key as admission;
use novacron_control::storage::catalogue::Published;
use novacron_control::{Admitted, Request, Resource, commit_error};
use novacron_model::backup::key::{BackupKeySpec, DEFAULT, ExportedBackupKey};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Backup, BackupKey, BackupPolicy, Error, KindId, Secret};
use novacron_store::{Snapshot, Txn, object};
use serde_json::Value;

use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::cluster::keys;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::idempotency::Claim;
use crate::resource::typed::create_from;
use crate::resource::{RenderedObject, Target, Written, body, commit, dry_run, mask, to_json};
use crate::state::Api;

fn spec_of(key: &Key) -> BackupKeySpec {
    BackupKeySpec { key: Some(Secret::Plain(key.export())), fingerprint: key.namespace_id() }
}

fn generate() -> ApiResult<Key> {
    Ok(Key::generate().map_err(|error| Error::internal(error.to_string()))?)
}

/// Imports the key in the draft, or generates one.
pub async fn create(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    body: Value,
    claim: Option<Claim>,
) -> ApiResult<Written> {
    let draft = parse_draft(&body)?;
    let name = draft.meta.name.clone();
    create_from::<BackupKey>(api, caller, project, claim, name, |request| {
        admit_key(request, &draft)
    })
    .await
}

/// The dry run of [`create`].
pub fn preview_create(
    api: &Api,
    state: &Snapshot,
    caller: &Caller,
    project: Option<&str>,
    body: &Value,
) -> ApiResult<RenderedObject> {
    let draft = parse_draft(body)?;
    let target = Target { project, name: &draft.meta.name };
    dry_run::preview::<BackupKey>(api, state, caller, "create", target, &mut |request| {
        admit_key(request, &draft)
    })
}

fn parse_draft(body: &Value) -> ApiResult<Draft<BackupKey>> {
    mask::refuse_sealed(body)?;
    body::strict(body)
}

fn admit_key(request: &mut Request<'_>, draft: &Draft<BackupKey>) -> ApiResult<Admitted> {
    let Draft { meta, spec } = draft;
    let key = match &spec.key {
        Some(Secret::Plain(text)) => {
            text.parse::<Key>().map_err(|error| Error::invalid("spec.key", error.to_string()))?
        }
        _ => generate()?,
    };
    let mut admitted =
        BackupKey::create(request, Draft { meta: meta.clone(), spec: spec_of(&key) })?;

    // The caller already has a copy of an imported key, so it counts as exported.
    if spec.key.is_some() {
        admission::mark_exported(request, &mut admitted.txn, &meta.name)?;
    }
    Ok(admitted)
}

/// Generates the project's default key if the draft of a backup needs it.
pub async fn ensure_default(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    backup: &Value,
) -> ApiResult<()> {
    let draft: Draft<Backup> = body::strict(backup)?;
    generate_default(api, caller, project, draft.spec.key.as_str(), |request| {
        Ok(Backup::create(request, body::strict(backup)?)?)
    })
    .await
}

/// Like [`ensure_default`], for the draft of a policy.
pub async fn ensure_default_for_policy(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    policy: &Value,
) -> ApiResult<()> {
    let mut draft: Draft<BackupPolicy> = body::strict(policy)?;
    novacron_control::backup::policy::check_spec(&mut draft.spec)?;
    generate_default(api, caller, project, draft.spec.key.as_str(), |request| {
        Ok(BackupPolicy::create(request, body::strict(policy)?)?)
    })
    .await
}

/// Generates the project's default key if `name` is that key and it does not exist.
///
/// `admit` admits the request that needs the key. If it refuses, no key is stored: an unwanted one
/// would take the name under which a user imports the key of another cluster.
pub async fn generate_default(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    name: &str,
    admit: impl Fn(&mut Request<'_>) -> ApiResult<Admitted> + Send + Sync,
) -> ApiResult<()> {
    if name != DEFAULT {
        return Ok(());
    }

    let audited = AuditedAction::on::<BackupKey>("create", DEFAULT);
    commit::admitted(api, caller, audited, project, |request| {
        let Some(created) = admit_default(request)? else { return Ok((commit::nothing(), ())) };
        check_admitted_after(request, &created.txn, &admit)?;
        Ok((created, ()))
    })
    .await?;
    Ok(())
}

/// The state on which to preview a creation. If the real request would generate the project's
/// default key first, this is a private copy with such a key.
pub fn state_for_dry_run(
    api: &Api,
    state: Snapshot,
    caller: &Caller,
    kind: KindId,
    project: Option<&str>,
    draft: &Value,
) -> ApiResult<Snapshot> {
    let key_name = match kind {
        KindId::Backup => body::strict::<Draft<Backup>>(draft)?.spec.key,
        KindId::BackupPolicy => body::strict::<Draft<BackupPolicy>>(draft)?.spec.key,
        _ => return Ok(state),
    };
    if key_name.as_str() != DEFAULT {
        return Ok(state);
    }

    let audited = AuditedAction::on::<BackupKey>("create", DEFAULT);
    let created = commit::run_admission(api, &state, caller, audited, project, &mut |request| {
        Ok(admit_default(request)?.unwrap_or_else(commit::nothing))
    })?;
    if created.txn.is_empty() {
        return Ok(state);
    }
    Ok(state.after(&created.txn).map_err(|error| commit_error(&error))?)
}

/// Admits the creation of the project's default key; `None` if it exists.
fn admit_default(request: &mut Request<'_>) -> ApiResult<Option<Admitted>> {
    let scope = request.project.map(|project| project.meta.uid);
    if object::get::<BackupKey>(request.state, scope, DEFAULT)?.is_some() {
        return Ok(None);
    }

    let meta = DraftMeta { name: DEFAULT.to_owned(), ..DraftMeta::default() };
    Ok(Some(BackupKey::create(request, Draft { meta, spec: spec_of(&generate()?) })?))
}

/// Checks that `admit` would succeed once `txn` is committed.
fn check_admitted_after(
    request: &Request<'_>,
    txn: &Txn,
    admit: &dyn Fn(&mut Request<'_>) -> ApiResult<Admitted>,
) -> ApiResult<()> {
    let state = request.state.after(txn).map_err(|error| commit_error(&error))?;
    let mut trial = Request {
        state: &state,
        now: request.now,
        actor: request.actor,
        owner: request.owner,
        fresh_uid: &mut entropy::fresh_uid,
        seal: request.seal,
        project: request.project,
        published: Published::default(),
    };

    let mut admitted = admit(&mut trial)?;
    novacron_control::admission::finalize(&state, &mut admitted.txn, request.now)?;
    Ok(())
}

/// Returns a key in plain text, once the export is in the audit log.
pub async fn export(api: &Api, caller: &Caller, target: Target<'_>) -> ApiResult<RenderedObject> {
    let audited = AuditedAction::on::<BackupKey>("export", target.name);
    let (stored, _) = commit::admitted(api, caller, audited, target.project, |request| {
        let scope = request.project.map(|project| project.meta.uid);
        let stored = object::expect::<BackupKey>(request.state, scope, target.name)?;
        Ok((admission::export(request, &stored)?, stored))
    })
    .await?;

    let secret = stored.spec.key.ok_or_else(|| Error::internal("the backup key is empty"))?;
    let key = keys::ring(api)?.open(&secret)?;
    let json = to_json(&ExportedBackupKey { key, fingerprint: stored.spec.fingerprint })?;
    Ok(RenderedObject { meta: stored.meta, json })
}
