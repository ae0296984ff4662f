//! A guest with something in its memory goes from node to node, against the same pair of QEMU driven by hand.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::Lab;
use serde_json::{Value, json};

use super::create::text;
use super::daemon::binary;
use super::heartbeats::longest_gap;
use super::plain_qemu::{self, Own};
use super::qmp::Qmp;
use super::report::{Report, median};
use crate::guest::{self, Guest};

/// There and back again.
const ROUNDS: usize = 15;
const BOOT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const VM: &str = "web";
const FILL: &str = "dd if=/dev/urandom of=/dev/shm/fill bs=1M count=128";
const BEAT: &str = "(n=0; while :; do n=$((n+1)); echo \"beat $n;\" > /dev/ttyS0; usleep 1000; done) \
                    >/dev/null 2>&1 &";

/// Milliseconds of several migrations.
#[derive(Default)]
struct Times {
    total: Vec<f64>,
    stalls: Vec<f64>,
}

pub fn measure(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("migration: left out, for network namespaces need root");
        return Ok(());
    }
    let image = guest::path(Guest::Micro, false)?;
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-move", &binary(), false)?;
    let measured = rounds(&mut lab, &image);
    lab.down()?;
    let [ours, theirs, encrypted] =
        measured?.map(|mut times| (median(&mut times.total), median(&mut times.stalls)));
    for (theirs, how) in [(encrypted, "with TLS"), (theirs, "without TLS")] {
        let beside = format!("{:.0} ms against {:.0} ms", ours.0, theirs.0);
        let what = format!("migration, of the same by hand {how}");
        report.at_most(&what, ours.0 / theirs.0, 1.15, "×", &beside);
        let beside = format!("{:.0} ms against {:.0} ms", ours.1, theirs.1);
        let what = format!("guest pause of a migration, over the same by hand {how}");
        report.at_most(&what, ours.1 - theirs.1, 10.0, "ms", &beside);
    }
    report.calibrate()
}

fn rounds(lab: &mut Lab, image: &Path) -> Result<[Times; 3]> {
    lab.form(2)?;
    lab.run("a", &["image", "import", text(image)?, "--name", "micro"])?;
    lab.run("a", &["vm", "create", VM, "--image", "micro", "--memory", "512MiB", "--cpus", "1"])?;
    lab.run("a", &["start", VM])?;
    let began = Instant::now();
    while let Err(error) = lab.run("a", &["exec", VM, "--", "true"]) {
        if began.elapsed() > BOOT {
            return Err(error).context("the guest does not boot");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    for command in [FILL, BEAT] {
        lab.run("a", &["exec", VM, "--", "sh", "-c", command])?;
    }
    if show(lab)?["status"]["placement"]["node"] != "a" {
        lab.run("a", &["migrate", VM, "--to", "a"])?;
    }
    let [mut ours, mut theirs, mut encrypted] = <[Times; 3]>::default();
    for _ in 0..ROUNDS {
        for to in ["b", "a"] {
            ours.add(&logs(lab)?, || {
                lab.run("a", &["migrate", VM, "--to", to]).map(drop).map_err(Into::into)
            })?;
        }
        for _ in 0..2 {
            by_hand(lab, &mut theirs, false)?;
            by_hand(lab, &mut encrypted, true)?;
        }
    }
    Ok([ours, theirs, encrypted])
}

impl Times {
    fn add(&mut self, logs: &[PathBuf], work: impl FnOnce() -> Result<()>) -> Result<()> {
        let timed = || {
            let began = Instant::now();
            work().map(|()| began.elapsed().as_secs_f64() * 1e3)
        };
        let (stall, total) = longest_gap(logs, timed)?;
        self.total.push(total);
        self.stalls.push(stall);
        Ok(())
    }
}

fn show(lab: &Lab) -> Result<Value> {
    Ok(serde_json::from_str(&lab.run("a", &["vm", "show", VM, "-o", "json"])?)?)
}

/// What a node keeps of the running guest.
fn run_dir(lab: &Lab, node: &str) -> Result<PathBuf> {
    let vm = show(lab)?;
    let uid = vm["meta"]["uid"].as_str().context("no uid")?;
    Ok(lab.data(node).join("run").join(uid))
}

fn logs(lab: &Lab) -> Result<[PathBuf; 2]> {
    Ok([run_dir(lab, "a")?.join("serial.live"), run_dir(lab, "b")?.join("serial.live")])
}

/// The guest goes from its process to one that is started for it, while node `a` has no daemon. After that the
/// first one goes on, for nobody else has its disks.
fn by_hand(lab: &mut Lab, times: &mut Times, tls: bool) -> Result<()> {
    let (run, vm) = (run_dir(lab, "a")?, show(lab)?);
    let pid = vm["status"]["runtime"]["pid"].as_u64().context("no pid")?;
    let words = without_arrival(plain_qemu::words(pid)?);
    let dir = tempfile::tempdir()?;
    let own = Own { dir: dir.path(), disk: Path::new("") };
    lab.kill("a")?;
    let mut source = Qmp::connect(&run.join("qmp.sock"))?;
    let line = format!("unix:{}", dir.path().join("line").display());
    let logs = [run.join("serial.live"), dir.path().join("serial.live")];
    make_keys(dir.path())?;
    // Both processes run as the guest's own user.
    let user = std::fs::metadata(run.join("home"))?.uid();
    for name in [".", "keys.psk", "dh-params.pem"] {
        chown(dir.path().join(name), Some(user), None)?;
    }
    let keys = tls.then_some(dir.path());
    let mut guest = None;
    let moved = times.add(&logs, || {
        guest = Some(own.spawn(&words, &["-incoming", "defer"])?);
        let mut target = own.qmp()?;
        set_up(&mut target, "server", keys)?;
        set_up(&mut source, "client", keys)?;
        target.call("migrate-incoming", &json!({"uri": line}))?;
        source.call("migrate", &json!({"uri": line}))?;
        source.until("query-migrate", "completed")?;
        target.until_running()
    });
    if let Some(mut guest) = guest {
        guest.kill()?;
        guest.wait()?;
    }
    moved?;
    source.call("cont", &json!({}))?;
    if tls {
        source.call("migrate-set-parameters", &json!({"tls-creds": ""}))?;
        source.call("object-del", &json!({"id": "tls"}))?;
    }
    drop(source);
    lab.start("a")?;
    Ok(lab.ready("a")?)
}

/// With parameters for Diffie-Hellman: QEMU would take seconds to find some of its own.
fn make_keys(dir: &Path) -> Result<()> {
    std::fs::write(dir.join("keys.psk"), format!("qemu:{}\n", "5a".repeat(32)))?;
    let words = "genpkey -genparam -algorithm DH -pkeyopt group:ffdhe2048 -out dh-params.pem";
    let made = Command::new("openssl").args(words.split(' ')).current_dir(dir).status();
    ensure!(made.context("openssl")?.success(), "openssl has made no parameters");
    Ok(())
}

/// One channel and all of the line, as between daemons on two cores; TLS with the keys in this folder.
fn set_up(qemu: &mut Qmp, endpoint: &str, keys: Option<&Path>) -> Result<()> {
    let multifd = json!({"capabilities": [{"capability": "multifd", "state": true}]});
    qemu.call("migrate-set-capabilities", &multifd)?;
    let mut parameters = json!({
        "max-bandwidth": 100_u64 << 30, "multifd-channels": 1, "multifd-compression": "none",
    });
    if let Some(dir) = keys {
        let keys = json!({
            "qom-type": "tls-creds-psk", "id": "tls", "endpoint": endpoint, "dir": dir,
            // As between daemons: a cipher that the CPU has instructions for.
            "priority": "NORMAL:-CIPHER-ALL:+AES-128-GCM",
        });
        qemu.call("object-add", &keys)?;
        parameters["tls-creds"] = "tls".into();
    }
    qemu.call("migrate-set-parameters", &parameters).map(drop)
}

/// The words with which a guest is started that comes from nowhere.
fn without_arrival(words: Vec<String>) -> Vec<String> {
    let mut words = words.into_iter().peekable();
    let mut rest = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "-incoming" => drop(words.next()),
            _ if words.next_if(|value| value.contains("=rescue,")).is_some() => {}
            "-S" => {}
            _ => rest.push(word),
        }
    }
    rest
}
