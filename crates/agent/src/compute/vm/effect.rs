//! Executes one effect. It makes no decisions.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use novacron_driver::{BRIDGES_NEED, Control, NicPort};
use novacron_driver::{Handle, Machine, Stop};
use novacron_model::compute::vm::{Disk, Protocol, Runtime};
use novacron_model::{Error, Object, Result, Snapshot as VmSnapshot, Vm};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::view::{Effect, GuestLease};
use super::{bridges, claim, hotplug, machine, migration_effects, observe, snapshot};
use crate::node::{Node, project_of};
use crate::report;

/// The context of an effect: one VM at one revision, with its live process if it has one.
#[derive(Clone, Copy)]
pub(super) struct EffectContext<'a> {
    pub node: &'a Node,
    pub at: &'a Snapshot,
    pub family: &'a Key,
    pub vm: &'a Object<Vm>,
    /// The runtime as just reported; the store's copy may lag behind it.
    pub runtime: &'a Runtime,
    pub handle: Option<&'a Handle>,
    pub lease: GuestLease,
}

/// Executes the effect and returns the handle of the process that it started, if any.
pub(super) async fn perform(scene: EffectContext<'_>, effect: &Effect) -> Result<Option<Handle>> {
    let (turns, volumes) = (&scene.node.turns, touched(scene, effect)?);
    // With a live guest, wait only briefly: a stop request may arrive meanwhile.
    let _turn = match scene.handle {
        Some(_) => turns.try_lock_briefly(volumes).await?,
        None => turns.take(volumes).await,
    };
    let done = match effect {
        Effect::Start { paused } => return start(scene, *paused).await.map(Some),
        Effect::Expect => return migration_effects::start_incoming(scene).await.map(Some),
        Effect::CleanUp => clean_up(scene).await,
        Effect::Snapshot(work) => snapshot::perform(scene, work).await,
        Effect::Restore { snapshot } => restore(scene, snapshot).await,
        Effect::Press(how) => press_power_button(scene, *how).await,
        Effect::Destroy | Effect::GiveUp(_) => destroy(scene).await,
        Effect::Pause => control(scene)?.pause(live(scene)?).await,
        Effect::Resume => resume(scene).await,
        Effect::Guard => scene.node.standings.guard(live(scene)?).await,
        Effect::Release => scene.node.standings.release(live(scene)?).await,
        Effect::Reset => control(scene)?.reset(live(scene)?).await,
        Effect::Plug => plug(scene).await,
        Effect::Change(change) => hotplug::perform(scene, change).await,
        Effect::Measure => migration_effects::measure(scene).await,
        Effect::Send => migration_effects::send(scene).await,
        Effect::Ship => migration_effects::send_files(scene).await,
        Effect::Split => migration_effects::start_post_copy(scene).await,
        Effect::Serve => migration_effects::resume_post_copy(scene),
        Effect::Switch => migration_effects::switch_over(scene).await,
        Effect::TakeBack => migration_effects::roll_back(scene).await,
        Effect::LetGo => migration_effects::clean_up_source(scene).await,
        Effect::Tell(side, told) => migration_effects::report_side(scene, *side, told).await,
    };
    done.map(|()| None)
}

/// Uids of the volumes whose files the effect accesses.
fn touched(scene: EffectContext<'_>, effect: &Effect) -> Result<Vec<Uuid>> {
    match effect {
        Effect::Start { .. } | Effect::Restore { .. } => uids(scene, &scene.vm.spec.disks),
        Effect::Snapshot(_) => uids(scene, &snapshot::disks(scene)),
        Effect::Change(change) => Ok(hotplug::volume(scene, change).into_iter().collect()),
        Effect::LetGo => {
            let files = scene.vm.status.left.iter().flat_map(|left| &left.files);
            Ok(files.map(|file| file.volume).collect())
        }
        _ => Ok(Vec::new()),
    }
}

fn uids(scene: EffectContext<'_>, disks: &[Disk]) -> Result<Vec<Uuid>> {
    let volumes = machine::volumes(scene.at, scene.family, disks)?;
    Ok(volumes.iter().map(|volume| volume.meta.uid).collect())
}

pub(super) fn live(scene: EffectContext<'_>) -> Result<&Handle> {
    scene
        .handle
        .ok_or_else(|| Error::conflict(format!("VM \"{}\" is not running", scene.vm.name())))
}

pub(super) fn control(scene: EffectContext<'_>) -> Result<&dyn Control> {
    scene.node.config.hypervisor.control().ok_or_else(|| {
        let driver = scene.node.config.hypervisor.capabilities().driver;
        Error::unsupported(format!("driver {driver} cannot pause, resume or reset guests"))
    })
}

/// Kills the process and unregisters it from the fencing watchdogs. No report names an incoming
/// process, so nothing else would unregister it.
async fn destroy(scene: EffectContext<'_>) -> Result<()> {
    let (node, guest) = (scene.node, live(scene)?);
    node.config.hypervisor.destroy(guest).await?;
    if node.standings.guards(guest) { node.standings.release(guest).await } else { Ok(()) }
}

async fn press_power_button(scene: EffectContext<'_>, how: Stop) -> Result<()> {
    let hypervisor = &scene.node.config.hypervisor;
    let pressed = hypervisor.stop(live(scene)?, how).await;
    if pressed.is_err() && how == Stop::Agent {
        return hypervisor.stop(live(scene)?, Stop::PowerButton).await;
    }
    pressed
}

async fn start(scene: EffectContext<'_>, paused: bool) -> Result<Handle> {
    let EffectContext { node, family, vm, lease, runtime, .. } = scene;
    let permit = node.starts.acquire().await;
    let _permit = permit.map_err(|_| Error::unavailable("the agent is shutting down"))?;
    // A volume's limits may have changed while this actor waited for its lock.
    let at = &node.store.snapshot();
    let machine = machine::build(node, at, family, vm, paused || lease.needed).await?;
    let machine = Machine { cpu: machine::cpu(runtime), ..machine };
    for bridge in machine.nics.iter().filter_map(|nic| nic.bridge.as_deref()) {
        bridges::check(node, bridge).await?;
    }
    if !node.config.host.simulated {
        check_ports(&machine)?;
    }
    claim::make(node, at, family, vm, &vm.spec.disks).await?;
    let handle = node.config.hypervisor.ensure(&machine).await?;
    if lease.needed
        && let Err(error) = begin(EffectContext { handle: Some(&handle), ..scene }, paused).await
    {
        node.config.hypervisor.destroy(&handle).await?;
        return Err(error);
    }
    Ok(handle)
}

/// Registers a guest that was started paused with the fencing watchdogs, then lets it run.
async fn begin(scene: EffectContext<'_>, paused: bool) -> Result<()> {
    scene.node.standings.guard(live(scene)?).await?;
    if paused { Ok(()) } else { resume(scene).await }
}

pub(super) async fn resume(scene: EffectContext<'_>) -> Result<()> {
    if scene.lease.needed {
        let none = || Error::unavailable("the node has lost contact with the cluster");
        scene.node.standings.check(scene.lease.held.ok_or_else(none)?)?;
    }
    control(scene)?.resume(live(scene)?).await
}

async fn plug(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let nics = bridges::ports(at, family, vm)?;
    match node.config.hypervisor.bridges() {
        Some(bridges) => bridges.plug(live(scene)?, &nics).await,
        None => Err(Error::unsupported(BRIDGES_NEED)),
    }
}

/// Checks that the forwarded host ports are free. Admission already checked other VMs' ports, so
/// any conflict is with an unrelated process.
fn check_ports(machine: &Machine) -> Result<()> {
    let forwards = machine.nics.iter().flat_map(|nic: &NicPort| &nic.forwards);
    for forward in forwards {
        let address = SocketAddr::new(forward.address, forward.host);
        let bound = match forward.protocol {
            Protocol::Tcp => TcpListener::bind(address).map(drop),
            Protocol::Udp => UdpSocket::bind(address).map(drop),
        };
        if let Err(error) = bound {
            return Err(port_error(forward.address, forward.host, &error));
        }
    }
    Ok(())
}

fn port_error(address: IpAddr, port: u16, error: &std::io::Error) -> Error {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            Error::conflict(format!("port {port} on {address} is in use on the host"))
                .hint("stop the process that uses it, or forward another port")
        }
        std::io::ErrorKind::PermissionDenied => Error::conflict(format!(
            "port {port} on {address} needs privileges that this node lacks"
        ))
        .hint("forward a port of 1024 or above, or run the node as root"),
        _ => Error::conflict(format!("port {port} on {address} cannot be used: {error}")),
    }
}

async fn clean_up(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    node.config.hypervisor.forget(vm.meta.uid).await?;
    node.meter.forget(vm.meta.uid);
    node.config.cidata.remove(vm.meta.uid).await?;
    for work in observe::snapshots(at, family, vm)? {
        node.board.clear(work.uid);
    }
    node.commit(report::cleaned(node, at, family, vm.meta.uid, "runtime")?).await.map_err(|error| {
        report::warn(family, &error);
        Error::unavailable(error.to_string())
    })
}

async fn restore(scene: EffectContext<'_>, name: &str) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let snapshot = object::expect::<VmSnapshot>(at, Some(project_of(family)?), name)?;
    let snapshots = node.config.hypervisor.snapshots().ok_or_else(no_snapshots)?;
    let covered = snapshot.status.data.as_ref().map_or(&[][..], |data| &data.volumes);
    let mut disks = vm.spec.disks.clone();
    // Disks attached after the snapshot stay unchanged.
    disks.retain(|disk| disk.volume.as_ref().is_some_and(|name| covered.contains(name)));
    let drives = machine::drives(node, at, family, vm, &disks).await?;
    snapshots.restore(&drives, snapshot.meta.uid).await?;
    // A restore shrinks a disk to its size at the time of the snapshot.
    for volume in machine::volumes(at, family, &disks)? {
        let pool = node.pool(at, volume.spec.pool.as_str()).await?;
        pool.grow_volume(volume.meta.uid, volume.spec.format, volume.spec.size).await?;
    }
    Ok(())
}

pub(super) fn no_snapshots() -> Error {
    Error::unsupported("this node's driver cannot take snapshots")
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use novacron_driver::{Boot, Forward};
    use novacron_model::Bytes;
    use novacron_model::compute::vm::{Firmware, NicModel, Preset};

    use super::*;

    fn machine(host: u16, protocol: Protocol) -> Machine {
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let forwards = vec![Forward { address, host, guest: 80, protocol }];
        Machine {
            uid: uuid::Uuid::nil(),
            name: "web".to_owned(),
            epoch: 1,
            cpus: 1,
            cpu: None,
            memory: Bytes::mib(16),
            cells: Vec::new(),
            seats: None,
            boot: Boot::Firmware,
            drives: Vec::new(),
            cdroms: Vec::new(),
            cidata: None,
            nics: vec![NicPort {
                mac: [2, 0, 0, 0, 0, 1],
                model: NicModel::Virtio,
                bridge: None,
                forwards,
            }],
            preset: Preset::Linux,
            firmware: Firmware::Bios,
            tpm: false,
            paused: false,
            incoming: false,
        }
    }

    #[test]
    fn a_port_that_a_stranger_holds_is_named() {
        let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = stranger.local_addr().unwrap().port();
        let error = check_ports(&machine(port, Protocol::Tcp)).unwrap_err();
        assert_eq!(error.message, format!("port {port} on 127.0.0.1 is in use on the host"));
        // Port zero is any free one.
        check_ports(&machine(0, Protocol::Tcp)).unwrap();
        check_ports(&machine(0, Protocol::Udp)).unwrap();
    }
}
