//! Executes one effect. It makes no decisions.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use novacron_driver::{BRIDGES_NEED_ROOT, Control, NicPort};
use novacron_driver::{Fencing, Handle, Machine, Stop};
use novacron_model::compute::vm::{Disk, Protocol, Runtime, SavedState};
use novacron_model::{Error, Object, Result, Snapshot as VmSnapshot, Vm};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::fencing::GuardedGuest;
use super::firmware::Firmware;
use super::snapshot_disks::SnapshotDisks;
use super::view::{Effect, GuestLease};
use super::{
    bridges, claim, hotplug, machine, migration_effects, observe, snapshot, snapshot_memory,
    suspend_effects,
};
use crate::cluster::lease::lease_lost;
use crate::node::{Node, project_of};
use crate::report;

/// The context of an effect: one VM at one revision, with its live process if it has one.
#[derive(Clone, Copy)]
pub(super) struct EffectContext<'a> {
    pub node: &'a Node,
    pub state: &'a Snapshot,
    pub key: &'a Key,
    pub vm: &'a Object<Vm>,
    /// The runtime as just reported; the store's copy may lag behind it.
    pub runtime: &'a Runtime,
    pub handle: Option<&'a Handle>,
    pub lease: GuestLease,
}

impl<'a> EffectContext<'a> {
    pub fn firmware(self) -> Firmware<'a> {
        Firmware { node: self.node, state: self.state, key: self.key, vm: self.vm }
    }

    pub fn guarded_guest(self, handle: &'a Handle) -> GuardedGuest<'a> {
        let Self { node, state, key, vm, runtime, .. } = self;
        GuardedGuest { node, state, key, vm, runtime, handle }
    }
}

/// What an effect has produced that the actor has to report.
pub(super) enum EffectOutput {
    None,
    Started(Handle),
    Saved(Box<SavedState>),
}

/// Like [`perform`], in the trace of the task that waits for the VM.
pub(super) async fn perform_traced(
    context: EffectContext<'_>,
    effect: &Effect,
) -> Result<EffectOutput> {
    let span = crate::trace::span(context.state, context.key, effect);
    let result = span.scope(Box::pin(perform(context, effect))).await;
    span.finish(result)
}

/// Executes the effect under the locks of its volumes.
async fn perform(context: EffectContext<'_>, effect: &Effect) -> Result<EffectOutput> {
    let volume_locks = &context.node.volume_locks;
    let volumes = affected_volumes(context, effect)?;
    // Other work, such as a backup, may hold the locks for long. With a live guest, fail after a
    // brief wait, so that the actor stays free to handle a stop request.
    let _locks = match context.handle {
        Some(_) => volume_locks.try_lock_briefly(volumes).await?,
        None => volume_locks.lock(volumes).await,
    };

    // A replication cycle changes the guest's block graph. None begins during a migration.
    let reads_disks =
        matches!(effect, Effect::MeasureMigration | Effect::SendGuest | Effect::SendDiskFiles);
    if reads_disks && context.vm.status.replication.is_some() {
        volume_locks.interrupt_replication(&volume_uids(context, &context.vm.spec.disks)?).await;
    }

    let result = match effect {
        Effect::Start { paused } => {
            let mode = if *paused { StartMode::Paused } else { StartMode::Running };
            return start(context, mode).await.map(EffectOutput::Started);
        }
        Effect::RestoreMemory { snapshot } => {
            return Box::pin(snapshot_memory::restore(context, snapshot))
                .await
                .map(EffectOutput::Started);
        }
        Effect::SaveState { volume } => {
            let saved = Box::pin(suspend_effects::save(context, *volume)).await;
            return saved.map(EffectOutput::Saved);
        }
        Effect::LoadState => {
            return Box::pin(suspend_effects::load(context)).await.map(EffectOutput::Started);
        }
        Effect::StartIncoming => {
            return migration_effects::start_incoming(context).await.map(EffectOutput::Started);
        }
        Effect::CleanUp => clean_up(context).await,
        Effect::Snapshot(work) => snapshot::perform(context, work).await,
        Effect::CheckRestore => Box::pin(snapshot::check_restore(context)).await,
        Effect::Restore { snapshot } => restore(context, snapshot).await,
        Effect::PressPowerButton(how) => press_power_button(context, *how).await,
        Effect::Destroy | Effect::AbortPostCopy(_) => destroy(context).await,
        Effect::Pause => control(context)?.pause(live_handle(context)?).await,
        Effect::Resume => resume(context).await,
        Effect::RegisterWithWatchdog => register_with_watchdog(context).await,
        Effect::UnregisterFromWatchdog => context.node.leases.release(live_handle(context)?).await,
        Effect::Reset => control(context)?.reset(live_handle(context)?).await,
        Effect::AttachNics => attach_nics(context).await,
        Effect::Hotplug(change) => hotplug::perform(context, change).await,
        Effect::MeasureMigration => migration_effects::measure(context).await,
        Effect::SendGuest => migration_effects::send(context).await,
        Effect::SendDiskFiles => migration_effects::send_files(context).await,
        Effect::StartPostCopy => migration_effects::start_post_copy(context).await,
        Effect::ResumePostCopy => migration_effects::resume_post_copy(context),
        Effect::SwitchOver => migration_effects::switch_over(context).await,
        Effect::RollBack => migration_effects::roll_back(context).await,
        Effect::CleanUpSource => migration_effects::clean_up_source(context).await,
        Effect::ReportMigration(side, side_report) => {
            migration_effects::report(context, *side, side_report).await
        }
    };
    result.map(|()| EffectOutput::None)
}

/// Uids of the volumes whose files the effect accesses.
fn affected_volumes(context: EffectContext<'_>, effect: &Effect) -> Result<Vec<Uuid>> {
    match effect {
        Effect::Start { .. }
        | Effect::Restore { .. }
        | Effect::RestoreMemory { .. }
        | Effect::SaveState { .. }
        | Effect::LoadState => volume_uids(context, &context.vm.spec.disks),
        Effect::Snapshot(_) => volume_uids(context, &snapshot::disks(context)),
        Effect::Hotplug(change) => Ok(hotplug::volume(context, change)?.into_iter().collect()),
        Effect::CleanUpSource => {
            let files = context.vm.status.left.iter().flat_map(|left| &left.files);
            Ok(files.map(|file| file.volume).collect())
        }
        _ => Ok(Vec::new()),
    }
}

fn volume_uids(context: EffectContext<'_>, disks: &[Disk]) -> Result<Vec<Uuid>> {
    let volumes = machine::volumes(context.state, context.key, disks)?;
    Ok(volumes.iter().map(|volume| volume.meta.uid).collect())
}

pub(super) fn live_handle(context: EffectContext<'_>) -> Result<&Handle> {
    context
        .handle
        .ok_or_else(|| Error::conflict(format!("VM \"{}\" is not running", context.vm.name())))
}

pub(super) fn control(context: EffectContext<'_>) -> Result<&dyn Control> {
    context.node.driver(context.vm).control().ok_or_else(|| {
        let driver = context.vm.spec.driver;
        Error::unsupported(format!("driver {driver} cannot pause, resume or reset guests"))
    })
}

/// Kills the process and unregisters it from the fencing watchdogs. No report names an incoming
/// process, so nothing else would unregister it.
async fn destroy(context: EffectContext<'_>) -> Result<()> {
    let node = context.node;
    let guest = live_handle(context)?;
    node.driver(context.vm).destroy(guest).await?;
    if node.leases.guards(guest) { node.leases.release(guest).await } else { Ok(()) }
}

async fn press_power_button(context: EffectContext<'_>, how: Stop) -> Result<()> {
    let hypervisor = context.node.driver(context.vm);
    let pressed = hypervisor.stop(live_handle(context)?, how).await;
    if how == Stop::Agent
        && let Err(error) = &pressed
    {
        tracing::debug!(%error, "the guest agent has failed; pressing the power button");
        return hypervisor.stop(live_handle(context)?, Stop::PowerButton).await;
    }
    pressed
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StartMode {
    Running,
    Paused,
    /// Paused, and waiting for saved memory.
    Incoming,
}

/// Prepares the VM's network, disks and firmware on this node, and starts its process.
pub(super) async fn start(context: EffectContext<'_>, mode: StartMode) -> Result<Handle> {
    let paused = mode != StartMode::Running;
    let EffectContext { node, key, vm, lease, runtime, .. } = context;
    let shutting_down = || Error::unavailable("the agent is shutting down");

    // The permit limits the node's concurrent starts. A container may wait long for its registry,
    // so it returns the permit at once, and its driver limits its starts itself.
    let is_container = vm.spec.driver.is_container();
    let permit = node.starts.acquire().await.map_err(|_| shutting_down())?;
    let _permit = if is_container {
        drop(permit);
        None
    } else {
        Some(permit)
    };

    // A VM that can fail over needs the node's lease, and the fencing watchdog stops its process
    // when the lease expires. The vCPUs must not run before the watchdog knows the process and
    // `link_down` is applied. Such a guest starts paused, and `register_and_resume` does both.
    let needs_preparation = lease.needed || vm.spec.nics.iter().flatten().any(|nic| nic.link_down);

    // Read the store again: a volume's I/O limits may have changed during the wait for its lock.
    let state = &node.store.snapshot();
    let mut machine = machine::build(node, state, key, vm, paused || needs_preparation).await?;
    machine.cpu = machine::cpu(runtime);
    machine.incoming = mode == StartMode::Incoming;
    machine.platform = super::platform::recorded(runtime);
    machine = machine::with_slots(machine, runtime.hardware.as_ref());
    machine = machine::for_import(machine, state, key, vm)?;

    for bridge in machine.nics.iter().filter_map(|nic| nic.bridge.as_deref()) {
        bridges::check(node, bridge).await?;
    }
    crate::network::data_path::prepare(node, vm, &machine).await?;
    if !node.config.host.simulated {
        check_ports(&machine)?;
    }

    // The claim records the VM's epoch, which grows with each placement, next to its disks, and
    // fails if a later epoch is there. The eviction cuts other clients off from the disks. It comes
    // second, so that a node that has lost the VM cannot evict the guest on the new node.
    claim::record(node, state, key, vm, &vm.spec.disks).await?;
    claim::evict_earlier_guests(node, state, key, vm).await?;

    if vm.spec.driver.is_qemu() {
        machine.cdroms.extend(super::unattend::drive(context, runtime.hardware.as_ref()).await?);
        context.firmware().seed_from_image().await?;
        machine.uefi_loader = Box::pin(super::boot_loader::find(node, &machine)).await;
    }

    // The agent's shutdown interrupts only a container's start, which may be pulling an image.
    let handle = tokio::select! {
        biased;
        handle = node.driver(vm).ensure(&machine) => handle?,
        () = node.shutdown.cancelled(), if is_container => return Err(shutting_down()),
    };

    if needs_preparation
        && let Err(error) =
            register_and_resume(EffectContext { handle: Some(&handle), ..context }, paused).await
    {
        tracing::warn!(%error, "killing a new guest that could not be prepared to run");
        node.driver(vm).destroy(&handle).await?;
        return Err(error);
    }
    Ok(handle)
}

async fn register_with_watchdog(context: EffectContext<'_>) -> Result<()> {
    let Some(Fencing::SignalProcess) = context.node.driver(context.vm).fencing() else {
        let driver = context.vm.spec.driver;
        return Err(Error::unsupported(format!("driver {driver} cannot fence its guests")));
    };
    context.guarded_guest(live_handle(context)?).register().await
}

/// Registers a guest that was started paused with the fencing watchdogs if needed, then lets it run.
async fn register_and_resume(context: EffectContext<'_>, paused: bool) -> Result<()> {
    if context.lease.needed {
        register_with_watchdog(context).await?;
    }
    if paused { Ok(()) } else { resume(context).await }
}

/// Lets the vCPUs run. If the guest needs a lease, the one that this pass has read must be valid.
pub(super) async fn resume(context: EffectContext<'_>) -> Result<()> {
    if context.lease.needed {
        context.node.leases.check(context.lease.held.ok_or_else(lease_lost)?)?;
    }

    // Here and not at the start, so that a guest that a crashed daemon left paused gets it too.
    let nics = context.runtime.hardware.as_ref().map_or(&[][..], |hardware| &hardware.nics);
    hotplug::disconnect_nics(context, nics).await?;
    control(context)?.resume(live_handle(context)?).await
}

async fn attach_nics(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let nics = bridges::ports(state, key, vm)?;
    match node.driver(vm).bridges() {
        Some(bridges) => bridges.attach_nics(live_handle(context)?, &nics).await,
        None => Err(Error::unsupported(BRIDGES_NEED_ROOT)),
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

/// Removes the local remains of a deleted VM, and then reports that.
async fn clean_up(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    node.driver(vm).forget(vm.meta.uid).await?;
    node.metrics.forget(vm.meta.uid);
    node.config.cidata.remove(vm.meta.uid).await?;
    for work in observe::snapshots(state, key, vm)? {
        node.progress.clear(work.uid);
    }

    node.commit(report::cleaned(node, state, key, vm.meta.uid, "runtime")?).await.map_err(|error| {
        report::warn(key, &error);
        Error::unavailable(error.to_string())
    })
}

/// Returns the disks and the firmware state of a stopped VM to a snapshot.
pub(super) async fn restore(context: EffectContext<'_>, name: &str) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let snapshot = object::expect::<VmSnapshot>(state, Some(project_of(key)?), name)?;
    let disks = snapshot::covered_disks(vm, &snapshot);

    // The ID changes first, so that no guest sees restored disks under the old one.
    super::generation_id::renew(context).await?;
    SnapshotDisks::resolve(context, &disks).await?.restore(snapshot.meta.uid).await?;
    context.firmware().restore(name).await?;

    // A restore shrinks a disk to its size at the time of the snapshot.
    for volume in machine::volumes(state, key, &disks)? {
        let pool = node.pool(state, volume.spec.pool.as_str()).await?;
        let spec = &volume.spec;
        let key = crate::storage::volume_key::open(node, key, &volume).await?;
        pool.volumes().grow_volume(volume.meta.uid, spec.format, spec.size, key.as_ref()).await?;
    }

    tracing::info!(snapshot = name, "restored the disks");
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
            platform: None,
            tuning: None,
            huge_pages: false,
            devices: Vec::new(),
            memory: Bytes::mib(16),
            cells: Vec::new(),
            affinity: None,
            boot: Boot::Firmware,
            drives: Vec::new(),
            cdroms: Vec::new(),
            cidata: None,
            container: None,
            nics: vec![NicPort {
                mac: [2, 0, 0, 0, 0, 1],
                model: NicModel::Virtio,
                bridge: None,
                namespace: None,
                forwards,
                pci_slot: None,
                device_index: None,
            }],
            preset: Preset::Linux,
            firmware: Firmware::Bios,
            tpm: false,
            paused: false,
            incoming: false,
            smbios_uuid: None,
            slots: None,
            test_boot: None,
            uefi_loader: None,
            enroll_certificates: false,
            generation_id: None,
            hardware_version: None,
        }
    }

    #[test]
    fn port_in_use_is_named_in_the_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let error = check_ports(&machine(port, Protocol::Tcp)).unwrap_err();
        assert_eq!(error.message, format!("port {port} on 127.0.0.1 is in use on the host"));
        // Port zero is any free one.
        check_ports(&machine(0, Protocol::Tcp)).unwrap();
        check_ports(&machine(0, Protocol::Udp)).unwrap();
    }
}
