//! Real guests under QEMU: a kernel booted directly, its agent, its port forwards, and a Debian
//! disk booted by the firmware. They are built by `cargo xtask guest`; a test whose guest is not
//! in the cache fails.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use novacron_driver::contract::{self, Fixture};
use novacron_driver::{
    Agent, Boot, Drive, Exec, ExecOutput, Forward, Handle, Hypervisor, Machine, NicPort, Phase,
    Stop,
};
use novacron_model::Code;
use novacron_model::compute::vm::{DiskBus, GuestAgent, NicModel, Protocol};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::{DiskFormat, IoLimits};
use novacron_model::units::Bytes;
use tokio::io::AsyncReadExt;
use uuid::Uuid;

use super::qemu::{Qemu, run};

const FREEZE_TIMEOUT: Duration = Duration::from_secs(8);

#[tokio::test]
async fn guest_agent_works_in_real_guest() {
    let (qemu, machine) = micro();
    let driver = qemu.driver().await;
    let mut events = driver.events();
    let handle = contract::start(&*driver, &machine).await;
    wait_for_boot(&*driver, &handle, machine.uid, "micro guest is up", 1).await;
    contract::wait_for_event(&mut events, machine.uid, "AGENT").await;
    let info = wait_for_agent(&*driver, &handle).await;
    assert!(!info.version.is_empty() && !info.hostname.is_empty(), "{info:?}");
    let agent = driver.guest_agent().unwrap();
    contract::eventually("address", async || {
        let addresses = agent.info(&handle).await.unwrap().addresses;
        Some(()).filter(|()| addresses.contains(&"10.0.2.15".to_owned()))
    })
    .await;
    check_exec(agent, &handle).await;
    check_file_transfer(agent, &handle).await;
    // The micro guest runs entirely from memory.
    let refused = driver.freeze().unwrap().freeze(&handle, FREEZE_TIMEOUT).await.err().unwrap();
    assert!(refused.message.contains("no file systems"), "{refused}");
    assert_eq!(run_in(agent, &handle, &["/bin/true"]).await.exit_code, 0, "it is thawed");
    // A new daemon reconnects to the agent, despite unread responses from the old session.
    drop(driver);
    let driver = qemu.driver().await;
    assert_eq!(contract::observe(&*driver, &handle).await.phase, Phase::Running);
    assert_eq!(wait_for_agent(&*driver, &handle).await.version, info.version);
    // The agent reconnects after a reset.
    driver.control().unwrap().reset(&handle).await.unwrap();
    wait_for_boot(&*driver, &handle, machine.uid, "micro guest is up", 2).await;
    wait_for_agent(&*driver, &handle).await;
    driver.stop(&handle, Stop::Agent).await.unwrap();
    contract::wait_for_phase(&*driver, &handle, Phase::ShutDown).await;
    contract::cleanup(&*driver, &handle).await;
}

async fn check_exec(agent: &dyn Agent, handle: &Handle) {
    let shell = async |script: &str| run_in(agent, handle, &["/bin/sh", "-c", script]).await;
    let output = shell("echo out; echo err >&2; exit 3").await;
    assert_eq!(
        (output.exit_code, &*output.stdout, &*output.stderr),
        (3, &b"out\n"[..], &b"err\n"[..])
    );
    assert_eq!(shell("kill -9 $$").await.exit_code, 137);
    let many = shell("head -c 3000000 /dev/zero").await;
    assert_eq!((many.stdout.len(), many.truncated), (3_000_000, false));
    let with = Exec {
        env: vec!["GREETING=hello".to_owned()],
        stdin: b" you".to_vec(),
        ..program(&["/bin/sh", "-c", "printf %s \"$GREETING\"; cat"])
    };
    assert_eq!(agent.exec(handle, &with).await.unwrap().stdout, b"hello you");
    let unknown = agent.exec(handle, &program(&["/no/such"])).await.unwrap_err();
    assert_eq!((unknown.code, unknown.field.as_deref()), (Code::Invalid, Some("argv")));
    let endless =
        Exec { timeout: Duration::from_millis(300), ..program(&["/bin/sleep", "1000000"]) };
    assert_eq!(agent.exec(handle, &endless).await.unwrap_err().code, Code::Timeout);
    // Commands run concurrently: the second one unblocks the first.
    let wait = ["/bin/sh", "-c", "while ! test -e /tmp/go; do sleep 0.1; done; echo went"];
    let (first, second) = tokio::join!(
        run_in(agent, handle, &wait),
        run_in(agent, handle, &["/bin/sh", "-c", "echo > /tmp/go"])
    );
    assert_eq!((&*first.stdout, second.exit_code), (&b"went\n"[..], 0));
}

async fn check_file_transfer(agent: &dyn Agent, handle: &Handle) {
    let content: Vec<u8> = (0..600_000_u32).map(|n| n.to_le_bytes()[(n % 3) as usize]).collect();
    let path = Path::new("/tmp/a file");
    assert_eq!(agent.push(handle, path, &mut &content[..]).await, Ok(600_000));
    let mut back = Vec::new();
    assert_eq!(agent.pull(handle, path, &mut back).await, Ok(600_000));
    assert!(back == content, "the file came back changed");
    assert_eq!(agent.push(handle, path, &mut &b""[..]).await, Ok(0));
    back.clear();
    assert_eq!(agent.pull(handle, path, &mut back).await, Ok(0));
    let none = agent.pull(handle, Path::new("/no/such"), &mut back).await.unwrap_err();
    assert_eq!(none.code, Code::NotFound, "{none}");
    // The guest interprets drive letters; Linux treats this path as an ordinary file name.
    let lettered = Path::new(r"C:\a file");
    assert_eq!(agent.push(handle, lettered, &mut &b"x"[..]).await, Ok(1));
    back.clear();
    assert_eq!(agent.pull(handle, lettered, &mut back).await, Ok(1));
    for bad in ["relative", r"C:relative", "/no/such/dir/file"] {
        let refused = agent.push(handle, Path::new(bad), &mut &b"x"[..]).await.unwrap_err();
        assert_eq!(refused.field.as_deref(), Some("path"), "{refused}");
    }
}

#[tokio::test]
async fn forwarded_port_reaches_guest() {
    let (qemu, mut machine) = micro();
    let port = free_port();
    machine.nics[0].forwards = vec![Forward {
        address: "127.0.0.1".parse().unwrap(),
        host: port,
        guest: 22,
        protocol: Protocol::Tcp,
    }];
    let driver = qemu.driver().await;
    let handle = contract::start(&*driver, &machine).await;
    wait_for_boot(&*driver, &handle, machine.uid, "micro guest is up", 1).await;
    let banner = contract::eventually("SSH banner", async || read_banner(port).await).await;
    assert!(banner.starts_with(b"SSH-2.0"), "{banner:?}");
    driver.stop(&handle, Stop::PowerButton).await.unwrap();
    contract::wait_for_phase(&*driver, &handle, Phase::ShutDown).await;
    contract::cleanup(&*driver, &handle).await;
}

#[tokio::test]
async fn a_debian_disk_boots_by_the_firmware() {
    let image = cached("debian-", ".qcow2");
    let qemu = Qemu::new();
    let overlay = qemu.data.join("overlay.qcow2");
    let mut create = Command::new("qemu-img");
    create.args(["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"]).arg(&image);
    run(create.arg(&overlay).arg("10G"));
    let machine = Machine {
        cpus: 2,
        memory: Bytes::mib(1024),
        drives: vec![Drive {
            serial: "root".to_owned(),
            bus: DiskBus::Virtio,
            boot_index: 1,
            source: DiskSource::File(overlay),
            format: DiskFormat::Qcow2,
            backing: Some((DiskSource::File(image), DiskFormat::Qcow2)),
            read_only: false,
            limits: IoLimits::default(),
            shared: false,
            key: None,
        }],
        nics: vec![NicPort {
            mac: [2, 0, 0, 0, 0, 1],
            model: NicModel::Virtio,
            bridge: None,
            namespace: None,
            forwards: Vec::new(),
            pci_slot: None,
            device_index: None,
        }],
        ..qemu.machine()
    };
    let driver = qemu.driver().await;
    let handle = contract::start(&*driver, &machine).await;
    // It takes minutes on a machine without KVM that is busy.
    wait_for_boot(&*driver, &handle, machine.uid, "login:", 1).await;
    let info = wait_for_agent(&*driver, &handle).await;
    assert!(info.os.contains("Debian"), "{info:?}");
    let agent = driver.guest_agent().unwrap();
    // The disk can be found by its serial number.
    let found = run_in(agent, &handle, &["/bin/ls", "/dev/disk/by-id/virtio-root"]).await;
    assert_eq!(found.exit_code, 0, "{found:?}");
    let driver = check_freeze(&qemu, driver, &handle).await;
    // The agent responds before systemd handles the power button, so press it repeatedly.
    contract::eventually("shutdown", async || {
        driver.stop(&handle, Stop::PowerButton).await.unwrap();
        let shut_down = contract::wait_for_phase(&*driver, &handle, Phase::ShutDown);
        tokio::time::timeout(Duration::from_secs(10), shut_down).await.ok()
    })
    .await;
    contract::cleanup(&*driver, &handle).await;
}

/// Exercises every way in which a freeze can end. Returns the restarted driver.
async fn check_freeze(
    qemu: &Qemu,
    driver: Box<dyn Hypervisor>,
    handle: &Handle,
) -> Box<dyn Hypervisor> {
    let writes = async |driver: &dyn Hypervisor| {
        let write = program(&["/bin/sh", "-c", "date > /root/now && sync /root/now"]);
        driver.guest_agent().unwrap().exec(handle, &write).await.unwrap().exit_code == 0
    };
    let freeze = driver.freeze().unwrap();
    let frozen = freeze.freeze(handle, FREEZE_TIMEOUT).await.unwrap();
    // Other agent commands wait until the guest is thawed.
    let (wrote, thawed) = tokio::join!(writes(&*driver), frozen.thaw());
    assert_eq!((wrote, thawed), (true, Ok(())));
    drop(freeze.freeze(handle, FREEZE_TIMEOUT).await.unwrap());
    assert!(writes(&*driver).await, "dropped means thawed");

    let held = freeze.freeze(handle, FREEZE_TIMEOUT).await.unwrap();
    assert!(writes(&*driver).await, "the guest thaws after the time limit");
    let late = held.thaw().await.unwrap_err();
    assert!(late.message.contains("limit for keeping"), "{late}");

    let mark = qemu.data.join("run").join(handle.uid.to_string()).join("frozen");
    assert!(!mark.exists(), "the marker file remains");
    // The daemon dies.
    std::mem::forget(freeze.freeze(handle, FREEZE_TIMEOUT).await.unwrap());
    assert!(mark.exists());
    drop(driver);
    let driver = qemu.driver().await;
    assert_eq!(contract::observe(&*driver, handle).await.phase, Phase::Running);
    contract::eventually("thaw", async || Some(()).filter(|()| !mark.exists())).await;
    assert!(writes(&*driver).await, "the next daemon thaws it");

    // With a hung agent, the freeze times out and the guest does not stay frozen.
    let agent = driver.guest_agent().unwrap();
    let stop = "(sleep 1; kill -STOP $(pidof qemu-ga); sleep 20; kill -CONT $(pidof qemu-ga)) \
                >/dev/null 2>&1 &";
    run_in(agent, handle, &["/bin/sh", "-c", stop]).await;
    contract::eventually("an agent that hangs", async || {
        driver.freeze().unwrap().freeze(handle, FREEZE_TIMEOUT).await.err()
    })
    .await;
    contract::eventually("thaw", async || Some(()).filter(|()| !mark.exists())).await;
    contract::eventually("an agent", async || agent.info(handle).await.ok()).await;
    assert!(writes(&*driver).await, "the guest is writable again");
    driver
}

/// A machine with the micro guest's kernel.
pub fn micro() -> (Qemu, Machine) {
    let bundle = cached("micro-", ".tar");
    let qemu = Qemu::new();
    run(Command::new("tar").arg("-xf").arg(bundle).arg("-C").arg(&qemu.data));
    let machine = Machine {
        memory: Bytes::mib(256),
        boot: Boot::Kernel {
            kernel: qemu.data.join("vmlinuz"),
            initrd: Some(qemu.data.join("initrd")),
            cmdline: "console=ttyS0 quiet".to_owned(),
        },
        drives: Vec::new(),
        nics: vec![NicPort {
            mac: [2, 0, 0, 0, 0, 1],
            model: NicModel::Virtio,
            bridge: None,
            namespace: None,
            forwards: Vec::new(),
            pci_slot: None,
            device_index: None,
        }],
        ..qemu.machine()
    };
    (qemu, machine)
}

/// Finds a guest in the cache of `cargo xtask guest` by file name prefix and suffix.
fn cached(start: &str, end: &str) -> PathBuf {
    let set = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let cache = set("NOVACRON_CACHE")
        .or_else(|| set("XDG_CACHE_HOME").map(|dir| dir.join("novacron")))
        .or_else(|| set("HOME").map(|dir| dir.join(".cache/novacron")));
    let entries = cache.and_then(|dir| fs::read_dir(dir.join("guests")).ok());
    let guest = entries.into_iter().flatten().flatten().map(|entry| entry.path()).find(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with(start) && name.ends_with(end)
    });
    let name = start.trim_end_matches('-');
    guest.unwrap_or_else(|| panic!("this test needs a guest: run `cargo xtask guest {name}`"))
}

/// Waits until the driver reports guest agent information.
pub async fn wait_for_agent(driver: &dyn Hypervisor, handle: &Handle) -> GuestAgent {
    contract::eventually("agent", async || contract::observe(driver, handle).await.agent).await
}

fn program(args: &[&str]) -> Exec {
    Exec {
        user: None,
        argv: args.iter().map(|arg| (*arg).to_owned()).collect(),
        env: Vec::new(),
        stdin: Vec::new(),
        timeout: Duration::from_mins(2),
    }
}

pub async fn run_in(agent: &dyn Agent, handle: &Handle, args: &[&str]) -> ExecOutput {
    agent.exec(handle, &program(args)).await.unwrap()
}

pub fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

pub async fn read_banner(port: u16) -> Option<Vec<u8>> {
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_nonblocking(true).ok()?;
    let mut stream = tokio::net::TcpStream::from_std(stream).ok()?;
    let mut line = vec![0; 64];
    let read = tokio::time::timeout(Duration::from_secs(5), stream.read(&mut line)).await;
    let read = read.ok()?.ok().filter(|read| *read > 0)?;
    line.truncate(read);
    Some(line)
}

/// Just below the limit of [`contract::eventually`], whose failure shows nothing of the guest.
const BOOT_TIMEOUT: Duration = Duration::from_secs(290);

/// Waits until `banner` has appeared `times` times. Under emulation on a busy machine, about one
/// boot in 200 hangs because a CPU stops receiving timer interrupts; that boot is repeated once.
pub async fn wait_for_boot(
    driver: &dyn Hypervisor,
    handle: &Handle,
    uid: Uuid,
    banner: &str,
    times: usize,
) {
    let started = Instant::now();
    let has_booted = contract::eventually("the end of the boot", async || {
        let log = driver.serial().unwrap().tail(uid, u64::MAX).await.unwrap();
        let log = String::from_utf8_lossy(&log);
        if started.elapsed() > BOOT_TIMEOUT {
            let phase = contract::observe(driver, handle).await.phase;
            panic!("the guest has not booted, and is {phase:?}; its serial log:\n{log}");
        }

        let has_booted = log.matches(banner).count() >= times;
        let has_stalled = log.rsplit(banner).next()?.contains("detected stall");
        (has_booted || has_stalled).then_some(has_booted)
    });
    if !has_booted.await {
        driver.control().unwrap().reset(handle).await.unwrap();
        contract::wait_for_serial(driver, uid, banner, times).await;
    }
}
