//! Synthetic nodes, with the reports that their agents would send.

use anyhow::{Result, anyhow};
use novacron_agent::Clock;
use novacron_control as control;
use novacron_model::cluster::node::{HypervisorReport, NodeReport, NodeSpec};
use novacron_model::compute::vm::{VmSpec, VmStatus};
use novacron_model::{Bytes, Name, Node, Object, Vm, key};
use novacron_sim::SystemClock;
use novacron_store::{Snapshot, State, Txn, object};
use serde_json::json;
use uuid::Uuid;

/// A node's allocatable capacity. CPUs are not overcommitted.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub cpus: u32,
    pub memory: Bytes,
}

/// A state with these nodes.
pub fn state(nodes: usize, size: Size) -> Result<Snapshot> {
    let mut state = State::default();
    for txn in std::iter::once(Ok(bootstrap()?)).chain((0..nodes).map(|number| node(number, size)))
    {
        state.apply(&txn?)?;
    }
    Ok(Snapshot::new(state.into()))
}

/// The initial objects of a cluster.
pub fn bootstrap() -> Result<Txn> {
    let nothing = Snapshot::new(State::default().into());
    Ok(control::bootstrap(&nothing, SystemClock.now(), &mut Uuid::now_v7)?)
}

pub fn node(number: usize, size: Size) -> Result<Txn> {
    let nothing = Snapshot::new(State::default().into());
    let name = name(number)?;
    let spec = NodeSpec { cpu_overcommit: 1.0, memory_reserved: Bytes(0), ..NodeSpec::default() };
    let mut txn =
        control::cluster::node::register(&nothing, SystemClock.now(), Uuid::now_v7(), &name, spec)?;
    let family = key::object::<Node>(None, name.as_str());
    object::put_section(&mut txn, &nothing, &family, "report", &report(&name, size), Vec::new())?;
    Ok(txn)
}

pub fn name(number: usize) -> Result<Name> {
    Ok(Name::new(format!("n{number:04}"))?)
}

fn report(name: &Name, size: Size) -> NodeReport {
    let driver = HypervisorReport {
        driver: "sim".to_owned(),
        version: "1".to_owned(),
        accelerator: "sim".to_owned(),
        reason: String::new(),
        powers: vec!["snapshots".to_owned()],
        lacks: Vec::new(),
        cpu: None,
        machine_types: Vec::new(),
    };
    NodeReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        hostname: name.to_string(),
        host_ports: None,
        lacks_packet_filter: false,
        supports_wireguard: false,
        boot_id: "1".to_owned(),
        started: SystemClock.now(),
        cpus: size.cpus,
        cpu_model: "sim".to_owned(),
        huge_pages: novacron_model::Bytes(0),
        devices: Vec::new(),
        addresses: Vec::new(),
        bridges: Vec::new(),
        nics: Vec::new(),
        system: None,
        memory: size.memory,
        cells: Vec::new(),
        hypervisors: vec![driver],
        remarks: Vec::new(),
        simulated: true,
    }
}

/// A VM object that is never stored.
pub fn vm(cpus: u32, memory: Bytes) -> Result<Object<Vm>> {
    let meta = json!({
        "name": "vm", "project": "default", "uid": Uuid::nil(), "owner": "bench", "revision": 0,
        "generation": 1, "created": SystemClock.now(),
    });
    let meta = serde_json::from_value(meta).map_err(|error| anyhow!("a VM's meta: {error}"))?;
    Ok(Object {
        meta,
        spec: VmSpec { cpus, memory, ..VmSpec::default() },
        status: VmStatus::default(),
    })
}
