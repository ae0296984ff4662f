//! The nested test host: an emulated machine that runs Debian's generic kernel. It provides KVM
//! and the kernel features that the machine running the tests may lack.
//!
//! The host has no network. Tests exchange files with it through a shared folder and run commands
//! through a virtio serial port, which is connected to QEMU's standard input and output.

mod qemu;

use std::fs;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::Duration;

use tempfile::TempDir;

use crate::Netns;
use crate::process::run_checked;
use qemu::Qemu;

/// The root file system of a test host.
#[derive(Debug, Clone)]
pub enum RootFs {
    /// The outer machine's root file system, with all its programs. Writes go to an overlay in
    /// the host's memory. No service manager runs.
    Outer,
    /// A private, writable copy of a qcow2 image from `cargo xtask guest hostdisk`, booted with
    /// systemd. Its content survives a power cycle.
    Disk(PathBuf),
}

/// The hardware and software of a test host.
#[derive(Debug, Clone)]
pub struct TestHostConfig {
    /// The directory from `cargo xtask guest hostkernel`.
    pub kernel: PathBuf,
    pub root: RootFs,
    /// The directory from `cargo xtask guest xen`. With it, the kernel runs as the dom0 of Xen and
    /// gets half of the memory. It needs [`RootFs::Outer`].
    pub xen: Option<PathBuf>,
    pub cpus: u32,
    pub memory_mib: u32,
    /// Kernel modules to load at boot. Commands can load others with `modprobe`.
    pub modules: Vec<String>,
    /// Additional kernel parameters, such as `intel_iommu=on`.
    pub kernel_args: Vec<String>,
    /// The emulator. One that runs many nested guests needs the fix in `setup/test-host-qemu`.
    pub qemu_program: PathBuf,
    /// Additional QEMU arguments, such as disks and devices.
    pub qemu_args: Vec<String>,
    /// Additional environment variables of QEMU.
    pub qemu_env: Vec<(String, String)>,
    /// The time limit for the boot, for each command and for the shutdown.
    pub timeout: Duration,
}

impl TestHostConfig {
    /// A host with one CPU, 3 GiB of memory, KVM, tap devices and bridges.
    pub fn new(kernel: PathBuf, root: RootFs) -> Self {
        Self {
            kernel,
            root,
            xen: None,
            cpus: 1,
            memory_mib: 3072,
            modules: ["kvm_amd", "tun", "bridge"].map(String::from).into(),
            kernel_args: Vec::new(),
            qemu_program: "qemu-system-x86_64".into(),
            qemu_args: Vec::new(),
            qemu_env: Vec::new(),
            timeout: Duration::from_mins(10),
        }
    }

    /// Turns off the features that QEMU emulates more slowly than the code that they replace, and
    /// slow checks of the kernel.
    pub fn tune_for_speed(&mut self) {
        let cpu = "max,-erms,-fsrm,-la57,-smap,-pku,-avx,-avx2,-vaes,-fma,-f16c,-xsave";
        self.qemu_args.extend(["-cpu", cpu].map(String::from));
        self.kernel_args.extend(["init_on_alloc=0", "cryptomgr.notests"].map(String::from));
    }

    /// Adds the next of the NICs `eth0`, `eth1` and so on, on a new port of a bridge. The host must
    /// be started in that namespace.
    pub fn add_nic(&mut self, lan: &Netns, bridge: &str, port: &str, mac: &str) -> Result<()> {
        lan.run(&format!("ip tuntap add {port} mode tap; ip link set {port} master {bridge} up"))?;

        let tap = format!("tap,id={port},ifname={port},script=no,downscript=no");
        let nic = format!("virtio-net-pci,netdev={port},romfile=,mac={mac}");
        self.qemu_args.extend(["-netdev".to_owned(), tap, "-device".to_owned(), nic]);
        self.kernel_args.push("net.ifnames=0".to_owned());
        Ok(())
    }
}

/// A test host. Dropping it cuts its power and deletes its disk and its shared folder.
#[derive(Debug)]
pub struct TestHost {
    /// `None` while the host is off. Declared first, so that QEMU exits before `dir` is deleted.
    qemu: Option<Qemu>,
    config: TestHostConfig,
    dir: TempDir,
    commands_sent: u32,
}

impl TestHost {
    /// Boots a host and waits until it accepts commands.
    pub fn start(config: TestHostConfig) -> Result<Self> {
        let mut host = Self { qemu: None, config, dir: tempfile::tempdir()?, commands_sent: 0 };
        fs::create_dir_all(host.control_dir())?;
        fs::write(host.control_dir().join("init"), include_str!("test_host/init"))?;
        fs::write(host.control_dir().join("agent"), include_str!("test_host/agent"))?;
        if let RootFs::Disk(image) = &host.config.root {
            let mut create = Command::new("qemu-img");
            create.args(["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"]);
            run_checked(create.arg(image.canonicalize()?).arg(host.dir.path().join(qemu::DISK)))?;
        }
        host.power_on()?;
        Ok(host)
    }

    /// The folder that the host mounts, writable, at `/shared`. Commands start in it.
    pub fn shared_dir(&self) -> PathBuf {
        self.dir.path().join(qemu::SHARED)
    }

    /// Runs a script as root with `bash -euo pipefail` and returns its standard output. If the
    /// script fails, the error contains everything that it printed.
    pub fn run(&mut self, script: &str) -> Result<String> {
        let output = self.output(script)?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(stdout);
        }
        let (status, stderr) = (output.status, String::from_utf8_lossy(&output.stderr));
        Err(Error::other(format!("`{script}` failed on the test host, {status}\n{stdout}{stderr}")))
    }

    /// Like [`run`](Self::run), but a failing script is not an error. Processes that the script
    /// starts in the background keep running.
    pub fn output(&mut self, script: &str) -> Result<Output> {
        let name = self.send(script)?;
        let file = self.control_dir().join(&name);
        let timeout = self.config.timeout;
        let code = self.qemu()?.wait_for_reply(&name, timeout).map_err(|error| {
            let stderr = read_lossy(&file.with_extension("err"));
            self.explain(&format!("`{script}` did not finish"), &error, &stderr)
        })?;
        Ok(Output {
            status: ExitStatus::from_raw(code << 8),
            stdout: fs::read(file.with_extension("out"))?,
            stderr: fs::read(file.with_extension("err"))?,
        })
    }

    /// Boots the host again after [`power_off`](Self::power_off) or [`cut_power`](Self::cut_power).
    pub fn power_on(&mut self) -> Result<()> {
        if self.qemu.is_some() {
            return Err(Error::other("the test host is already on"));
        }
        let mut qemu = Qemu::spawn(&self.config, self.dir.path())?;
        let booted = qemu.wait_for_reply("boot", self.config.timeout);
        booted.map_err(|error| self.explain("the test host did not boot", &error, ""))?;
        self.qemu = Some(qemu);
        if let Some(xen) = &self.config.xen {
            let xen = xen.canonicalize()?;
            self.run(&format!("xen='{}'\n{}", xen.display(), include_str!("test_host/xen")))?;
        }
        Ok(())
    }

    /// Shuts the host down cleanly and waits until it is off.
    pub fn power_off(&mut self) -> Result<()> {
        self.send(match self.config.root {
            RootFs::Outer => "/run/test-host/busybox poweroff -f",
            RootFs::Disk(_) => "systemctl poweroff",
        })?;
        self.wait_until_off()
    }

    /// Waits until the host has powered itself off. A reboot also leaves it off.
    pub fn wait_until_off(&mut self) -> Result<()> {
        let timeout = self.config.timeout;
        let exited = self.qemu()?.wait_for_exit(timeout);
        self.qemu = None;
        exited.map_err(|error| self.explain("the test host did not shut down", &error, ""))
    }

    /// Stops the host at once. Data in its page cache is lost.
    pub fn cut_power(&mut self) {
        self.qemu = None;
    }

    /// Stops the host's CPUs for good, and returns the ID of the process that emulates it.
    pub fn hang(&mut self) -> Result<u32> {
        let pid = self.qemu()?.pid();
        crate::process::signal(pid, rustix::process::Signal::STOP).map(|()| pid)
    }

    /// The output of the serial console since the last boot.
    pub fn console(&self) -> String {
        read_lossy(&self.dir.path().join(qemu::CONSOLE_LOG))
    }

    /// Starts a script without waiting for it, and returns the name of its files.
    fn send(&mut self, script: &str) -> Result<String> {
        self.commands_sent += 1;
        let name = self.commands_sent.to_string();
        fs::write(self.control_dir().join(format!("{name}.sh")), script)?;
        self.qemu()?.send(&name)?;
        Ok(name)
    }

    fn qemu(&mut self) -> Result<&mut Qemu> {
        let off = || Error::new(ErrorKind::NotConnected, "the test host is off");
        self.qemu.as_mut().ok_or_else(off)
    }

    fn control_dir(&self) -> PathBuf {
        self.shared_dir().join(".test-host")
    }

    /// Adds QEMU's messages and the console output to an error.
    fn explain(&self, problem: &str, error: &Error, stderr: &str) -> Error {
        let (qemu, console) = (read_lossy(&self.dir.path().join(qemu::QEMU_LOG)), self.console());
        Error::new(error.kind(), format!("{problem}: {error}\n{stderr}{qemu}console:\n{console}"))
    }
}

fn read_lossy(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
