//! A driver that delegates to the simulated one and records its calls.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_driver::{
    Agent, Bridges, CdromDrive, Control, Drive, Forward, Freeze, GuestEvent, Hotplug, Metrics,
    Migration, OnlineResize, PostCopy, Screen, Serial, Snapshots,
};
use novacron_driver::{Capabilities, Handle, Hypervisor, Machine, Observed, Stop};
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_model::Result;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::IoLimits;
use novacron_sim::SimPools;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

/// Lets a daemon pass, or halts it as SIGSTOP would.
#[derive(Clone, Default)]
pub struct Gate(Arc<Mutex<Option<Instant>>>);

impl Gate {
    pub fn close_for(&self, time: Duration) {
        *self.0.lock().unwrap() = Some(Instant::now() + time);
    }

    pub async fn pass(&self) {
        let opens = *self.0.lock().unwrap();
        if let Some(opens) = opens.filter(|opens| *opens > Instant::now()) {
            sleep_until(opens).await;
        }
    }
}

/// How long an operation takes: long enough to be killed in.
const LATENCY: Duration = Duration::from_millis(3);

pub struct RecordingDriver {
    driver: SimHypervisor,
    world: SimWorld,
    pools: SimPools,
    seen: Mutex<Seen>,
    /// While it is closed, the daemon's driver calls block.
    pub gate: Gate,
    /// An injected bug: guests that were started are never found again.
    pub forgets_guests: bool,
}

#[derive(Debug, Default)]
struct Seen {
    violations: Vec<String>,
    starts: BTreeMap<Uuid, u32>,
    resets: BTreeMap<Uuid, u32>,
    presses: BTreeMap<Uuid, u32>,
    epochs: BTreeMap<Uuid, u64>,
}

impl RecordingDriver {
    pub fn new(world: SimWorld, pools: SimPools) -> Self {
        let driver = SimHypervisor::new(world.clone());
        Self {
            driver,
            world,
            pools,
            seen: Mutex::default(),
            gate: Gate::default(),
            forgets_guests: false,
        }
    }

    /// Removes the machine's privileges for bridges.
    pub fn deny_bridges(&mut self) {
        self.world.deny_bridges();
        self.driver = SimHypervisor::new(self.world.clone());
    }

    /// Driver calls that broke an invariant.
    pub fn violations(&self) -> Vec<String> {
        self.seen().violations.clone()
    }

    /// Processes that were started.
    pub fn starts(&self, uid: Uuid) -> u32 {
        self.seen().starts.get(&uid).copied().unwrap_or(0)
    }

    pub fn resets(&self, uid: Uuid) -> u32 {
        self.seen().resets.get(&uid).copied().unwrap_or(0)
    }

    pub fn presses(&self, uid: Uuid) -> u32 {
        self.seen().presses.get(&uid).copied().unwrap_or(0)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap()
    }

    fn is_read(&self, drive: &Path) -> bool {
        let uid = drive.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        uid.is_some_and(|uid| self.pools.is_read(uid))
    }

    fn note_start(&self, machine: &Machine) {
        let mut seen = self.seen();
        if self.world.guests().contains(&machine.uid) {
            seen.violations.push(format!("{} was started while it runs", machine.name));
        }
        if machine.drives.iter().any(|drive| self.is_read(drive.source.require_path().unwrap())) {
            seen.violations.push(format!("{} was started while a disk is copied", machine.name));
        }
        let epoch = seen.epochs.entry(machine.uid).or_default();
        if machine.epoch < *epoch {
            seen.violations.push(format!("{} was started in an old epoch", machine.name));
        } else {
            *epoch = machine.epoch;
        }
        *seen.starts.entry(machine.uid).or_default() += 1;
    }
}

#[async_trait]
impl Hypervisor for RecordingDriver {
    fn fencing(&self) -> Option<novacron_driver::Fencing> {
        self.driver.fencing()
    }

    fn capabilities(&self) -> &Capabilities {
        self.driver.capabilities()
    }

    async fn self_test(&self) -> Result<Capabilities> {
        self.driver.self_test().await
    }

    async fn ensure(&self, machine: &Machine) -> Result<Handle> {
        sleep(LATENCY).await;
        self.gate.pass().await;
        self.note_start(machine);
        let handle = self.driver.ensure(machine).await;
        sleep(LATENCY).await;
        self.gate.pass().await;
        handle
    }

    async fn observe(&self, handle: &Handle) -> Result<Observed> {
        // An observation may be stale by the time it is used.
        sleep(2 * LATENCY).await;
        self.gate.pass().await;
        // The simulated host's clock differs from the fixture's.
        Ok(Observed { started: None, ..self.driver.observe(handle).await? })
    }

    async fn find(&self, uid: Uuid) -> Result<Option<Handle>> {
        if self.forgets_guests { Ok(None) } else { self.driver.find(uid).await }
    }

    async fn guests(&self) -> Result<Vec<Handle>> {
        self.driver.guests().await
    }

    async fn stop(&self, handle: &Handle, how: Stop) -> Result<()> {
        sleep(LATENCY).await;
        *self.seen().presses.entry(handle.uid).or_default() += 1;
        self.driver.stop(handle, how).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn destroy(&self, handle: &Handle) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.destroy(handle).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn forget(&self, uid: Uuid) -> Result<()> {
        self.driver.forget(uid).await
    }

    async fn log(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        self.driver.log(uid, limit).await
    }

    fn events(&self) -> BoxStream<'static, GuestEvent> {
        self.driver.events()
    }

    fn control(&self) -> Option<&dyn Control> {
        Some(self)
    }

    fn serial(&self) -> Option<&dyn Serial> {
        self.driver.serial()
    }

    fn screen(&self) -> Option<&dyn Screen> {
        self.driver.screen()
    }

    fn guest_agent(&self) -> Option<&dyn Agent> {
        self.driver.guest_agent()
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        self.driver.metrics()
    }

    fn snapshots(&self) -> Option<&dyn Snapshots> {
        self.driver.snapshots()
    }

    fn online_resize(&self) -> Option<&dyn OnlineResize> {
        self.driver.online_resize()
    }

    fn hotplug(&self) -> Option<&dyn Hotplug> {
        Some(self)
    }

    fn freeze(&self) -> Option<&dyn Freeze> {
        Hypervisor::freeze(&self.driver)
    }

    fn disk_moves(&self) -> Option<&dyn novacron_driver::disk_move::DiskMoves> {
        self.driver.disk_moves()
    }

    fn migration(&self) -> Option<&dyn Migration> {
        self.driver.migration()
    }

    fn post_copy(&self) -> Option<&dyn PostCopy> {
        self.driver.post_copy()
    }

    fn bridges(&self) -> Option<&dyn Bridges> {
        self.driver.bridges()
    }
}

#[async_trait]
impl Hotplug for RecordingDriver {
    async fn attach(&self, handle: &Handle, drive: &Drive) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.attach(handle, drive).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn detach(&self, handle: &Handle, disk: &DiskSource) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.detach(handle, disk).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn limit(&self, handle: &Handle, disk: &DiskSource, limits: IoLimits) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.limit(handle, disk, limits).await
    }

    async fn change_medium(&self, handle: &Handle, cdrom: &CdromDrive) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.change_medium(handle, cdrom).await
    }

    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.change_forwards(handle, nic, to_remove, to_add).await
    }

    async fn attach_in_slot(&self, handle: &Handle, _: &Machine, drive: &Drive) -> Result<()> {
        self.attach(handle, drive).await
    }

    async fn set_cpus(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.set_cpus(handle, machine).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn set_memory(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.set_memory(handle, machine).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn set_nics(&self, handle: &Handle, machine: &Machine, keep: usize) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.set_nics(handle, machine, keep).await?;
        sleep(LATENCY).await;
        Ok(())
    }

    async fn set_link(&self, handle: &Handle, nic: usize, is_up: bool) -> Result<()> {
        sleep(LATENCY).await;
        self.driver.set_link(handle, nic, is_up).await?;
        sleep(LATENCY).await;
        Ok(())
    }
}

#[async_trait]
impl Control for RecordingDriver {
    async fn pause(&self, handle: &Handle) -> Result<()> {
        sleep(LATENCY).await;
        Control::pause(&self.driver, handle).await
    }

    async fn resume(&self, handle: &Handle) -> Result<()> {
        sleep(LATENCY).await;
        Control::resume(&self.driver, handle).await?;
        self.gate.pass().await;
        Ok(())
    }

    async fn reset(&self, handle: &Handle) -> Result<()> {
        sleep(LATENCY).await;
        *self.seen().resets.entry(handle.uid).or_default() += 1;
        Control::reset(&self.driver, handle).await
    }
}
