//! The daemon is killed while `qemu-img` is halted at a known step. Nothing is left behind or
//! corrupted, and the operation completes or can be repeated.

use std::cell::RefCell;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::daemon::{Daemon, eventually, list_dir, run_on_host, state_of};
use crate::support::halting_tool::{HaltingTool, Moment};

/// Incompressible bytes that differ for each `number`.
pub fn incompressible_bytes(number: u32, mib: u32) -> Vec<u8> {
    let values = (0..mib << 18).map(|n| (n ^ 0x9e37).wrapping_mul(0x9e37_79b1 ^ (number << 8)));
    values.flat_map(u32::to_le_bytes).collect()
}

/// A daemon whose `qemu-img` can be halted at a chosen call.
struct Fixture {
    dir: TempDir,
    tool: HaltingTool,
    daemon: Daemon,
}

impl Fixture {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let tool = HaltingTool::new(dir.path());
        let daemon = Daemon::stopped(&dir.path().join("data"), &[]);
        let mut daemon = daemon.env("PATH", &tool.search_path());
        daemon.up();
        Self { dir, tool, daemon }
    }

    /// Adds the never-started VM `web`, whose two disks have the content of the files `one` and
    /// `two`.
    fn with_vm() -> Self {
        let fixture = Self::start();
        for (number, name) in [(1, "one"), (2, "two")] {
            fs::write(fixture.file(name), incompressible_bytes(number, 12)).unwrap();
            let file = fixture.file(name);
            fixture.daemon.run(&["image", "import", file.to_str().unwrap(), "--name", name]);
        }
        fixture.daemon.run(&["vm", "create", "web", "--image", "one", "--disk", "32MiB"]);
        fixture.daemon.run(&["volume", "create", "data", "--image", "two", "--size", "32MiB"]);
        fixture.daemon.run(&["volume", "attach", "data", "web"]);
        fixture
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn incoming(&self) -> Vec<String> {
        list_dir(&self.daemon.data().join("pools/default/incoming"))
    }

    fn spawn_cli(&self, args: &[&str]) -> Child {
        let mut command = self.daemon.command();
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().unwrap()
    }

    /// Runs the command, kills the daemon while `qemu-img` is halted at this step, and restarts it.
    fn crash_at(&mut self, moment: Moment, pattern: &str, nth: u32, args: &[&str]) -> Child {
        self.tool.halt(moment, pattern, nth);
        let client = self.spawn_cli(args);
        self.tool.wait_until_halted();
        self.daemon.kill();
        self.tool.disarm();
        self.daemon.up();
        client
    }

    /// The path of the volume's file.
    fn volume(&self, name: &str) -> String {
        let volume = self.daemon.json(&["volume", "show", name]);
        let file = format!("{}.qcow2", volume["meta"]["uid"].as_str().unwrap());
        let path = self.daemon.data().join("pools/default/volumes").join(file);
        path.to_str().unwrap().to_owned()
    }

    /// Asserts that the disk starts with the file's content. Trailing zeros are ignored.
    fn assert_same(&self, disk: &str, file: &str) {
        run_on_host("qemu-img", &["check", "-q", "-f", "qcow2", disk]);
        let file = self.file(file);
        run_on_host(
            "qemu-img",
            &["compare", "-q", "-f", "qcow2", "-F", "raw", disk, file.to_str().unwrap()],
        );
    }

    fn wait_for_tasks(&self) {
        self.daemon.until(&["task", "list"], "no running tasks", |tasks| {
            tasks.as_array().unwrap().iter().all(|task| task["status"]["state"] != "running")
        });
    }
}

const STEPS: [(Moment, u32); 4] =
    [(Moment::Before, 1), (Moment::After, 1), (Moment::Before, 2), (Moment::After, 2)];

#[test]
fn an_export_of_a_vm_whose_daemon_dies_leaves_nothing() {
    let mut fixture = Fixture::with_vm();
    let target = fixture.file("out");
    fs::create_dir(&target).unwrap();
    let tar = target.join("web.tar").to_str().unwrap().to_owned();
    let assert_unchanged = |fixture: &Fixture| {
        eventually("cleanup", || fixture.incoming().is_empty());
        assert_eq!(list_dir(&target), Vec::<String>::new());
        assert_eq!(state_of(&fixture.daemon.vm("web")), "stopped");
        fixture.assert_same(&fixture.volume("web-root"), "one");
        fixture.assert_same(&fixture.volume("data"), "two");
    };
    for (moment, nth) in STEPS {
        let mut client = fixture.crash_at(moment, "convert -U", nth, &["export", "web", &tar]);
        assert_eq!(client.wait().unwrap().code(), Some(6), "{moment:?} {nth}");
        assert_unchanged(&fixture);
    }

    // Crash during the download, with more data outstanding than the socket buffers hold.
    let socket = fixture.daemon.data().join("api.sock");
    let mut reader = UnixStream::connect(socket).unwrap();
    let head = "GET /v1/projects/default/vms/web/export HTTP/1.1\r\nHost: localhost\r\n\r\n";
    reader.write_all(head.as_bytes()).unwrap();
    let mut first_bytes = [0; 4096];
    reader.read_exact(&mut first_bytes).unwrap();
    assert!(first_bytes.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&first_bytes));
    fixture.daemon.kill();
    let mut rest = Vec::new();
    let _broken = reader.read_to_end(&mut rest);
    assert!(rest.len() < 20 << 20, "the response was complete: {}", rest.len());
    fixture.daemon.up();
    assert_unchanged(&fixture);

    fixture.daemon.run(&["export", "web", &tar]);
    run_on_host("tar", &["xf", &tar, "-C", target.to_str().unwrap()]);
    for (disk, file) in [("disk-root.qcow2", "one"), ("disk-data.qcow2", "two")] {
        fixture.assert_same(target.join(disk).to_str().unwrap(), file);
    }
}

#[test]
fn a_vm_import_survives_daemon_crashes() {
    let mut fixture = Fixture::with_vm();
    let tar = fixture.file("web.tar").to_str().unwrap().to_owned();
    fixture.daemon.run(&["export", "web", &tar]);
    let import = ["import", &tar, "again"];
    let verify_and_delete = |fixture: &Fixture, mut client: Child, when: &str| {
        assert!(client.wait().unwrap().success(), "{when}: {}", fixture.daemon.log());
        assert_eq!(state_of(&fixture.daemon.vm("again")), "stopped", "{when}");
        fixture.assert_same(&fixture.volume("again-root"), "one");
        fixture.assert_same(&fixture.volume("again-data"), "two");
        assert_eq!(fixture.incoming(), Vec::<String>::new(), "{when}");
        fixture.daemon.run(&["delete", "again", "--yes"]);
        fixture.daemon.run(&["image", "delete", "again", "--yes"]);
        let left = list_dir(&fixture.daemon.data().join("pools/default/images"));
        assert_eq!(left.len(), 2, "{when}: {left:?}");
    };
    for (moment, nth) in STEPS {
        let client = fixture.crash_at(moment, "check -q", nth, &import);
        verify_and_delete(&fixture, client, &format!("{moment:?} {nth}"));
    }

    // Crash during the upload.
    let client = RefCell::new(fixture.spawn_cli(&import));
    let incoming = fixture.daemon.data().join("pools/default/incoming");
    let ended = || client.borrow_mut().try_wait().unwrap().is_some();
    eventually("upload progress", || has_part(&incoming) || ended());
    fixture.daemon.kill();
    fixture.daemon.up();
    verify_and_delete(&fixture, client.into_inner(), "sending");
}

/// Whether any bytes of an upload have arrived.
fn has_part(incoming: &Path) -> bool {
    list_dir(incoming).iter().any(|folder| {
        let part = incoming.join(folder).join("source.part");
        fs::metadata(part).is_ok_and(|part| part.len() > 0)
    })
}

#[test]
fn a_resize_completes_and_keeps_the_data_after_a_daemon_crash() {
    let mut fixture = Fixture::with_vm();
    let has = |volume: &Value, size: u64| volume["status"]["data"]["size"] == size;
    for (moment, gib) in [(Moment::Before, 1), (Moment::After, 2)] {
        let resize = ["volume", "resize", "data", &format!("{gib}GiB")];
        let mut client = fixture.crash_at(moment, "resize -q", 1, &resize);
        fixture.daemon.until(&["volume", "show", "data"], "grown", |it| has(it, gib << 30));
        client.wait().unwrap();
        let disk = fixture.volume("data");
        fixture.assert_same(&disk, "two");
        let info = run_on_host("qemu-img", &["info", "--output=json", "-f", "qcow2", &disk]);
        let info: Value = serde_json::from_str(&info).unwrap();
        assert_eq!(info["virtual-size"], gib << 30, "{moment:?}");
    }
    assert_eq!(fixture.incoming(), Vec::<String>::new());
}

#[test]
fn a_restore_completes_after_a_daemon_crash() {
    let mut fixture = Fixture::start();
    fixture.daemon.import_micro();
    fixture.daemon.run(&["volume", "create", "data", "--size", "32MiB"]);
    let create = ["vm", "create", "web", "--image", "micro", "--memory", "256MiB"];
    fixture.daemon.run(&[&create[..], &["--disk", "32MiB", "--volume", "data"]].concat());
    let disks = [fixture.volume("web-root"), fixture.volume("data")];
    // Access the disks directly, which is safe because the VM is stopped.
    let on_disks = |verb: &str, byte: &str| {
        let command = format!("{verb} -P {byte} 0 64k");
        disks.each_ref().map(|disk| run_on_host("qemu-io", &["-f", "qcow2", "-c", &command, disk]))
    };
    on_disks("write", "0x31");
    fixture.daemon.run(&["snapshot", "create", "web", "before"]);
    fixture.daemon.run(&["volume", "resize", "data", "64MiB"]);
    let restore = ["snapshot", "restore", "web", "before", "--yes"];
    let applies = STEPS.map(|(moment, nth)| (moment, "--image-opts -a", nth));
    // A disk that was resized after the snapshot is resized again.
    let grows = [(Moment::Before, "resize -q", 1), (Moment::After, "resize -q", 1)];
    for (moment, pattern, nth) in applies.into_iter().chain(grows) {
        on_disks("write", "0x32");
        let mut client = fixture.crash_at(moment, pattern, nth, &restore);
        client.wait().unwrap();
        fixture.wait_for_tasks();
        for output in on_disks("read", "0x31") {
            assert!(!output.contains("failed"), "{moment:?} {pattern} {nth}: {output}");
        }
        for disk in &disks {
            run_on_host("qemu-img", &["check", "-q", "-f", "qcow2", disk]);
        }
    }
    fixture.daemon.run(&["start", "web"]);
    let seen =
        fixture.daemon.sh("web", "head -c 2 /dev/vda; head -c 2 /dev/vdb; cat /sys/block/vdb/size");
    assert_eq!(seen, "1111131072\n");
}
