//! Shared code of the controllers of backup policies, boot tests, DR plans and import plans: they
//! submit requests through normal admission, and wait for the tasks of those requests.
//!
//! Each step commits one request, such as a backup, a job or a restore, together with the record of
//! its task. The next step waits for that task.

use std::collections::BTreeMap;

use novacron_model::cluster::node::NodeState;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::task::TaskState;
use novacron_model::{
    Error, Kind, Level, Meta, Name, Node, Object, ObjectRef, Project, Result, Task, Time, Vm, key,
};
use novacron_store::{Key, ReadExt, Revision, Snapshot, Txn, object};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admission::{
    self, Admitted, DeleteOptions, ProjectRef, Request, Resource, require_unchanged_record,
};
use crate::compute::vm;
use crate::events::{self, EventDraft};
use crate::index::{self, Row, row};

/// One reconciliation of an object. It submits at most one request, because each request is
/// admitted on the snapshot and cannot see another.
pub(crate) struct Controller<'a> {
    pub state: &'a Snapshot,
    pub now: Time,
    pub txn: Txn,
    /// Contains a space, so that no user has this name.
    actor: &'static str,
    owner: &'a str,
    project: Object<Project>,
    subject: ObjectRef,
    object_key: String,
    uids: UidGenerator,
}

impl<'a> Controller<'a> {
    pub fn new<K: Kind>(state: &'a Snapshot, object: &Object<K>, now: Time) -> Result<Self> {
        let name = ProjectRef::of(state, object)?.name;
        let project = object::expect::<Project>(state, None, name.as_str())?;
        let object_key = key::object::<K>(Some(project.meta.uid), object.name());

        let actor = K::DESCRIPTOR.display_name;
        Ok(Self {
            state,
            now,
            txn: Txn::new(),
            actor,
            owner: actor,
            project,
            subject: object.reference(),
            object_key,
            uids: UidGenerator::new(object.meta.uid, state.revision()),
        })
    }

    pub fn scope(&self) -> Uuid {
        self.project.meta.uid
    }

    pub fn get<K: Kind>(&self, name: &Name) -> Result<Option<Object<K>>> {
        object::get(self.state, Some(self.scope()), name.as_str())
    }

    /// Admits a request and adds it to the transaction. After an error, nothing was added.
    pub fn submit<T>(
        &mut self,
        admit: impl FnOnce(&mut Request<'_>) -> Result<(Txn, T)>,
    ) -> Result<T> {
        let (txn, result) = self.dry_run(admit)?;
        self.txn.merge(txn);
        Ok(result)
    }

    /// Like [`Self::submit`], for objects that count against this owner's quotas.
    pub fn submit_as<T>(
        &mut self,
        owner: &'a str,
        admit: impl FnOnce(&mut Request<'_>) -> Result<(Txn, T)>,
    ) -> Result<T> {
        let previous_owner = std::mem::replace(&mut self.owner, owner);
        let result = self.submit(admit);
        self.owner = previous_owner;
        result
    }

    /// Admits a request without carrying it out.
    pub fn dry_run<T>(
        &mut self,
        admit: impl FnOnce(&mut Request<'_>) -> Result<(Txn, T)>,
    ) -> Result<(Txn, T)> {
        let now = self.now;
        let uids = &mut self.uids;
        let mut fresh_uid = || uids.next_uid(now);
        let mut request =
            Request::for_controller(self.actor, self.state, now, &self.project, &mut fresh_uid);
        request.owner = self.owner;
        let (txn, result) = admit(&mut request)?;

        // A plan that exceeds a quota or breaks a reference is postponed as a whole, which would
        // hide the failure.
        admission::finalize(self.state, &mut txn.clone(), now)?;
        Ok((txn, result))
    }

    /// Creates an object named `STEM-DATE-TIME-SUFFIX`, and returns its name and task.
    pub fn create<K: Resource>(
        &mut self,
        stem: &str,
        labels: BTreeMap<String, String>,
        spec: K::Spec,
    ) -> Result<(Name, Uuid)> {
        let name = self.unique_name(stem)?;
        let meta = DraftMeta { name: name.to_string(), labels, ..DraftMeta::default() };
        let task = self.submit(|request| with_task(K::create(request, Draft { meta, spec })?))?;
        Ok((name, task))
    }

    /// Returns `STEM-DATE-TIME-SUFFIX`. The stem is cut so that the name has at most 63 characters.
    pub fn unique_name(&mut self, stem: &str) -> Result<Name> {
        let digits = self.now.to_string().replace(['-', ':'], "").replace('T', "-");
        let suffix = self.uids.next_uid(self.now).simple().to_string();
        Name::new(format!("{stem:.42}-{digits:.15}-{}", &suffix[28..]))
    }

    /// Requests the deletion of a temporary VM. Returns whether the caller can stop waiting: the VM
    /// is gone, or is being deleted on an unresponsive node.
    pub fn delete_vm(&mut self, name: &Name, uid: Uuid) -> bool {
        // A VM that cannot be decoded is not gone.
        let Ok(vm) = self.get::<Vm>(name) else { return false };
        let Some(vm) = vm.filter(|vm| vm.meta.uid == uid) else { return true };

        if vm.meta.deleting.is_none() {
            let options = DeleteOptions { force: true, unprotect: true };
            let deleted = self.submit(|request| Ok((Vm::delete(request, &vm, options)?.txn, ())));
            if let Err(error) = deleted {
                tracing::debug!(%error, %name, "the test VM cannot be deleted yet");
            }
        }

        // A node that is down removes the VM when it returns.
        vm.meta.deleting.is_some() && self.check_node(&vm).is_err()
    }

    /// Fails if the VM's node does not respond.
    pub fn check_node(&self, vm: &Object<Vm>) -> Result<()> {
        let Some(name) = vm::node(vm) else { return Ok(()) };
        match self.get::<Node>(name)?.map(|node| node.status.state) {
            Some(NodeState::Ready | NodeState::Suspect | NodeState::Maintenance) => Ok(()),
            _ => Err(Error::unavailable(format!("node \"{name}\" does not respond"))),
        }
    }

    pub fn task(&self, uid: Uuid) -> Result<Option<Object<Task>>> {
        object::get(self.state, Some(self.scope()), &uid.to_string())
    }

    /// The result of a task; `None` while it runs. A task that cannot be decoded yields that error.
    pub fn outcome(&self, uid: Uuid) -> Option<Result<()>> {
        let task = match self.task(uid) {
            Ok(Some(task)) => task,
            Ok(None) => return Some(Err(Error::conflict(format!("task {uid} was deleted")))),
            Err(error) => return Some(Err(error)),
        };
        let outcome = task.status.outcome?;
        Some(match outcome.state {
            TaskState::Succeeded => Ok(()),
            _ => Err(outcome.error.unwrap_or_else(|| Error::conflict("it was cancelled"))),
        })
    }

    pub fn is_cancelled(&self, uid: Uuid) -> bool {
        self.task(uid).skip_undecodable().is_some_and(|task| task.spec.cancel)
    }

    /// The index row that wakes the object when another one changes.
    pub fn waits_on<K: Kind>(&self, name: &impl ToString) -> Row {
        row(index::WAITS_ON, &key::object::<K>(Some(self.scope()), &name.to_string()))
    }

    /// Records an event about the object.
    pub fn record_event(&mut self, level: Level, kind: &str, text: String) -> Result<()> {
        let actor = self.actor;
        let object = Some(self.subject.clone());
        events::note(&mut self.txn, self.now, EventDraft { actor, level, kind, object, text })
    }

    /// Reads a section of the object that its status leaves out.
    pub fn section<T: DeserializeOwned>(&self, section: &str) -> Result<Option<T>> {
        object::section(self.state, &self.object_key, section)
    }

    /// Writes or deletes a section of the object, unless it has that value.
    pub fn store<T: Serialize + DeserializeOwned + PartialEq>(
        &mut self,
        section: &str,
        value: Option<&T>,
        rows: Vec<Row>,
    ) -> Result<()> {
        if self.section::<T>(section)?.as_ref() == value {
            return Ok(());
        }

        let Some(value) = value else {
            self.txn.deletes.push(Key::from(key::section(&self.object_key, section)));
            return Ok(());
        };
        object::put_section(&mut self.txn, self.state, &self.object_key, section, value, rows)
    }

    /// The transaction, if there is anything to commit. It applies only while the object and these
    /// sections are unchanged.
    pub fn finish(mut self, sections: &[&str]) -> Option<Txn> {
        if self.txn.is_empty() {
            return None;
        }

        require_unchanged_record(&mut self.txn, self.state, &self.object_key);
        for section in sections {
            let section = key::section(&self.object_key, section);
            require_unchanged_record(&mut self.txn, self.state, &section);
        }
        Some(self.txn)
    }
}

/// Limits the policies or plans of a project, because each causes periodic work on the leader.
pub(crate) fn check_count<K: Kind>(request: &Request<'_>) -> Result<()> {
    const COUNT_MAX: usize = 64;
    if object::keys::<K>(request.state, request.scope::<K>()).len() < COUNT_MAX {
        return Ok(());
    }

    let kind = K::DESCRIPTOR.display_name;
    Err(Error::conflict(format!(
        "the project cannot have another {kind}: the limit is {COUNT_MAX}"
    )))
}

pub(crate) fn with_task(admitted: Admitted) -> Result<(Txn, Uuid)> {
    let task = admitted.task.ok_or_else(|| Error::internal("the request has no task"))?;
    Ok((admitted.txn, task))
}

/// The uid of an object that a transaction creates.
pub(crate) fn created_uid(txn: &Txn, object_key: &str) -> Result<Uuid> {
    #[derive(Deserialize)]
    struct Record {
        meta: Meta,
    }

    let put = txn.puts.iter().find(|put| put.key.as_str() == object_key);
    let record = put.and_then(|put| serde_json::from_str::<Record>(put.value.get()).ok());
    record
        .map(|record| record.meta.uid)
        .ok_or_else(|| Error::internal("the request created no object"))
}

/// Derives UIDs from an object's UID and the revision, because planners may not use randomness.
struct UidGenerator {
    high: u64,
    low: u64,
}

impl UidGenerator {
    fn new(object_uid: Uuid, revision: Revision) -> Self {
        let (high, low) = object_uid.as_u64_pair();
        Self { high: mix(high ^ mix(low)), low: mix(low ^ mix(revision)) }
    }

    /// Returns a UUIDv7 that has the generator's next state in place of random bits.
    fn next_uid(&mut self, now: Time) -> Uuid {
        self.high = mix(self.high ^ self.low);
        self.low = mix(self.low);

        let mut tail = [0; 10];
        tail[..2].copy_from_slice(&self.low.to_be_bytes()[..2]);
        tail[2..].copy_from_slice(&self.high.to_be_bytes());

        let millis = u64::try_from(now.0).unwrap_or(0);
        uuid::Builder::from_unix_timestamp_millis(millis, &tail).into_uuid()
    }
}

/// One step of the `SplitMix64` generator.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
