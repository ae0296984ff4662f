//! The speed of an encrypted volume, against an image that `qemu-img` has made with LUKS.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use novacron_model::storage::encryption::prefix;
use novacron_model::{Keyring, Secret};

use super::create::{qemu_img, text};
use super::daemon::Daemon;
use super::report::{Report, median};

const ROUNDS: usize = 7;
const MIB: u32 = 256;
/// A title, the size of a request in KiB, and the flags of `qemu-img bench`.
const WORKLOADS: [(&str, u32, &[&str]); 3] =
    [("writes of 1 MiB", 1024, &["-w"]), ("reads of 1 MiB", 1024, &[]), ("reads of 4 KiB", 4, &[])];

pub fn measure(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    daemon.cli(&["volume", "create", "data", "--size", &format!("{MIB}MiB"), "--encrypted"])?;
    let volume = daemon.client()?.get("/v1/projects/default/volumes/data")?;
    let uid = volume["meta"]["uid"].as_str().context("no uid")?;
    let secret = format!("secret,id=key,data={}", stored_key(daemon.data(), uid)?);
    let own_file = daemon.data().join(format!("pools/default/volumes/{uid}.qcow2"));
    let peer_file = daemon.data().join("peer.qcow2");
    let luks = "encrypt.format=luks,encrypt.key-secret=key";
    let create = ["create", "-q", "-f", "qcow2", "--object", &secret, "-o", luks];
    qemu_img(&[&create[..], &[text(&peer_file)?, &format!("{MIB}M")]].concat())?;
    let ours = Export::start(&own_file, &secret, daemon.data().join("ours.sock"))?;
    let peer = Export::start(&peer_file, &secret, daemon.data().join("peer.sock"))?;
    for disk in [&ours, &peer] {
        disk.rate(1024, &["-w"])?;
    }
    for (title, kib, flags) in WORKLOADS {
        let (mut own_rates, mut peer_rates) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            own_rates.push(ours.rate(kib, flags)?);
            peer_rates.push(peer.rate(kib, flags)?);
        }
        let (own_rate, peer_rate) = (median(&mut own_rates), median(&mut peer_rates));
        let details = format!("{own_rate:.0} against {peer_rate:.0} MiB/s");
        let title = format!("{title}, against LUKS by hand");
        report.with_runs(ROUNDS).at_least(&title, own_rate / peer_rate, 0.95, "×", &details);
    }
    Ok(())
}

/// Reads a volume's key from the files of the store, because the API never returns it.
fn stored_key(data: &Path, uid: &str) -> Result<String> {
    let keys = Keyring::from_bytes(&fs::read(data.join("data.key"))?).context("no data key")?;
    let (prefix, mut bytes) = (prefix(uid.parse()?), Vec::new());
    for file in fs::read_dir(data.join("store"))? {
        bytes.extend(fs::read(file?.path())?);
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut sealed = text.split(r#""sealed":""#).filter_map(|rest| rest.split('"').next());
    let open = |sealed: &str| {
        let plain = keys.open(&Secret::Sealed { sealed: sealed.to_owned() }).ok()?;
        plain.strip_prefix(&prefix).map(str::to_owned)
    };
    sealed.find_map(open).context("the store has no key of the volume")
}

/// A disk that `qemu-nbd` decrypts, because `qemu-img bench` takes no key in QEMU 10.0.
struct Export {
    server: Child,
    socket: PathBuf,
}

impl Export {
    fn start(disk: &Path, secret: &str, socket: PathBuf) -> Result<Self> {
        let options = format!("driver=qcow2,file.filename={},encrypt.key-secret=key", text(disk)?);
        let mut command = Command::new("qemu-nbd");
        command.args(["--persistent", "--object", secret, "--image-opts", &options, "--socket"]);
        let mut export = Self { server: command.arg(&socket).spawn()?, socket };
        while qemu_img(&["info", "-f", "raw", &export.url()]).is_err() {
            ensure!(export.server.try_wait()?.is_none(), "qemu-nbd has exited");
        }
        Ok(export)
    }

    fn url(&self) -> String {
        format!("nbd+unix://?socket={}", self.socket.display())
    }

    /// In MiB/s, over the whole disk.
    fn rate(&self, kib: u32, flags: &[&str]) -> Result<f64> {
        let size = format!("{kib}k");
        let count = (MIB * 1024 / kib).to_string();
        let bench = ["bench", "-f", "raw", "-d", "32", "-s", &size, "-c", &count];
        let started = Instant::now();
        qemu_img(&[&bench[..], flags, &[&self.url()]].concat())?;
        Ok(f64::from(MIB) / started.elapsed().as_secs_f64())
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let _exited = self.server.kill().and_then(|()| self.server.wait());
    }
}
