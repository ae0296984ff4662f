//! Starts a guest: creates its directory and sockets, spawns QEMU and waits for its first response.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::process::Process;
use novacron_base::tool::{self, Kill, Limit};
use novacron_model::compute::host_device::DeviceBus;
use novacron_model::{Error, Result};

use super::command::host_devices::{ClaimedDevice, needs_extra_ports};
use super::disk_io::DiskIo;
use super::guest::{CONNECT_TIMEOUT, Guest, allocation_time};
use super::run_dir::{AGENT, Marker, QMP, RunDir, SERIAL, io_failed};
use super::spawn::Launch;
use super::vm_state::VmStateDir;
use super::workarounds::Workarounds;
use super::{
    LOG_MARK, Shared, affinity, command, failure, handle_of, oob_monitor, qemu_log, qemu_output,
    tpm, user,
};
use novacron_driver::{Handle, Machine};
use novacron_network::Tap;
use novacron_storage::{keys, qcow2};

impl Shared {
    /// Starts the guest. The VM must have no live process.
    pub(super) async fn start(self: &Arc<Self>, machine: &Machine) -> Result<Handle> {
        if !machine.tpm {
            return self.start_guest(machine).await;
        }

        let state = self.state_dir(machine).tpm_path();
        tpm::stop(&state).await?;
        let started = self.start_guest(machine).await;
        if started.is_err() {
            // QEMU never connected to the TPM emulator, which would otherwise wait forever.
            tpm::stop(&state).await?;
        }
        started
    }

    /// The UEFI variables and the TPM state of a test are discarded with its overlays.
    fn state_dir(&self, machine: &Machine) -> VmStateDir {
        if machine.test_boot.is_none() {
            return VmStateDir::new(&self.config.data_dir, machine.uid);
        }
        let run = RunDir::new(&self.runs, machine.uid);
        VmStateDir::new(&super::overlays::directory(&run), machine.uid)
    }

    /// Spawns QEMU, adds it to the registry, and returns once it responds and is configured.
    ///
    /// The VM must have no live process, because this replaces the files in its run directory and
    /// its entry in the registry of running guests.
    async fn start_guest(self: &Arc<Self>, machine: &Machine) -> Result<Handle> {
        let run = RunDir::new(&self.runs, machine.uid);
        self.exit_reasons.lock().remove(&machine.uid);
        run.create()?;

        // The record tells users which tuning options this host lacks, so it is made before
        // `supported_machine` drops them.
        let workarounds = self.workarounds().await;
        self.tuning_record(machine, workarounds).write(&run)?;
        let mut machine = self.supported_machine(machine, workarounds);
        // For a test boot, which must not change the disks, this substitutes throwaway overlays.
        super::overlays::create(&mut machine, &run)?;
        let machine = &machine;

        let process = self.spawn_process(machine, workarounds, &run).await?;
        let pid = process.pid;
        tracing::info!(
            vm = %machine.name,
            uid = %machine.uid,
            pid,
            epoch = machine.epoch,
            incoming = machine.incoming,
            "started QEMU"
        );

        let handle = handle_of(machine.uid, machine.epoch, &process);
        let guest = self.adopt(&mut self.guests.lock(), handle.clone(), process);
        if let Err(error) = run.write_pid(pid) {
            // Without its pid file the guest could not be found again after a restart.
            guest.terminate().await?;
            run.clear()?;
            return Err(error);
        }

        match configure_guest(&guest, machine).await {
            Ok(()) => {
                // The move waits until QEMU has started up, because a process cannot create threads
                // while the kernel moves it to a cgroup.
                self.move_to_cgroup(Arc::clone(&guest));
                Ok(handle)
            }
            // QEMU's output explains its exit better than the broken connection does.
            // `start_failed` also clears the run directory.
            Err(_) if guest.exited.is_cancelled() => Err(self.start_failed(machine, &run)),
            Err(error) => {
                // A failed start must not leave an unresponsive process behind.
                guest.terminate().await?;
                run.clear()?;
                Err(error)
            }
        }
    }

    /// Opens the guest's taps, claims its host devices and spawns QEMU. The devices return to the
    /// host if QEMU does not start.
    async fn spawn_process(
        &self,
        machine: &Machine,
        workarounds: Workarounds,
        run: &RunDir,
    ) -> Result<Process> {
        let taps = self.taps(machine).await?;
        let user = self.own_users.then(|| user::uid_for(machine.uid));
        let claimed = self.devices.claim(machine.uid, &machine.devices, user).await;

        let launched =
            claimed.and_then(|devices| self.launch(machine, workarounds, run, taps, devices));
        if launched.is_err() {
            self.devices.release_all(machine.uid).await;
        }
        let pid = launched?;

        let Some(process) = self.process(machine.uid, pid)? else {
            self.devices.release_all(machine.uid).await;
            return Err(self.start_failed(machine, run));
        };
        Ok(process)
    }

    /// Creates the files and sockets that QEMU needs, and spawns the TPM emulator and QEMU. Returns
    /// QEMU's pid. After an error, the callers stop the emulator and release the host devices.
    fn launch(
        &self,
        machine: &Machine,
        workarounds: Workarounds,
        run: &RunDir,
        taps: BTreeMap<usize, Tap>,
        host_devices: Vec<ClaimedDevice>,
    ) -> Result<u32> {
        prepare_run(machine, run)?;
        let user = self.own_users.then(|| user::uid_for(machine.uid));
        let work_dir = run.create_work_dir(user)?;
        for drive in &machine.drives {
            super::disk_source::link_sockets(run, drive)?;
        }

        // An incoming migration may become a post-copy. That needs a userfaultfd device that the
        // guest's user can open, and an out-of-band monitor that works while QEMU is blocked on a
        // missing page. A pre-copy works without the device, so a failure to make it is ignored.
        let private_userfaultfd = machine.incoming
            && user.is_some_and(|user| user::make_device(run.path(), user).is_ok());
        if machine.incoming {
            oob_monitor::make(run)?;
        }

        let sockets = [run.listen(QMP)?, run.listen(SERIAL)?, run.listen(AGENT)?];
        let [qmp, serial, agent] = sockets.each_ref().map(AsRawFd::as_raw_fd);

        let log_failed = |error| io_failed("write the logs in", run.path(), &error);
        let serial_log = self.serial_log(run);
        serial_log.end_guest().map_err(log_failed)?;
        serial_log.prepare().map_err(log_failed)?;

        let state_dir = self.state_dir(machine);
        let firmware = state_dir.firmware(machine.firmware, machine.uefi_loader.as_deref())?;
        state_dir.enroll_certificates(machine)?;
        let tpm_sockets = if machine.tpm { Some(tpm::sockets()?) } else { None };
        // QEMU gets the `tpm` end of the socket pair, and the emulator gets the other.
        let (tpm, swtpm) = tpm_sockets.unzip();

        let key_pipes = key_pipes(machine)?;
        let context = command::LaunchContext {
            accelerator: self.accelerator,
            user,
            firmware,
            tpm: tpm.as_ref().map(AsRawFd::as_raw_fd),
            taps: &taps,
            backends: self.backends(machine, workarounds, host_devices, &key_pipes),
            workarounds,
            pid_file: &run.pid_file(),
            serial_log: serial_log.live_path(),
            qmp,
            serial,
            agent,
        };
        let arguments = command::arguments(machine, &context)?;

        let mut log = qemu_log(run, self.largest_file).prepare().map_err(log_failed)?;
        log_arguments(&mut log, machine.epoch, &arguments);
        if let Some(socket) = swtpm {
            tpm::start(&state_dir.tpm()?, &socket, log.try_clone().map_err(log_failed)?)?;
        }

        // A restarted daemon needs the UUID and the epoch (the counter of the VM's node changes) to
        // adopt the process, so they are written before it exists.
        run.write_epoch(machine.epoch)?;
        run.write_uuid(machine.smbios_uuid.unwrap_or(machine.uid))?;

        // The arguments name these descriptors by number, so QEMU must inherit them.
        let mut descriptors: Vec<_> = sockets.into_iter().map(OwnedFd::from).collect();
        descriptors.extend(tpm);
        descriptors.extend(key_pipes.into_values());
        descriptors.extend(taps.into_values().flat_map(Tap::into_descriptors));

        let launch = Launch {
            binary: &self.config.binary,
            arguments: &arguments,
            dir: &work_dir,
            group: user::initial_group(machine.uid),
            private_userfaultfd,
            // All but USB devices use VFIO, which pins the guest's memory.
            locks_memory: machine.devices.iter().any(|device| device.bus != DeviceBus::Usb),
            cpus: machine.affinity.as_ref().map(affinity::union_mask),
            log,
            descriptors,
        };
        launch.start().map_err(|error| no_qemu(&self.config.binary, &error))
    }

    fn backends(
        &self,
        machine: &Machine,
        workarounds: Workarounds,
        host_devices: Vec<ClaimedDevice>,
        key_pipes: &BTreeMap<String, OwnedFd>,
    ) -> command::Backends {
        let key_pipes =
            key_pipes.iter().map(|(source, pipe)| (source.clone(), pipe.as_raw_fd())).collect();
        let disks = machine.drives.iter().map(|drive| {
            DiskIo::for_drive(drive, machine.tuning.as_ref()).with_workarounds(drive, workarounds)
        });
        let no_json_netdev = self.features.no_json_netdev;
        let udp_offloads = self.features.udp_offloads.clone();
        command::Backends {
            no_json_netdev,
            udp_offloads,
            host_devices,
            disks: disks.collect(),
            key_pipes,
        }
    }

    /// Cleans up after a QEMU that exited during its start, and explains the exit.
    fn start_failed(&self, machine: &Machine, run: &RunDir) -> Error {
        let output = qemu_output(run, self.largest_file, 16 << 10);
        let ended = self.exit_reasons.lock().remove(&machine.uid);

        // The failed attempt's files no longer describe a live guest.
        if let Err(error) = run.clear() {
            return error;
        }

        tpm::start_error(&output, &self.config.data_dir)
            .unwrap_or_else(|| failure::start_error(&machine.name, ended.as_deref(), &output))
    }
}

/// Waits for a new process to respond, and then pins its threads and limits its disks' I/O.
async fn configure_guest(guest: &Guest, machine: &Machine) -> Result<()> {
    // QEMU responds only once it has allocated the guest's memory.
    let span = novacron_trace::Span::child("qmp: connect");
    let dimms = machine.slots.iter().flat_map(|slots| slots.layout.dimms.iter().copied());
    let allocation: Duration = dimms.chain([machine.memory]).map(allocation_time).sum();
    span.finish(guest.qmp_within(CONNECT_TIMEOUT + allocation).await)?;

    if let Some(affinity) = &machine.affinity {
        guest.set_affinity(affinity).await?;
    }
    guest.limit_all(&machine.drives).await
}

/// Writes the line that separates a new process's output from the previous one's.
fn log_arguments(log: &mut File, epoch: u64, arguments: &[OsString]) {
    let args: Vec<_> = arguments.iter().map(|arg| arg.to_string_lossy()).collect();
    let now = jiff::Timestamp::now();
    // A full log must not prevent the start.
    let _ = writeln!(log, "{LOG_MARK}{now:.0} epoch {epoch}: {}", args.join(" "));
}

/// The pipes with the keys of the encrypted drives, by their source.
fn key_pipes(machine: &Machine) -> Result<BTreeMap<String, OwnedFd>> {
    let mut pipes = BTreeMap::new();
    for drive in &machine.drives {
        if let Some(key) = &drive.key {
            pipes.insert(drive.source.to_string(), keys::pipe(key)?);
        }
    }
    Ok(pipes)
}

/// Checks the disks and resets the markers of the run directory.
fn prepare_run(machine: &Machine, run: &RunDir) -> Result<()> {
    for drive in &machine.drives {
        // QEMU ignores the header's backing file: it is given the image explicitly, or none.
        if let Some(path) = drive.source.path() {
            let may_name_image = true;
            qcow2::check_external_files((path, drive.format), may_name_image)?;
        }
    }

    // Remove the markers of the previous process.
    run.unmark()?;
    if needs_extra_ports(&machine.devices) {
        run.mark(Marker::DisksChanged)?;
    }
    Ok(())
}

/// The version from `--version`, such as `10.0.2`.
pub(super) async fn version(binary: &Path) -> Result<String> {
    let mut command = tokio::process::Command::new(binary);
    command.arg("--version");
    let output = tool::run(command, Kill::OnDrop, Limit::After(tool::QUICK)).await;
    let output = output.map_err(|error| match error {
        tool::Error::Io(error) => no_qemu(binary, &error),
        timeout @ tool::Error::Timeout(_) => no_qemu(binary, &std::io::Error::other(timeout)),
    })?;

    let version = version_in(&output.stdout_text()).map(str::to_owned);
    version.ok_or_else(|| {
        let cause = output.stderr.lines().last().map_or_default(|line| format!(": {line}"));
        Error::unsupported(format!("{} did not report a version{cause}", binary.display()))
            .hint("check that it is a QEMU binary")
    })
}

/// Finds the version in `QEMU emulator version 10.0.2 (…)`.
pub(super) fn version_in(output: &str) -> Option<&str> {
    output.split_whitespace().skip_while(|word| *word != "version").nth(1)
}

fn no_qemu(binary: &Path, error: &std::io::Error) -> Error {
    Error::unsupported(format!("{} cannot be run: {error}", binary.display()))
        .hint("install QEMU (sudo apt install qemu-system-x86 qemu-utils)")
        .with_io_source(error)
}
