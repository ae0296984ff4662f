//! Remote hypervisors: the gateway's decisions, against a hypervisor that responds at once.

use novacron_control::compute::hypervisor::inventory::{Inventory, Mirror};
use novacron_control::compute::vm::remote::{self, ManagedVm, Observation, Operation, Step};
use novacron_control::compute::{capacity, vm};
use novacron_model::compute::hypervisor::inventory::{HostInfo, HostState, PowerState, VmInfo};
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::request::StopRequest;
use novacron_model::{Bytes, Code, DiscoveredVm, Error, Hypervisor, Node, Quota, Vm};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, error_text};

/// A cluster with the hypervisor `vc` and the adopted, running VM `db`.
struct Fixture {
    world: World,
    /// The VM as the hypervisor has it.
    actual: Observation,
    /// The hypervisor refuses the operations for which this is true.
    refuses: fn(&Operation) -> bool,
    guest_shuts_down: bool,
}

fn db() -> VmInfo {
    VmInfo {
        id: "vm-1".into(),
        uuid: "u1".into(),
        name: "DB".into(),
        host: "host-1".into(),
        power: PowerState::Running,
        cpus: 2,
        memory: Bytes::gib(1),
        ..VmInfo::default()
    }
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::single();
        let spec = json!({"kind": "vsphere", "url": "https://vc", "user": "u", "password": "p"});
        world.create::<Hypervisor>("vc", spec).unwrap();
        let host = |id: &str| HostInfo {
            id: id.into(),
            name: format!("{id}.example.com"),
            state: HostState::Connected,
            cpus: 64,
            cpu_model: String::new(),
            memory: Bytes::gib(512),
        };
        let inventory = Inventory {
            datastore_error: None,
            product: "test".into(),
            hosts: ["host-1", "host-2"].map(|id| (id.to_owned(), host(id))).into(),
            vms: [(db().id, db())].into(),
        };
        let (state, hypervisor) = (world.snapshot(), world.get::<Hypervisor>("vc"));
        let (now, fresh_uid) = (world.now, Uuid::nil);
        let mirror = Mirror { state: &state, hypervisor: &hypervisor, now, fresh_uid };
        world.commit(&mirror.vms(&inventory, &[db().id]).unwrap()).unwrap();
        world.commit(&mirror.reachable(&inventory).unwrap()).unwrap();
        let body = serde_json::from_value(json!({"vm": "DB", "project": "default"})).unwrap();
        world.submit(|request| remote::adopt(request, "vc", &body)).unwrap();
        let actual = Observation::Present(Box::new(db()));
        let mut fixture = Self { world, actual, refuses: |_| false, guest_shuts_down: true };
        assert_eq!(fixture.reconcile(), []);
        fixture
    }

    fn info(&mut self) -> &mut VmInfo {
        let Observation::Present(info) = &mut self.actual else { panic!("the VM is absent") };
        info
    }

    /// Runs the gateway and the planners, and returns the operations that were called.
    fn reconcile(&mut self) -> Vec<Operation> {
        let (key, mut operations) = (self.world.key::<Vm>("db"), Vec::new());
        for _ in 0..32 {
            let state = self.world.snapshot();
            let vm = ManagedVm::load(&state, &key, self.world.now).unwrap();
            let step = vm.as_ref().map_or(Step::Idle, |vm| vm.next_step(&self.actual).unwrap());
            let txn = match (step, vm) {
                (Step::Commit(txn), _) => txn,
                (Step::Run(operation), Some(vm)) => {
                    let result = self.perform(&operation);
                    let txn = vm.finish(&operation, vm.vm.meta.generation, &result).unwrap();
                    operations.push(operation);
                    txn
                }
                _ => {
                    self.world.run_planners();
                    return operations;
                }
            };
            self.world.commit(&txn).unwrap();
        }
        panic!("the gateway does not converge: {operations:?}");
    }

    fn perform(&mut self, operation: &Operation) -> Result<(), Error> {
        if (self.refuses)(operation) {
            return Err(Error::conflict("refused"));
        }
        match operation {
            Operation::PowerOn => self.info().power = PowerState::Running,
            Operation::Shutdown if !self.guest_shuts_down => {}
            Operation::PowerOff | Operation::Shutdown => self.info().power = PowerState::Stopped,
            Operation::Resize { cpus, .. } => self.info().cpus = *cpus,
            Operation::Delete => self.actual = Observation::Absent,
            other => panic!("unexpected {other:?}"),
        }
        Ok(())
    }

    fn state(&self) -> (Run, VmState) {
        let vm = self.world.get::<Vm>("db");
        (vm.spec.run, vm.status.state)
    }

    fn stop(&mut self) -> Option<Uuid> {
        let body = StopRequest::default();
        self.world.vm_action("db", |request, it| vm::stop(request, it, &body)).unwrap()
    }
}

#[test]
fn the_spec_follows_outside_changes_even_beyond_a_quota() {
    let mut fixture = Fixture::new();
    fixture.world.create::<Quota>("project.default", json!({"hard": {"cpus": 2}})).unwrap();
    let info = fixture.info();
    (info.power, info.cpus, info.host) = (PowerState::Stopped, 8, "host-2".into());
    // A request that is unrelated to the changes does not undo them.
    fixture.world.set::<Vm>("db", &json!({"notes": "billing"})).unwrap();
    assert_eq!(fixture.reconcile(), []);
    assert_eq!(fixture.state(), (Run::Stopped, VmState::Stopped));
    let state = fixture.world.snapshot();
    assert_eq!(state.counter("quota/project.default/cpus"), 8);
    let allocated = ["vc-host-1", "vc-host-2"].map(|node| capacity::allocated(&state, node).cpu.0);
    assert_eq!(allocated, [0, 8000]);
}

#[test]
fn an_unreachable_vm_is_unknown_and_accepts_no_request() {
    let mut fixture = Fixture::new();
    let reachable = std::mem::replace(&mut fixture.actual, Observation::Unreachable);
    assert_eq!(fixture.reconcile(), []);
    assert_eq!(fixture.state(), (Run::Running, VmState::Unknown));
    assert_eq!(fixture.world.vm_action("db", vm::start).unwrap_err().code, Code::Unavailable);
    assert_eq!(fixture.world.delete::<Vm>("db", true).unwrap_err().code, Code::Unavailable);
    fixture.actual = reachable;
    fixture.info().power = PowerState::Stopped;
    assert_eq!(fixture.reconcile(), []);
    assert_eq!(fixture.state(), (Run::Stopped, VmState::Stopped));
}

#[test]
fn another_vm_that_reuses_the_id_is_never_modified() {
    let mut fixture = Fixture::new();
    fixture.info().uuid = "u2".into();
    let task = fixture.stop();
    assert_eq!(fixture.reconcile(), []);
    assert!(fixture.world.outcome(task).contains("no longer exists"));
    let body = serde_json::from_value(json!({"name": "copy"})).unwrap();
    let cloned = fixture.world.vm_action("db", |request, db| vm::clone(request, db, &body));
    assert!(error_text(cloned).contains("no longer exists"));
    fixture.world.set::<Vm>("db", &json!({"protected": false})).unwrap();
    fixture.world.delete::<Vm>("db", true).unwrap();
    assert_eq!(fixture.reconcile(), []);
    assert!(fixture.world.find::<Vm>("db").is_none());
}

#[test]
fn a_guest_that_ignores_the_shutdown_keeps_running() {
    let mut fixture = Fixture::new();
    fixture.guest_shuts_down = false;
    let task = fixture.stop();
    assert_eq!(fixture.reconcile(), [Operation::Shutdown]);
    assert_eq!(fixture.state(), (Run::Stopped, VmState::Stopping));
    fixture.world.advance_clock(60);
    assert_eq!(fixture.reconcile(), []);
    assert_eq!(fixture.state(), (Run::Running, VmState::Running));
    assert!(fixture.world.outcome(task).contains("did not shut down"));
    let task = fixture.world.vm_action("db", vm::start).unwrap();
    assert_eq!(fixture.reconcile(), []);
    assert!(fixture.world.outcome(task).contains("succeeded"));
}

#[test]
fn a_refused_live_resize_is_applied_at_the_next_restart() {
    let mut fixture = Fixture::new();
    fixture.refuses = |operation| matches!(operation, Operation::Resize { live: true, .. });
    fixture.world.set::<Vm>("db", &json!({"cpus": 4})).unwrap();
    let resize = |live| Operation::Resize { cpus: 4, memory: Bytes::gib(1), live };
    assert_eq!(fixture.reconcile(), [resize(true)]);
    assert_eq!(fixture.world.get::<Vm>("db").status.pending.len(), 1);
    let body = StopRequest::default();
    fixture.world.vm_action("db", |request, it| vm::restart(request, it, &body)).unwrap();
    assert_eq!(fixture.reconcile(), [Operation::Shutdown, resize(false), Operation::PowerOn]);
    assert!(fixture.world.get::<Vm>("db").status.pending.is_empty());
}

#[test]
fn hosts_take_no_local_vms_and_leave_with_their_hypervisor() {
    let mut fixture = Fixture::new();
    let world = &mut fixture.world;
    world.create::<Vm>("local", json!({"nics": []})).unwrap();
    world.run_planners();
    assert_eq!(world.get::<Vm>("local").status.placement.unwrap().node.unwrap().as_str(), "n1");
    let refused = world.create::<Vm>("x", json!({"driver": "vsphere", "restart": "always"}));
    assert!(error_text(refused).contains("driver vsphere does not support setting spec.restart"));
    assert!(error_text(world.delete::<Hypervisor>("vc", false)).contains("\"db\""));

    let body = serde_json::from_value(json!({"vm": "db", "project": "default"})).unwrap();
    world.submit(|request| remote::release(request, "vc", &body)).unwrap();
    world.delete::<Hypervisor>("vc", false).unwrap();
    assert_eq!((world.list::<Node>().len(), world.list::<DiscoveredVm>().len()), (1, 0));
}

#[test]
fn one_vm_cannot_be_adopted_twice_at_once() {
    let mut world = Fixture::new().world;
    let body = serde_json::from_value(json!({"vm": "db", "project": "default"})).unwrap();
    world.submit(|request| remote::release(request, "vc", &body)).unwrap();
    world.run_planners();
    let [first, second] = ["one", "two"].map(|name| {
        let body = json!({"vm": "DB", "project": "default", "name": name});
        let body = serde_json::from_value(body).unwrap();
        world.admit(|request| remote::adopt(request, "vc", &body)).unwrap()
    });
    world.commit(&first.txn).unwrap();
    assert!(world.commit(&second.txn).is_err());
}
