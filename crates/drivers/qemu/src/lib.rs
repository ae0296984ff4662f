//! The QEMU hypervisor driver: one QEMU process per guest, which outlives the daemon and is adopted
//! by the next one.
//!
//! ```text
//!   QemuHypervisor ── registry ── Guest ── Qmp ── qmp.sock ── QEMU (own session, own cgroup)
//!        │                          ├─ SerialHub ─ serial.sock ─┤
//!        │                          ├──── Qga ─── agent.sock ───┤
//!        └── <data>/run/<uid>/      └──── pidfd ────────────────┘
//! ```
//!
//! * `run_dir`, `log`: files on disk; `probe`, `platform`: features of a QEMU binary or process.
//! * `command`, `cpu`, `disk_io`, `tuning`, `spawn`, `user`, `cgroup`: starting QEMU.
//! * `guest`, `qmp`, `status`, `failure`: the state of a live process, and why it exited.
//! * `workarounds`, `zero_filter`, `mirror_job`, `generation_event`, `exposure`: the known defects
//!   of QEMU.
//! * `vm_state`, `tpm`: VM state that persists across starts, and the TPM emulator.
//! * `serial`, `vnc`, `agent` (`qga`), `snapshots`, `resize`, `hotplug` (`fdset`), `freeze`,
//!   `control`, `metrics`, `migration` (`mirror`), `post_copy` (`oob_monitor`), `bridges`,
//!   `affinity`, `passthrough`: the optional capabilities.
//! * [`doctor`]: checks whether this host can run guests.
//!
//! A guest is identified by boot id, pid and start time, and confirmed by `query-uuid` when its QMP
//! connection opens. All in-memory state can be recovered: a new driver on the same data directory
//! adopts every guest. `novacron-storage` manages images and volumes.

mod address_bits;
mod affinity;
mod agent;
mod backup;
mod bitmap_migration;
mod bridges;
mod cgroup;
mod clock;
mod command;
mod control;
mod cpu;
mod disk_io;
mod disk_keys;
mod disk_move;
mod disk_source;
pub mod doctor;
mod environment;
mod exec;
mod exposure;
mod failure;
mod fdset;
mod filesystems;
mod freeze;
mod generation_event;
mod guest;
mod hotplug;
mod installed;
mod log;
mod memory_snapshot;
mod metrics;
mod migration;
mod mirror;
mod mirror_job;
mod offline;
mod oob_monitor;
mod overlays;
mod passthrough;
mod platform;
mod post_copy;
mod probe;
mod qga;
mod qmp;
mod resize;
mod run_dir;
mod serial;
mod snapshots;
mod spawn;
mod start;
mod status;
mod tpm;
mod tuning;
mod user;
pub(crate) mod vm_state;
mod vnc;
mod workarounds;
mod zero_filter;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::process::Process;
use novacron_model::compute::profile::TuningState;
use novacron_model::compute::qemu_defect::QemuDefect;
use novacron_model::compute::vm::Platform;
use novacron_model::compute::vm::platform::{LIVE_BACKUP, VIRT_V2V};
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::broadcast;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use cgroup::Cgroups;
use guest::Guest;
use log::Log;
use novacron_driver::{
    Affinity, Agent, BRIDGES_NEED_ROOT, Bridges, Capabilities, Control, Freeze, GuestEvent, Handle,
    Hotplug, Hypervisor, Machine, Metrics, Migration, Observed, OnlineResize, PostCopy, Screen,
    Serial, Snapshots, Stop, not_running, still_running,
};
use novacron_host::hardware::{self, Accelerator};
use novacron_network::{self as network, Links};
use run_dir::{Marker, RunDir, io_failed};
use vm_state::VmStateDir;

/// The name of this driver in handles and node reports.
pub const DRIVER: &str = "qemu";
const CAPABILITIES: [&str; 12] = [
    "control",
    "serial",
    "screen",
    "guest_agent",
    "snapshots",
    "growth",
    "hotplug",
    "freeze",
    "figures",
    "migration",
    "affinity",
    "backups",
];
/// Offered only if this process has the required privileges.
const BRIDGES: &str = "bridges";
const POST_COPY: &str = "post_copy";
/// More vCPUs need interrupt remapping, which these machines do not have.
const CPUS_MAX: u32 = 255;
const SERIAL_HISTORY: u64 = 1 << 20;
/// The minimum number of bytes of QEMU's own output to retain.
const QEMU_LOG_KEEP: u64 = 64 << 10;
/// The prefix of the lines that NovaCron writes to QEMU's log.
const LOG_MARK: &str = "novacron: ";
/// How often logs are trimmed. In between, the kernel bounds their size.
const TRIM_EVERY: Duration = Duration::from_secs(2);
/// How long QEMU may take to flush its disks and exit.
const QUIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the kernel may take to tear down a killed process, including guest memory.
const KILL_TIMEOUT: Duration = Duration::from_mins(1);

/// Configuration of the QEMU driver.
#[derive(Debug, Clone)]
pub struct QemuConfig {
    /// An absolute path. Each guest's files are stored in `run/<uid>/` below it.
    pub data_dir: PathBuf,
    /// A path, or a name to be found in `PATH`.
    pub binary: PathBuf,
    pub qemu_img: PathBuf,
    /// Overrides the detected accelerator; for tests and for hosts where detection is wrong.
    pub accelerator: Option<Accelerator>,
    /// CPU features, by their QEMU names, that are hidden from all guests on this host.
    pub cpu_without: Vec<String>,
    /// Whether each guest runs as a dedicated user when this process is root.
    pub own_users: bool,
    /// The minimum number of bytes of serial log to retain. The log uses up to five times as much.
    pub serial_history: u64,
    /// Where the scratch files of backups are, instead of their guests' directories.
    pub backup_scratch_dir: Option<PathBuf>,
}

impl QemuConfig {
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            binary: "qemu-system-x86_64".into(),
            qemu_img: "qemu-img".into(),
            accelerator: None,
            cpu_without: Vec::new(),
            own_users: true,
            serial_history: SERIAL_HISTORY,
            backup_scratch_dir: None,
        }
    }
}

/// The [`Hypervisor`] that runs each guest as a QEMU process.
pub struct QemuHypervisor {
    shared: Arc<Shared>,
    capabilities: Capabilities,
    /// Why the CPU features available to guests could not be determined.
    cpu_unknown: Option<String>,
    /// Why guests run as root.
    why_guests_run_as_root: Option<&'static str>,
    /// Stops the driver's tasks when the driver is dropped. Guests keep running.
    _stop: DropGuard,
}

struct Shared {
    config: QemuConfig,
    accelerator: Accelerator,
    features: probe::QemuFeatures,
    /// Why the kernel offers no `io_uring`.
    no_io_uring: Option<&'static str>,
    /// See [`user`].
    own_users: bool,
    /// `<data>/run`.
    runs: PathBuf,
    cgroups: Cgroups,
    devices: passthrough::HostDevices,
    /// The host's network links; `None` without the privileges to use bridges.
    links: Option<Arc<Links>>,
    installed: installed::InstalledVersion,
    /// The maximum file size of the file system that holds `runs`. See [`log`].
    largest_file: Option<u64>,
    events: broadcast::Sender<GuestEvent>,
    stop: CancellationToken,
    guests: Mutex<BTreeMap<Uuid, Arc<Guest>>>,
    /// Exit reasons of the processes that exited while this driver was running.
    exit_reasons: Mutex<BTreeMap<Uuid, String>>,
    /// Per-guest locks that serialize start and destroy.
    guest_locks: Mutex<BTreeMap<Uuid, Arc<tokio::sync::Mutex<()>>>>,
}

/// The features for which the host's software is missing now.
fn missing_features(features: &probe::QemuFeatures) -> Vec<&'static str> {
    let mut missing: Vec<_> = vm_state::missing().collect();
    if !tpm::is_installed() {
        missing.push("tpm");
    }
    if !offline::can_convert() {
        missing.push(VIRT_V2V);
    }
    missing.extend_from_slice(&features.lacks);
    missing
}

/// The configured or else the detected accelerator, with the reason for the choice.
fn choose_accelerator(configured: Option<Accelerator>) -> (Accelerator, String) {
    let (detected, detection_reason) = hardware::accelerator();
    match configured {
        Some(wanted) if wanted != detected => (wanted, "set in the configuration".to_owned()),
        _ => (detected, detection_reason),
    }
}

impl QemuHypervisor {
    /// Finds QEMU, detects the accelerator and queries the available CPU features. Starts the task
    /// that trims logs, and releases the host devices of guests that exited while no daemon ran.
    pub async fn new(mut config: QemuConfig) -> Result<Self> {
        if config.data_dir.to_str().is_none() || !config.data_dir.is_absolute() {
            return Err(Error::invalid(
                "data_dir",
                format!("{} is not absolute, or not UTF-8", config.data_dir.display()),
            ));
        }

        config.binary = probe::find_binary(&config.binary);
        let version = start::version(&config.binary).await?;
        let (accelerator, reason) = choose_accelerator(config.accelerator);
        let machine_type = "none";
        let (features, cpu) =
            probe::query(&config.binary, machine_type, accelerator, &config.cpu_without).await;

        let runs = config.data_dir.join("run");
        std::fs::create_dir_all(&runs).map_err(|error| io_failed("create", &runs, &error))?;

        // A root daemon runs each guest as a separate host user, if it can.
        let is_privileged = rustix::process::geteuid().is_root();
        let why_guests_run_as_root =
            if is_privileged { user::why_unavailable(config.own_users, &version) } else { None };

        // Dropping the driver cancels this token, which ends its tasks but not the guests.
        let stop = CancellationToken::new();
        let shared = Arc::new(Shared {
            accelerator,
            features,
            no_io_uring: novacron_host::features::why_no_io_uring(),
            own_users: is_privileged && why_guests_run_as_root.is_none(),
            cgroups: Cgroups::probe(),
            devices: passthrough::HostDevices::new(&config),
            links: open_links()?.map(Arc::new),
            installed: installed::InstalledVersion::default(),
            largest_file: log::largest_file(&runs),
            runs,
            config,
            events: broadcast::channel(1024).0,
            stop: stop.clone(),
            guests: Mutex::default(),
            exit_reasons: Mutex::default(),
            guest_locks: Mutex::default(),
        });

        novacron_base::task::spawn(
            stop.clone().run_until_cancelled_owned(trim_logs(Arc::clone(&shared))),
        );
        shared.release_stale_devices().await;

        let capabilities = Capabilities {
            driver: DRIVER,
            version,
            accelerator: accelerator.as_str().to_owned(),
            reason,
            max_cpus: CPUS_MAX,
            optional: shared.optional_capabilities(),
            lacks: missing_features(&shared.features),
            cpu: cpu.as_ref().ok().cloned(),
            machine_types: shared.features.machine_types.clone(),
        };
        Ok(Self {
            shared,
            capabilities,
            cpu_unknown: cpu.err(),
            why_guests_run_as_root,
            _stop: stop.drop_guard(),
        })
    }

    /// Warnings about this node's limitations, as sentences for users.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();

        if let Some(why) = self.why_guests_run_as_root {
            remarks.push(format!("guests run as root: {why}"));
        }
        if self.shared.cgroups.is_empty() {
            remarks.push(
                "guests share the daemon's cgroup because it may not create others: a service \
                 manager that kills the whole group also kills the guests"
                    .to_owned(),
            );
        }
        if self.shared.links.is_none() {
            remarks.push(format!("{BRIDGES_NEED_ROOT}: only user networks are available"));
        }
        if self.capabilities.lacks.contains(&LIVE_BACKUP) {
            remarks.push(backup::NO_LIVE_BACKUP.to_owned());
        }
        if let Some(why) = &self.cpu_unknown {
            remarks.push(format!(
                "guests use the host CPU model and can live-migrate only to identical CPUs: {why}"
            ));
        }
        // While no daemon trims a log, only the maximum file size bounds it: the log begins with a
        // hole of almost that size, so QEMU can append only a little.
        if self.shared.largest_file.is_none() {
            remarks.push(
                "the data directory's file system has no maximum file size: guest serial logs can \
                 grow without limit while the daemon is stopped"
                    .to_owned(),
            );
        }

        remarks
    }

    fn run_dir(&self, uid: Uuid) -> RunDir {
        RunDir::new(&self.shared.runs, uid)
    }

    fn qemu_img_binary(&self) -> &Path {
        &self.shared.config.qemu_img
    }

    /// The live guest of a handle.
    fn guest(&self, handle: &Handle) -> Result<Arc<Guest>> {
        self.shared.live(handle)?.ok_or_else(|| not_running(handle.uid))
    }
}

#[async_trait]
impl Hypervisor for QemuHypervisor {
    fn fencing(&self) -> Option<novacron_driver::Fencing> {
        Some(novacron_driver::Fencing::SignalProcess)
    }

    fn correct_clock(&self, handle: &Handle) {
        if let Ok(guest) = self.guest(handle) {
            guest.sync_clock();
        }
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    async fn ensure(&self, machine: &Machine) -> Result<Handle> {
        let guest_lock = self.shared.guest_lock(machine.uid);
        let _guard = guest_lock.lock().await;
        if let Some(guest) = self.shared.find(machine.uid)? {
            novacron_driver::same_epoch(&guest.handle, machine)?;
            // An earlier daemon may have died between the start and this step.
            guest.limit_all(&machine.drives).await?;
            return Ok(guest.handle.clone());
        }

        self.shared.start(machine).await
    }

    async fn observe(&self, handle: &Handle) -> Result<Observed> {
        if let Some(guest) = self.shared.live(handle)? {
            match guest.observe().await {
                // The process exited during the query.
                Err(_) if guest.exited.is_cancelled() => {}
                observed => return observed,
            }
        }

        let reason = self.shared.exit_reason(handle.uid, handle.boot_id == hardware::boot_id());
        Ok(Observed::absent(reason))
    }

    fn is_outdated(&self, handle: &Handle) -> bool {
        handle.process().is_some_and(installed::is_replaced)
    }

    async fn self_test(&self) -> Result<Capabilities> {
        let config = &self.shared.config;
        let features =
            probe::self_test(&config.binary, &config.qemu_img, self.shared.accelerator).await?;
        let lacks = missing_features(&features);
        Ok(Capabilities {
            lacks,
            machine_types: features.machine_types,
            ..self.capabilities.clone()
        })
    }

    async fn installed_version(&self) -> Option<String> {
        self.shared.installed.read(&self.shared.config.binary).await
    }

    async fn platform(&self, handle: &Handle) -> Result<Option<Platform>> {
        self.guest(handle)?.platform().await.map(Some)
    }

    async fn exposures(&self, handle: &Handle) -> Result<Vec<&'static QemuDefect>> {
        self.guest(handle)?.exposures().await
    }

    async fn tuning(&self, handle: &Handle) -> Result<Vec<TuningState>> {
        Ok(tuning::TuningRecord::read(&self.guest(handle)?.run)?.states)
    }

    async fn find(&self, uid: Uuid) -> Result<Option<Handle>> {
        Ok(self.shared.find(uid)?.map(|guest| guest.handle.clone()))
    }

    async fn guests(&self) -> Result<Vec<Handle>> {
        let runs = &self.shared.runs;
        let failed = |error: std::io::Error| io_failed("list", runs, &error);

        let mut handles = Vec::new();
        for entry in std::fs::read_dir(runs).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let uid = entry.file_name().to_str().and_then(|name| name.parse::<Uuid>().ok());
            if let Some(uid) = uid
                && let Some(guest) = self.shared.find(uid)?
            {
                handles.push(guest.handle.clone());
            }
        }
        Ok(handles)
    }

    async fn stop(&self, handle: &Handle, how: Stop) -> Result<()> {
        let guest = self.guest(handle)?;
        match how {
            Stop::PowerButton => guest.call("system_powerdown", Value::Null).await.map(drop),
            Stop::Agent => guest.agent_shutdown().await,
        }
    }

    async fn destroy(&self, handle: &Handle) -> Result<()> {
        let guest_lock = self.shared.guest_lock(handle.uid);
        let _guard = guest_lock.lock().await;
        let Some(guest) = self.shared.live(handle)? else { return Ok(()) };

        guest.terminate().await?;
        guest.run.clear()
    }

    async fn inherit(&self, from: Uuid, to: Uuid) -> Result<()> {
        let guest_lock = self.shared.guest_lock(to);
        let _guard = guest_lock.lock().await;
        let state_dir = |uid| VmStateDir::new(&self.shared.config.data_dir, uid);
        state_dir(to).inherit(&state_dir(from))
    }

    async fn forget(&self, uid: Uuid) -> Result<()> {
        let guest_lock = self.shared.guest_lock(uid);
        let _guard = guest_lock.lock().await;
        if self.shared.find(uid)?.is_some() {
            return Err(still_running(uid));
        }

        self.shared.devices.release_all(uid).await;
        self.run_dir(uid).remove()?;

        let state_dir = VmStateDir::new(&self.shared.config.data_dir, uid);
        if state_dir.tpm_path().exists() {
            tpm::stop(&state_dir.tpm_path()).await?;
        }
        state_dir.remove()?;

        // The cgroups are left if the guest exited before its TPM emulator, or while no daemon ran.
        self.shared.cgroups.remove(uid);

        self.shared.exit_reasons.lock().remove(&uid);
        self.shared.guest_locks.lock().remove(&uid);
        Ok(())
    }

    async fn log(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        let run = self.run_dir(uid);
        let tail = qemu_log(&run, self.shared.largest_file).tail(limit);
        tail.map_err(|error| io_failed("read QEMU's log in", run.path(), &error))
    }

    fn events(&self) -> BoxStream<'static, GuestEvent> {
        novacron_driver::event_stream(self.shared.events.subscribe())
    }

    fn control(&self) -> Option<&dyn Control> {
        Some(self)
    }

    fn serial(&self) -> Option<&dyn Serial> {
        Some(self)
    }

    fn screen(&self) -> Option<&dyn Screen> {
        Some(self)
    }

    fn guest_agent(&self) -> Option<&dyn Agent> {
        Some(self)
    }

    fn snapshots(&self) -> Option<&dyn Snapshots> {
        Some(self)
    }

    fn firmware_state(&self) -> Option<&dyn novacron_driver::FirmwareState> {
        Some(self)
    }

    fn online_resize(&self) -> Option<&dyn OnlineResize> {
        Some(self)
    }

    fn hotplug(&self) -> Option<&dyn Hotplug> {
        Some(self)
    }

    fn freeze(&self) -> Option<&dyn Freeze> {
        Some(self)
    }

    fn disk_moves(&self) -> Option<&dyn novacron_driver::disk_move::DiskMoves> {
        Some(self)
    }

    fn offline_disks(&self) -> Option<&dyn novacron_driver::offline::OfflineDisks> {
        Some(self)
    }

    fn backups(&self) -> Option<&dyn novacron_driver::backup::Backups> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        Some(self)
    }

    fn migration(&self) -> Option<&dyn Migration> {
        Some(self)
    }

    fn post_copy(&self) -> Option<&dyn PostCopy> {
        self.capabilities.optional.contains(&POST_COPY).then_some(self)
    }

    fn bridges(&self) -> Option<&dyn Bridges> {
        self.shared.links.as_ref().map(|_| self as &dyn Bridges)
    }

    fn passthrough(&self) -> Option<&dyn novacron_driver::Passthrough> {
        Some(self)
    }

    fn affinity(&self) -> Option<&dyn Affinity> {
        Some(self)
    }
}

impl Shared {
    /// The names of the optional capabilities that the driver has on this host.
    fn optional_capabilities(&self) -> Vec<&'static str> {
        let mut names = CAPABILITIES.to_vec();
        if self.links.is_some() {
            names.push(BRIDGES);
        }

        let has_userfaultfd =
            post_copy::is_allowed() && (!self.own_users || user::can_use_userfaultfd());
        if has_userfaultfd {
            names.push(POST_COPY);
        }
        names
    }

    fn serial_log(&self, run: &RunDir) -> Log {
        Log::new(run.path(), "serial", self.config.serial_history, self.largest_file)
    }

    fn guest_lock(&self, uid: Uuid) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.guest_locks.lock().entry(uid).or_default())
    }

    /// Returns the guest that matches this handle exactly, adopting it if needed.
    fn live(self: &Arc<Self>, handle: &Handle) -> Result<Option<Arc<Guest>>> {
        let mut guests = self.guests.lock();
        if let Some(guest) = guests.get(&handle.uid) {
            return Ok((guest.handle == *handle).then(|| Arc::clone(guest)));
        }

        if handle.driver != DRIVER || handle.boot_id != hardware::boot_id() {
            return Ok(None);
        }
        // Ignore handles of guests that belong to another data directory on this host.
        if RunDir::new(&self.runs, handle.uid).read_pid()? != Some(handle.pid) {
            return Ok(None);
        }

        let Some(process) = self.process(handle.uid, handle.pid)? else { return Ok(None) };
        // The pid may have been reused by another process.
        if process.start_ticks != handle.start_ticks {
            return Ok(None);
        }
        Ok(Some(self.adopt_orphan(&mut guests, handle.clone(), process)))
    }

    /// Returns the live guest of a VM, even if an earlier daemon started it.
    fn find(self: &Arc<Self>, uid: Uuid) -> Result<Option<Arc<Guest>>> {
        let mut guests = self.guests.lock();
        if let Some(guest) = guests.get(&uid) {
            return Ok(Some(Arc::clone(guest)));
        }

        let run = RunDir::new(&self.runs, uid);
        let pid = run.read_pid()?;
        let epoch = run.read_epoch()?;
        let Some(pid) = pid else { return Ok(None) };
        let Some(epoch) = epoch else { return Ok(None) };
        let Some(process) = self.process(uid, pid)? else { return Ok(None) };

        // The pid may have been reused by another process.
        let failed = |error| io_failed("inspect the process of", run.path(), &error);
        let is_guest = process.mentions(&uid.to_string()).map_err(failed)?;
        if !is_guest {
            return Ok(None);
        }

        let handle = handle_of(uid, epoch, &process);
        Ok(Some(self.adopt_orphan(&mut guests, handle, process)))
    }

    /// Adopts a guest that an earlier daemon started and may not have moved into its cgroup.
    fn adopt_orphan(
        self: &Arc<Self>,
        guests: &mut BTreeMap<Uuid, Arc<Guest>>,
        handle: Handle,
        process: Process,
    ) -> Arc<Guest> {
        tracing::info!(
            uid = %handle.uid,
            pid = handle.pid,
            epoch = handle.epoch,
            "adopting a running QEMU"
        );
        let guest = self.adopt(guests, handle, process);
        guest.thaw_if_marked(self.stop.clone());
        self.move_to_cgroup(Arc::clone(&guest));
        guest
    }

    /// Moves the guest and its TPM emulator into their own cgroup, so that they outlive the
    /// daemon's service, and applies the guest's CPU weight and limit. This is best effort, and
    /// runs in the background because a move is slow.
    fn move_to_cgroup(&self, guest: Arc<Guest>) {
        let cgroups = self.cgroups.clone();
        let uid = guest.handle.uid;
        let pid = guest.process.pid;
        let tpm = VmStateDir::new(&self.config.data_dir, uid).tpm_path();

        tokio::task::spawn_blocking(move || {
            // The pid of a guest that has exited may have been reused.
            let is_alive = || !guest.exited.is_cancelled();
            cgroups.add_process(uid, pid, is_alive);

            if let Ok(record) = tuning::TuningRecord::read(&guest.run)
                && let Some(options) = record.options
            {
                cgroups.limit_cpu(uid, pid, &options, is_alive);
            }

            // The TPM emulator must outlive the daemon too.
            if tpm.exists() {
                match tpm::processes(&tpm) {
                    Ok(emulators) => {
                        for pid in emulators {
                            cgroups.add_process(uid, pid, is_alive);
                        }
                    }
                    Err(error) => tracing::warn!(%uid, %error, "no cgroup for the TPM emulator"),
                }
            }
        });
    }

    fn process(&self, uid: Uuid, pid: u32) -> Result<Option<Process>> {
        let run = RunDir::new(&self.runs, uid);
        let failed = |error| io_failed("inspect the process of", run.path(), &error);
        Process::open(pid).map_err(failed)
    }

    /// Adds a process to the registry, and starts the tasks that connect to it and await its exit.
    /// `guests` is the registry, which the caller has locked.
    fn adopt(
        self: &Arc<Self>,
        guests: &mut BTreeMap<Uuid, Arc<Guest>>,
        handle: Handle,
        process: Process,
    ) -> Arc<Guest> {
        let uid = handle.uid;
        let run = RunDir::new(&self.runs, uid);
        let guest = Arc::new(Guest {
            serial_log: self.serial_log(&run),
            handle,
            run,
            process,
            serial: serial::SerialHub::default(),
            qga: tokio::sync::Mutex::default(),
            exited: CancellationToken::new(),
            events: self.events.clone(),
            link: tokio::sync::watch::channel(None).0,
            agent: Mutex::default(),
            run_state_lock: tokio::sync::Mutex::default(),
            stats_query: Arc::default(),
            scratch_claims: Mutex::default(),
        });

        guests.insert(uid, Arc::clone(&guest));
        guest.keep_connected(self.stop.clone());
        let reaper = reap(Arc::clone(self), Arc::clone(&guest));
        novacron_base::task::spawn(self.stop.clone().run_until_cancelled_owned(reaper));
        guest
    }

    /// Returns why a VM's process exited, if known.
    fn exit_reason(&self, uid: Uuid, same_boot: bool) -> Option<String> {
        if let Some(reason) = self.exit_reasons.lock().get(&uid) {
            return Some(reason.clone());
        }

        if !same_boot {
            return Some("the node was rebooted".to_owned());
        }

        // A clean shutdown clears the directory.
        let run = RunDir::new(&self.runs, uid);
        let Ok(Some(_)) = run.read_epoch() else { return None };
        Some(failure::exit_reason(None, &qemu_output(&run, self.largest_file, QEMU_LOG_KEEP)))
    }
}

/// Waits for a guest to exit, removes it from the registry and emits an event.
async fn reap(shared: Arc<Shared>, guest: Arc<Guest>) {
    let uid = guest.handle.uid;
    let ended = guest.process.ended().await.map(|how| format!("QEMU {how}"));
    // Only the daemon that started the process learns its exit status.
    tracing::info!(
        %uid,
        pid = guest.handle.pid,
        reason = ended.as_deref(),
        "the guest's process ended"
    );

    // The host devices are released before the guest counts as gone, so that they are free for its
    // next start.
    shared.devices.release_all(uid).await;

    let output = qemu_output(&guest.run, shared.largest_file, 4096);
    shared.exit_reasons.lock().insert(uid, failure::exit_reason(ended.as_deref(), &output));

    // The registry is keyed by VM, so the entry is removed only if it is still this process.
    let mut guests = shared.guests.lock();
    if guests.get(&uid).is_some_and(|known| Arc::ptr_eq(known, &guest)) {
        guests.remove(&uid);
    }
    drop(guests);

    shared.cgroups.remove(uid);
    // This wakes those that wait for the exit, who then find the clean-up done.
    guest.exited.cancel();
    guest.emit("EXITED");
}

impl Guest {
    /// Asks QEMU to quit, so that it flushes its disks, and kills it if it does not in time.
    /// Returns once it has exited.
    async fn terminate(&self) -> Result<()> {
        let quit = async {
            if let Ok(qmp) = self.qmp_within(QUIT_TIMEOUT).await {
                // The connection may close before the response arrives.
                let _ = qmp.call("quit", Value::Null).await;
                self.exited.cancelled().await;
            }
        };

        // The source and the target (`Partial`) of an unfinished post-copy may block forever on
        // each other, so they are killed at once, which is a power loss for the guest. If the
        // markers cannot be read, QEMU gets its chance to flush.
        let is_in_post_copy = self.run.is_marked(Marker::PostCopySource).unwrap_or(false)
            || self.run.is_marked(Marker::Partial).unwrap_or(false);
        if !is_in_post_copy {
            tracing::debug!(uid = %self.handle.uid, pid = self.handle.pid, "asking QEMU to quit");
            let _ = tokio::time::timeout(QUIT_TIMEOUT, quit).await;
        }
        if self.exited.is_cancelled() {
            return Ok(());
        }

        let reason = if is_in_post_copy {
            "it is one side of a post-copy"
        } else {
            "it did not quit in time"
        };
        tracing::info!(uid = %self.handle.uid, pid = self.handle.pid, reason, "killing QEMU");
        self.kill().await
    }

    /// Kills QEMU, and returns once it has exited.
    async fn kill(&self) -> Result<()> {
        let killed = self.process.kill();
        killed.map_err(|error| {
            Error::internal(format!("process {} cannot be killed: {error}", self.handle.pid))
        })?;

        let exited = tokio::time::timeout(KILL_TIMEOUT, self.exited.cancelled()).await;
        exited.map_err(|_| {
            Error::new(
                novacron_model::Code::Timeout,
                format!("process {} of guest {} does not exit", self.handle.pid, self.handle.uid),
            )
            .hint("check whether the storage that holds its disks hangs")
        })
    }
}

/// Opens the host's network links, if this process may use bridges.
fn open_links() -> Result<Option<Links>> {
    if network::privileges::missing_privilege().is_some() {
        return Ok(None);
    }

    let opened = Links::new();
    let failed =
        |error| Error::unavailable(format!("cannot query the kernel's network links: {error}"));
    opened.map(Some).map_err(failed)
}

fn handle_of(uid: Uuid, epoch: u64, process: &Process) -> Handle {
    Handle {
        driver: DRIVER.to_owned(),
        uid,
        epoch,
        pid: process.pid,
        start_ticks: process.start_ticks,
        boot_id: hardware::boot_id(),
        id: String::new(),
    }
}

async fn trim_logs(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(TRIM_EVERY).await;

        let guests: Vec<Arc<Guest>> = shared.guests.lock().values().cloned().collect();
        let limit = shared.largest_file;
        let trim = move || {
            for guest in guests {
                for log in [&guest.serial_log, &qemu_log(&guest.run, limit)] {
                    if let Err(error) = log.trim() {
                        tracing::warn!(uid = %guest.handle.uid, %error, "cannot trim a log");
                    }
                }
            }
        };

        // The task fails only by a panic, which has already been reported.
        let _ = novacron_base::task::spawn_blocking(trim).await;
    }
}

fn qemu_log(run: &RunDir, largest_file: Option<u64>) -> Log {
    Log::new(run.path(), "qemu", QEMU_LOG_KEEP, largest_file)
}

/// The tail of QEMU's output since its last start.
fn qemu_output(run: &RunDir, largest_file: Option<u64>, limit: u64) -> String {
    let tail = qemu_log(run, largest_file).tail(limit).unwrap_or_default();
    let text = String::from_utf8_lossy(&tail);

    // Each start writes a marked line with the arguments.
    let Some((_, since_mark)) = text.rsplit_once(LOG_MARK) else { return text.to_string() };
    let (_arguments, output) = since_mark.split_once('\n').unwrap_or_default();
    output.to_owned()
}
