//! Types and checks shared by the admission of all resource kinds.

use novacron_model::kind::ProjectDeletion;
use novacron_model::meta::{check_labels, check_name};
use novacron_model::request::{DeletePreview, Draft, DraftMeta};
use novacron_model::{
    Code, Error, Kind, Level, Meta, Object, ObjectRef, Project, ProjectName, Result, Secret, Time,
    key,
};
use novacron_store::{CommitError, Key, Precondition, Snapshot, Txn, object};
use serde_json::Value;
use uuid::Uuid;

use crate::cluster::member::version;
use crate::events::{self, EventDraft, display_ref};
use crate::index::{self, Row, row};
use crate::kind::{Since, hooks};
use crate::storage::catalogue::Published;
use crate::tenancy::quota;

/// The context of a request that is being admitted.
pub struct Request<'a> {
    pub state: &'a Snapshot,
    pub now: Time,
    /// The caller, as shown in events.
    pub actor: &'a str,
    /// The owner of new objects: the user that the actor acts for, or the actor itself.
    pub owner: &'a str,
    /// Returns a new UUIDv7 on every call.
    pub fresh_uid: &'a mut (dyn FnMut() -> Uuid + Send),
    /// Encrypts a plaintext secret with the cluster's data key.
    pub seal: &'a (dyn Fn(&Secret) -> Result<Secret> + Sync),
    /// The project named in the request; `None` for cluster-scoped kinds.
    pub project: Option<&'a Object<Project>>,
    /// The image catalogue data available to this request.
    pub published: Published,
}

/// The result of admission.
#[derive(Debug, Clone)]
pub struct Admitted {
    /// The transaction to commit. If a precondition fails, admit the request again on a new
    /// snapshot. Empty if there is nothing to do.
    pub txn: Txn,
    /// The name (uid) of the created task, if the request is asynchronous.
    pub task: Option<Uuid>,
}

impl Admitted {
    pub(crate) fn done(txn: Txn) -> Self {
        Self { txn, task: None }
    }

    pub(crate) fn task(txn: Txn, task: Uuid) -> Self {
        Self { txn, task: Some(task) }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Delete a VM even if it is running.
    pub force: bool,
    /// Delete the object even if it is protected.
    pub unprotect: bool,
}

/// Admission for one resource kind. Each function validates its input first and reads only the
/// snapshot.
pub trait Resource: Kind {
    /// Fills omitted fields of a draft from other objects. Works on JSON, the only form in which an
    /// omitted field differs from one set to its default.
    fn fill_draft(_request: &Request<'_>, _draft: &mut Value) -> Result<()> {
        Ok(())
    }

    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted>;

    /// Rejects an invalid object or a forbidden change.
    fn check_change(_old: &Object<Self>, _new: &Object<Self>) -> Result<()> {
        Ok(())
    }

    /// `new` has the same name and uid; only labels, annotations and spec may differ.
    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        Self::check_change(old, &new)?;
        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    /// Lists the dependent objects that [`Resource::delete`] would delete and those it would keep.
    fn preview_delete(_at: &Snapshot, _object: &Object<Self>) -> DeletePreview {
        DeletePreview::default()
    }

    /// Fills the fields that are derived from other records rather than stored with the object.
    fn complete(_at: &Snapshot, _object: &mut Object<Self>) {}
}

/// A project reference: the uid and name of the project that a request or object belongs to.
#[derive(Debug, Clone)]
pub(crate) struct ProjectRef {
    pub uid: Uuid,
    pub name: ProjectName,
}

impl ProjectRef {
    /// The project of a project-scoped object.
    pub fn of<K: Kind>(state: &Snapshot, object: &Object<K>) -> Result<Self> {
        let missing =
            || Error::internal(format!("{} has no project", display_ref(&object.reference())));
        let name = object.meta.project.clone().ok_or_else(missing)?;
        let project = object::expect::<Project>(state, None, name.as_str())?;
        Ok(Self { uid: project.meta.uid, name })
    }
}

impl<'a> Request<'a> {
    /// A request made by a controller, which uses the same admission as users. Controllers have no
    /// secrets to encrypt.
    pub fn for_controller(
        actor: &'a str,
        state: &'a Snapshot,
        now: Time,
        project: &'a Object<Project>,
        fresh_uid: &'a mut (dyn FnMut() -> Uuid + Send),
    ) -> Self {
        let seal = &|secret: &Secret| Ok(secret.clone());
        let published = Published::default();
        Self { state, now, actor, owner: actor, fresh_uid, seal, project: Some(project), published }
    }
}

impl Request<'_> {
    /// The project of the request.
    pub(crate) fn project_ref(&self) -> Result<ProjectRef> {
        let project = self.project.ok_or_else(|| Error::internal("the request has no project"))?;
        Ok(ProjectRef { uid: project.meta.uid, name: ProjectName::new(project.name())? })
    }

    /// The scope in the keys of kind `K`: the project's uid, or `None` for cluster-scoped kinds.
    pub(crate) fn scope<K: Kind>(&self) -> Option<Uuid> {
        match K::SCOPE {
            novacron_model::Scope::Project => self.project.map(|project| project.meta.uid),
            novacron_model::Scope::Cluster => None,
        }
    }

    /// Validates a draft's name, labels and annotations and builds the new object's metadata.
    /// Fails if the name is taken, or if the cluster version is too old for the kind.
    ///
    /// Makes `txn` delete any leftover records of that name, and require that the project, if any,
    /// is unchanged at commit.
    pub(crate) fn new_meta<K: Kind>(&mut self, txn: &mut Txn, draft: DraftMeta) -> Result<Meta> {
        if let Since::Version(required, feature) = hooks(K::DESCRIPTOR.id).since {
            version::require(self.state, required, feature)?;
        }
        check_name::<K>(&draft.name)?;
        let project = match K::SCOPE {
            novacron_model::Scope::Project => Some(self.project_ref()?.name),
            novacron_model::Scope::Cluster => None,
        };

        let object_key = key::object::<K>(self.scope::<K>(), &draft.name);
        if self.state.get(&object_key).is_some() {
            let kind = key::display_kind(K::KIND);
            return Err(Error::conflict(format!("{kind} \"{}\" exists already", draft.name))
                .at("meta.name"));
        }

        // Status sections are separate records, and one may have been written after an earlier
        // object of this name was deleted. The new object must not inherit it.
        txn.deletes.extend(
            self.state.object_records(&object_key).into_iter().map(|record| record.key.clone()),
        );

        // The project must not be deleted before the object is stored in it. Its own scope is
        // `None`, because projects belong to the cluster.
        if project.is_some()
            && let Some(parent) = self.project
        {
            require_unchanged(txn, None, parent);
        }

        let meta = Meta {
            name: draft.name,
            project,
            uid: (self.fresh_uid)(),
            owner: self.owner.to_owned(),
            // The store assigns the revision at the commit.
            revision: 0,
            generation: 1,
            created: self.now,
            deleting: None,
            labels: draft.labels,
            annotations: draft.annotations,
        };
        check_labels_and_annotations(&meta)?;
        Ok(meta)
    }

    /// Returns the secret to store: the client's new value, encrypted, or the existing one in
    /// `existing`.
    pub(crate) fn secret(
        &self,
        field: &str,
        new: Option<Secret>,
        existing: Option<Secret>,
    ) -> Result<Option<Secret>> {
        let secret_name = field.rsplit('.').next().unwrap_or(field);
        let message = match new {
            None | Some(Secret::Set { set: false }) => return Ok(None),
            Some(Secret::Set { .. }) if existing.is_some() => return Ok(existing),
            Some(Secret::Set { .. }) => format!("there is no existing {secret_name} to keep"),
            Some(Secret::Plain(plain)) if plain.is_empty() || plain.len() > SECRET_BYTES_MAX => {
                format!("the {secret_name} must be 1 to {SECRET_BYTES_MAX} bytes long")
            }
            Some(plain @ Secret::Plain(_)) => return (self.seal)(&plain).map(Some),
            sealed if sealed == existing => return Ok(existing),
            Some(Secret::Sealed { .. }) => {
                format!("give the {secret_name} in plain text, or omit it")
            }
        };
        Err(Error::invalid(field, message))
    }

    pub(crate) fn record_event(
        &self,
        txn: &mut Txn,
        kind: &str,
        subject: &ObjectRef,
        text: String,
    ) -> Result<()> {
        let object = Some(subject.clone());
        let level = Level::Info;
        events::note(txn, self.now, EventDraft { actor: self.actor, level, kind, object, text })
    }

    /// Writes a new object and its creation event, without a task.
    pub(crate) fn put_new<K: Kind>(
        &self,
        txn: &mut Txn,
        object: &Object<K>,
        rows: Vec<Row>,
    ) -> Result<()> {
        let mut index = object::label_rows(&object.meta);
        index.extend(with_project_row::<K>(self.scope::<K>(), rows));
        object::create(txn, self.scope::<K>(), object, index)?;

        let subject = object.reference();
        self.record_event(
            txn,
            &format!("{}.created", K::KIND),
            &subject,
            format!("{} was created", display_ref(&subject)),
        )
    }

    /// Writes changed labels, annotations and spec, with an event if anything differs. Index rows
    /// other than label rows are kept unless `rows` replaces them.
    pub(crate) fn put_changed<K: Kind>(
        &self,
        txn: &mut Txn,
        old: &Object<K>,
        new: &Object<K>,
        rows: Option<Vec<Row>>,
    ) -> Result<()> {
        check_identity(old, new)?;
        check_labels_and_annotations(&new.meta)?;
        if old.meta == new.meta && old.spec == new.spec {
            return Ok(());
        }

        rewrite(txn, self.state, self.scope::<K>(), old, new, rows)?;

        let subject = old.reference();
        self.record_event(
            txn,
            &format!("{}.updated", K::KIND),
            &subject,
            format!("{} was changed", display_ref(&subject)),
        )
    }

    /// Removes an object that needs no cleanup.
    pub(crate) fn remove<K: Kind>(&self, txn: &mut Txn, old: &Object<K>) -> Result<()> {
        txn.frees = true;
        object::remove(txn, self.state, self.scope::<K>(), old);

        let subject = old.reference();
        self.record_event(
            txn,
            &format!("{}.deleted", K::KIND),
            &subject,
            format!("{} was deleted", display_ref(&subject)),
        )
    }
}

/// Writes an object's spec record. Index rows other than label rows are kept unless `rows` replaces
/// them.
pub(crate) fn rewrite<K: Kind>(
    txn: &mut Txn,
    state: &Snapshot,
    scope: Option<Uuid>,
    old: &Object<K>,
    new: &Object<K>,
    rows: Option<Vec<Row>>,
) -> Result<()> {
    let mut index = object::label_rows(&new.meta);
    if let Some(rows) = rows {
        index.extend(with_project_row::<K>(scope, rows));
    } else if let Some(record) = state.get(&key::object::<K>(scope, old.name())) {
        let label_prefix = key::label_index("");
        let kept = record.index.iter().filter(|(name, _)| !name.starts_with(&label_prefix));
        index.extend(kept.cloned());
    }

    object::update(txn, state, scope, old, new, index)
}

/// Adds the row that blocks project deletion, if the kind's descriptor asks for it.
fn with_project_row<K: Kind>(scope: Option<Uuid>, mut rows: Vec<Row>) -> Vec<Row> {
    if matches!(K::DESCRIPTOR.project_deletion, ProjectDeletion::Blocks)
        && let Some(project) = scope
    {
        let blocker = row(index::PROJECT, &project);
        if !rows.contains(&blocker) {
            rows.push(blocker);
        }
    }
    rows
}

/// Adds the precondition that the object's spec record is unchanged.
pub(crate) fn require_unchanged<K: Kind>(txn: &mut Txn, scope: Option<Uuid>, object: &Object<K>) {
    let key = Key::from(key::object::<K>(scope, object.name()));
    let precondition = Precondition::At(key, object.meta.revision);
    if !txn.preconditions.contains(&precondition) {
        txn.preconditions.push(precondition);
    }
}

/// Adds the precondition that a record is unchanged since the snapshot, or still absent.
pub(crate) fn require_unchanged_record(txn: &mut Txn, state: &Snapshot, key: &str) {
    txn.preconditions.push(match state.get(key) {
        Some(record) => Precondition::At(record.key.clone(), record.revision),
        None => Precondition::Absent(Key::new(key)),
    });
}

/// The index row that blocks the deletion of an object's project.
pub(crate) fn project_row(project: &ProjectRef) -> Row {
    row(index::PROJECT, &project.uid)
}

/// Rejects changes to an object that is being deleted.
pub(crate) fn check_not_deleting<K: Kind>(object: &Object<K>) -> Result<()> {
    if object.meta.deleting.is_some() {
        return Err(Error::conflict(format!(
            "{} is being deleted",
            display_ref(&object.reference())
        )));
    }
    Ok(())
}

/// Refuses a change of the name, or of the metadata that only the server sets.
fn check_identity<K: Kind>(old: &Object<K>, new: &Object<K>) -> Result<()> {
    let before = &old.meta;
    let after = &new.meta;
    let fields = [
        ("meta.name", before.name == after.name),
        ("meta.project", before.project == after.project),
        ("meta.uid", before.uid == after.uid),
        ("meta.owner", before.owner == after.owner),
        ("meta.created", before.created == after.created),
        ("meta.deleting", before.deleting == after.deleting),
        ("meta.generation", before.generation == after.generation),
    ];

    match fields.iter().find(|(_, same)| !same) {
        Some((field, _)) => Err(Error::invalid(*field, format!("{field} cannot be changed"))),
        None => Ok(()),
    }
}

/// Refuses a change of the fields that the kind's descriptor declares immutable.
pub(crate) fn check_immutable<K: Kind>(old: &Object<K>, new: &Object<K>) -> Result<()> {
    if old.spec == new.spec {
        return Ok(());
    }

    let json =
        |spec| serde_json::to_value(spec).map_err(|error| Error::internal(error.to_string()));
    let before = json(&old.spec)?;
    let after = json(&new.spec)?;
    K::DESCRIPTOR.fields.iter().try_for_each(|rule| rule.check(old.name(), &before, &after))
}

const SECRET_BYTES_MAX: usize = 1024;
const ANNOTATIONS_BYTES_MAX: usize = 64 << 10;

pub(crate) fn check_labels_and_annotations(meta: &Meta) -> Result<()> {
    check_labels(&meta.labels)?;

    let bytes: usize = meta.annotations.iter().map(|(key, text)| key.len() + text.len()).sum();
    if bytes > ANNOTATIONS_BYTES_MAX {
        return Err(Error::invalid(
            "meta.annotations",
            format!("annotations are {bytes} bytes; the limit is {ANNOTATIONS_BYTES_MAX}"),
        ));
    }
    Ok(())
}

/// The name of the first of the objects that block a request, for a hint.
pub(crate) fn first_name(keys: &[Key]) -> &str {
    keys.first().and_then(|key| key.as_str().splitn(3, '/').nth(2)).unwrap_or_default()
}

/// Formats the objects that block a request: `VM "a", volume "b" and 3 more`.
pub(crate) fn display_keys(keys: &[Key]) -> String {
    const SHOWN: usize = 5;
    let name = |object_key: &Key| {
        let mut parts = object_key.as_str().splitn(3, '/');
        let kind = key::display_kind(parts.next().unwrap_or_default());
        format!("{kind} \"{}\"", parts.nth(1).unwrap_or_default())
    };

    let list: Vec<_> = keys.iter().take(SHOWN).map(name).collect();
    match keys.len().saturating_sub(SHOWN) {
        0 => list.join(", "),
        more => format!("{} and {more} more", list.join(", ")),
    }
}

/// Adds what follows from an admitted or planned transaction: its effects on references and on
/// quotas. Call it once, before the commit.
pub fn finalize(state: &Snapshot, txn: &mut Txn, now: Time) -> Result<()> {
    // References come first, because the objects that they change or delete count against quotas.
    crate::reference::enforce(state, txn, now)?;
    crate::network::egress::ceph::check(state, txn)?;
    quota::charge(state, txn, now)
}

/// Converts a final commit failure into a client error. A failed precondition is normally not
/// final: the caller should admit the request again on a new snapshot.
pub fn commit_error(error: &CommitError) -> Error {
    match error {
        CommitError::Precondition { .. } => {
            Error::new(Code::PreconditionFailed, "the request conflicted with a concurrent change")
                .hint("try again")
        }
        // The store enforces both quotas and capacity with counters that have a limit. The
        // counter's name tells which of the two the request would exceed.
        CommitError::Limit { name, limit, .. } => quota::limit_error(name, *limit)
            .unwrap_or_else(|| crate::compute::capacity::exhausted(name)),
        CommitError::StorageFull => {
            Error::new(Code::StorageFull, "the store's disk is full; only deletions are accepted")
                .hint("free space on the disk of the data directory")
        }
        CommitError::TooLarge { bytes, max } => Error::new(
            Code::TooLarge,
            format!("the request would write a record of {bytes} bytes; the limit is {max}"),
        ),
        // The commit was sent with a worker node's identity, which may write only certain records.
        CommitError::Refused(reason) => Error::new(Code::Denied, reason.clone())
            .hint("to make this request from this node, set NOVACRON_TOKEN to a user's token"),
        CommitError::NoLeader => Error::unavailable(
            "the cluster has no leader and cannot accept changes; nothing was changed",
        )
        .hint("a quorum of voters must be running and connected; see `novacron cluster status`"),
        CommitError::Unknown(reason) => Error::unavailable(format!(
            "it is not known whether the request was carried out: {reason}"
        ))
        .hint("check whether the change was applied before you retry"),
    }
}
