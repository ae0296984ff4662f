//! The QEMU process of a test host: its command line and the channel to the agent inside.

use std::fs::File;
use std::io::{BufRead, BufReader, Error, ErrorKind, Result, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::{RootFs, TestHostConfig};

// Names in the host's directory, which is QEMU's working directory.
pub const SHARED: &str = "shared";
pub const DISK: &str = "root.qcow2";
pub const CONSOLE_LOG: &str = "console.log";
pub const QEMU_LOG: &str = "qemu.log";

/// `no_timer_check` prevents a kernel panic when emulation is slow. With `panic=-1` and QEMU's
/// `-no-reboot`, a failed boot is reported at once.
const KERNEL_ARGS: &str = "console=ttyS0 quiet no_timer_check panic=-1 mitigations=off";

/// Like [`KERNEL_ARGS`], for Xen.
const XEN_ARGS: &str = "console=com1 no_timer_check spec-ctrl=no xpti=no pv-l1tf=no";

/// Disables the services of the Debian guest that need a network or a cloud-init disk.
const SYSTEMD_ARGS: &str = "cloud-init=disabled systemd.hostname=test-host \
    systemd.mask=ssh.service systemd.mask=systemd-resolved.service \
    systemd.mask=systemd-networkd.service systemd.mask=systemd-networkd.socket";

/// A running QEMU, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Qemu {
    child: Child,
    requests: ChildStdin,
    replies: Receiver<String>,
}

impl Qemu {
    pub fn spawn(config: &TestHostConfig, dir: &Path) -> Result<Self> {
        let mut command = command(config)?;
        command.current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(File::create(dir.join(QEMU_LOG))?).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (requests, stdout) = pipes.ok_or_else(|| Error::other("QEMU has no pipes"))?;
        let (sender, replies) = mpsc::channel();
        std::thread::spawn(move || {
            let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, requests, replies })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Asks the agent to run the command with this name.
    pub fn send(&mut self, name: &str) -> Result<()> {
        self.requests.write_all(format!("{name}\n").as_bytes())
    }

    /// Returns the exit code of a command. Late replies to earlier commands are skipped.
    pub fn wait_for_reply(&mut self, name: &str, timeout: Duration) -> Result<i32> {
        let deadline = Instant::now() + timeout;
        while let Some(reply) = self.next_reply(deadline)? {
            if let Some(code) = reply.strip_prefix(&format!("{name} ")) {
                return code.parse().map_err(Error::other);
            }
        }
        Err(Error::new(ErrorKind::UnexpectedEof, "QEMU exited"))
    }

    pub fn wait_for_exit(&mut self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        while self.next_reply(deadline)?.is_some() {}
        self.child.wait().map(drop)
    }

    /// Returns `None` once QEMU has exited.
    fn next_reply(&self, deadline: Instant) -> Result<Option<String>> {
        match self.replies.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(reply) => Ok(Some(reply)),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
            Err(RecvTimeoutError::Timeout) => Err(ErrorKind::TimedOut.into()),
        }
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        // QEMU may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn command(config: &TestHostConfig) -> Result<Command> {
    let kernel = config.kernel.canonicalize()?;
    let mut qemu = Command::new(&config.qemu_program);
    qemu.envs(config.qemu_env.iter().cloned());
    qemu.args(["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none"]);
    // The `max` CPU emulates AMD-V, so `kvm_amd` works whatever the real CPU is.
    // On that CPU, programs in Xen's dom0 crash at random while a guest runs.
    let cpu = if config.xen.is_some() { "qemu64,-svm" } else { "max" };
    qemu.args(["-machine", "q35", "-accel", "tcg", "-cpu", cpu]);
    qemu.args(["-smp", &config.cpus.to_string(), "-m", &config.memory_mib.to_string()]);
    if let Some(xen) = &config.xen {
        let xen = xen.canonicalize()?;
        qemu.arg("-kernel").arg(xen.join("xen"));
        // The clock counts instructions, so the fixed timeouts of `xl` hold on a busy machine.
        qemu.args(["-icount", "shift=0"]);
        let memory = config.memory_mib / 2;
        qemu.args(["-append", &format!("{XEN_ARGS} dom0_mem={memory}M,max:{memory}M")]);
        qemu.args(["-initrd", &dom0_modules(config, &xen, &kernel)]);
    } else {
        qemu.arg("-kernel").arg(kernel.join("vmlinuz")).arg("-initrd").arg(kernel.join("initrd"));
        qemu.args(["-append", &kernel_args(config)]);
    }
    qemu.args(["-serial", &format!("file:{CONSOLE_LOG}")]);
    // These come before our own PCI devices, because an IOMMU must be created first.
    qemu.args(&config.qemu_args);
    qemu.args(["-chardev", "stdio,id=agent,signal=off", "-device", "virtio-serial-pci"]);
    qemu.args(["-device", "virtserialport,chardev=agent,name=test-host"]);
    qemu.args(["-virtfs", &share("shared", Path::new(SHARED), false)]);
    qemu.args(["-virtfs", &share("modules", &kernel.join("modules"), true)]);
    match config.root {
        RootFs::Outer => qemu.args(["-virtfs", &share("root", Path::new("/"), true)]),
        RootFs::Disk(_) => qemu
            .args(["-drive", &format!("if=none,id=root,format=qcow2,file={DISK}")])
            .args(["-device", "virtio-blk-pci,drive=root,serial=test-host-root"]),
    };
    Ok(qemu)
}

/// The multiboot modules that Xen starts dom0 from.
fn dom0_modules(config: &TestHostConfig, xen: &Path, kernel: &Path) -> String {
    // KVM does not work in dom0.
    let mut config = config.clone();
    config.modules.retain(|module| !module.starts_with("kvm"));
    let (xen, kernel, arguments) = (xen.display(), kernel.display(), kernel_args(&config));
    let modules =
        [format!("{xen}/guest/vmlinux {arguments} console=hvc0"), format!("{kernel}/initrd")];
    modules.map(|module| module.replace(',', ",,")).join(",")
}

fn kernel_args(config: &TestHostConfig) -> String {
    let (root, systemd) = match config.root {
        RootFs::Outer => ("outer", ""),
        RootFs::Disk(_) => ("disk", SYSTEMD_ARGS),
    };
    let (modules, extra) = (config.modules.join(","), config.kernel_args.join(" "));
    format!("{KERNEL_ARGS} {systemd} test_host_root={root} test_host_modules={modules} {extra}")
}

fn share(tag: &str, path: &Path, read_only: bool) -> String {
    let path = path.to_string_lossy().replace(',', ",,");
    let access = if read_only { ",readonly=on" } else { "" };
    format!("local,path={path},mount_tag={tag},security_model=none,multidevs=remap{access}")
}
