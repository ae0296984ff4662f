//! The speed of an encrypted volume, against an image that `qemu-img` has made with LUKS.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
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

struct Disk {
    path: PathBuf,
    secret: String,
}

pub fn measure(report: &mut Report) -> Result<()> {
    let (daemon, size) = (Daemon::start()?, format!("{MIB}M"));
    daemon.cli(&["volume", "create", "data", "--size", &format!("{MIB}MiB"), "--encrypted"])?;
    let volume = daemon.client()?.get("/v1/projects/default/volumes/data")?;
    let uid = volume["meta"]["uid"].as_str().context("no uid")?;
    let secret = format!("secret,id=key,data={}", stored_key(daemon.data(), uid)?);
    let ours =
        Disk { path: daemon.data().join(format!("pools/default/volumes/{uid}.qcow2")), secret };
    let peer = Disk { path: daemon.data().join("by-hand.qcow2"), secret: ours.secret.clone() };
    // The time that the passphrase takes is not that of the disk.
    let luks = "encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=1";
    let create = ["create", "-q", "-f", "qcow2", "--object", &peer.secret, "-o", luks];
    qemu_img(&[&create[..], &[text(&peer.path)?, &size]].concat())?;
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

impl Disk {
    /// In MiB/s, over the whole disk.
    fn rate(&self, kib: u32, flags: &[&str]) -> Result<f64> {
        let disk =
            format!("driver=qcow2,file.filename={},encrypt.key-secret=key", text(&self.path)?);
        let (size, count) = (format!("{kib}k"), (MIB * 1024 / kib).to_string());
        let bench = ["bench", "--object", &self.secret, "-d", "32", "-s", &size, "-c", &count];
        let started = Instant::now();
        qemu_img(&[&bench[..], flags, &["--image-opts", &disk]].concat())?;
        Ok(f64::from(MIB) / started.elapsed().as_secs_f64())
    }
}
