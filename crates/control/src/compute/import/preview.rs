//! Dry-runs the creation and scheduling of imported VMs on a snapshot of the state.

use std::collections::BTreeMap;

use novacron_model::compute::vm::VmSpec;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Bytes, Code, Error, Name, Object, Pool, Project, Result, Time, Vm, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{self, ProjectRef, Request, Resource, commit_error};
use crate::compute::scheduler::{self, NodeCache};
use crate::compute::vm;

/// The state as it would be with the VMs that were added so far.
#[derive(Clone)]
pub struct Preview<'a> {
    state: Snapshot,
    project: &'a Object<Project>,
    now: Time,
    last_uid: u128,
    /// The space that the added VMs take, by pool and, unless that is shared, by node.
    taken: BTreeMap<(Name, Option<Name>), u64>,
}

impl<'a> Preview<'a> {
    pub fn new(state: &Snapshot, project: &'a Object<Project>, now: Time) -> Self {
        Self { state: state.clone(), project, now, last_uid: 0, taken: BTreeMap::new() }
    }

    /// Creates and places a VM in the simulated state, and returns its node. If admission or the
    /// scheduler refuses the VM, that state is unchanged. The error's code is `Exhausted` if no
    /// node fits.
    pub fn add(&mut self, name: &Name, spec: VmSpec) -> Result<Name> {
        // Nothing is committed, so a counter is enough for uids.
        let last_uid = &mut self.last_uid;
        let mut fresh_uid = || {
            *last_uid += 1;
            Uuid::from_u128(*last_uid)
        };
        let mut request =
            Request::for_controller("preview", &self.state, self.now, self.project, &mut fresh_uid);
        let meta = DraftMeta { name: name.to_string(), ..DraftMeta::default() };
        let admitted = Vm::create(&mut request, Draft { meta, spec })?;
        let created = apply(&self.state, admitted.txn, self.now)?;

        let scope = Some(self.project.meta.uid);
        let vm = object::expect::<Vm>(&created, scope, name.as_str())?;
        let vm_key = key::object::<Vm>(scope, name.as_str());
        let project = ProjectRef::of(&created, &vm)?;
        let mut cache = NodeCache::default();
        let placement = scheduler::assign(&created, &vm_key, &project, &vm, self.now, &mut cache)?;
        let placement = placement.map_err(|reason| Error::new(Code::Exhausted, reason))?;
        let placed = apply(&created, placement, self.now)?;

        let vm = object::expect::<Vm>(&placed, scope, name.as_str())?;
        let node = vm::node(&vm).cloned();
        self.state = placed;
        node.ok_or_else(|| Error::internal("the placement has no node"))
    }

    /// Counts data against a pool on a node, and fails if the pool then has too little space.
    pub fn take_space(&mut self, pool: &Name, node: &Name, amount: Bytes) -> Result<()> {
        let Some(found) = object::get::<Pool>(&self.state, None, pool.as_str())? else {
            return Ok(());
        };

        let owner = if found.spec.shared { None } else { Some(node.clone()) };
        let taken = self.taken.entry((pool.clone(), owner)).or_default();
        *taken = taken.saturating_add(amount.0);

        // Without a valid report, the free space is unknown.
        let Some(usage) = found.status.on(node.as_str()) else { return Ok(()) };
        if usage.error.is_some() || *taken <= usage.free.0 {
            return Ok(());
        }

        let message = format!(
            "pool \"{pool}\" has {} free on node \"{node}\", but the import may need {}",
            usage.free,
            Bytes(*taken)
        );
        Err(Error::new(Code::Exhausted, message))
    }
}

fn apply(state: &Snapshot, mut txn: Txn, now: Time) -> Result<Snapshot> {
    admission::finalize(state, &mut txn, now)?;
    state.after(&txn).map_err(|error| commit_error(&error))
}
