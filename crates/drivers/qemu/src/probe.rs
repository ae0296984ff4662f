//! Finds the QEMU binary and probes its features. Distributions build QEMU with different
//! devices, machine types and libraries, so the version alone is not enough.

use std::cmp::Reverse;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use novacron_base::process::die_with_parent;
use novacron_host::hardware::Accelerator;
use novacron_model::Error;
use novacron_model::compute::vm::Cpu;
use novacron_model::compute::vm::platform::{LIVE_BACKUP, POST_COPY_PREEMPT, PVPANIC_PCI, ZSTD};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::qmp::{Qmp, QmpError, items};
use super::{cpu, start};

/// The timeout for queries that normally take under 100 ms.
const TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULT_BINARY: &str = "qemu-system-x86_64";
/// The only QEMU binary of RHEL and its rebuilds.
const RHEL_BINARY: &str = "/usr/libexec/qemu-kvm";
/// The number of machine types to report; upstream releases three a year.
const MACHINE_TYPES_MAX: usize = 16;
/// A virtio NIC offers these if the host's tap has them: UDP segmentation from Linux 6.2, and that
/// of tunnels from 6.17. A guest that has accepted one cannot migrate to an older kernel.
const UDP_OFFLOAD_PROPERTIES: [&str; 7] = [
    "host_uso",
    "guest_uso4",
    "guest_uso6",
    "host_tunnel",
    "host_tunnel_csum",
    "guest_tunnel",
    "guest_tunnel_csum",
];

/// The features of a QEMU binary. The default assumes a complete, recent build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct QemuFeatures {
    /// The versioned Q35 machine types, newest first; empty if unknown.
    pub machine_types: Vec<String>,
    /// The missing features that other nodes need to know about.
    pub lacks: Vec<&'static str>,
    /// `-netdev` accepts only `key=value` lists.
    pub no_json_netdev: bool,
    pub no_io_uring: bool,
    /// Those of [`UDP_OFFLOAD_PROPERTIES`] that its virtio NIC has.
    pub udp_offloads: Vec<&'static str>,
}

/// The configured binary; or, if that is the default and is not installed, the distribution's.
///
/// A name is looked up here, once. Guests start with another `PATH`, and must run the very QEMU
/// whose version has chosen their workarounds.
pub(super) fn find_binary(configured: &Path) -> PathBuf {
    if let Some(file) = find_in_path(configured) {
        return file;
    }

    let rhel = Path::new(RHEL_BINARY);
    let is_default = configured == Path::new(DEFAULT_BINARY);
    if is_default && rhel.is_file() { rhel.to_owned() } else { configured.to_owned() }
}

pub(super) fn is_in_path(program: &str) -> bool {
    find_in_path(Path::new(program)).is_some()
}

/// `None` also for a program that is given with a directory.
fn find_in_path(program: &Path) -> Option<PathBuf> {
    if program.components().count() > 1 {
        return None;
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).map(|directory| directory.join(program));
    std::path::absolute(files.find(|file| file.is_file())?).ok()
}

/// Proves that QEMU can build a machine and load its BIOS, and that `qemu-img` runs.
pub(super) async fn self_test(
    binary: &Path,
    qemu_img: &Path,
    accelerator: Accelerator,
) -> novacron_model::Result<QemuFeatures> {
    for program in [binary, qemu_img] {
        start::version(program).await?;
    }

    let (features, cpu) = query(binary, "q35", accelerator, &[]).await;
    if features.machine_types.is_empty() {
        let cause = cpu.err().unwrap_or_else(|| "it has no Q35 machine".to_owned());
        return Err(Error::unsupported(format!("QEMU cannot start a guest: {cause}")));
    }
    Ok(features)
}

/// Queries a paused QEMU. Returns its features and its largest CPU, excluding the CPU features in
/// `without`, or the reason why that CPU is unknown.
pub(super) async fn query(
    binary: &Path,
    machine: &str,
    accelerator: Accelerator,
    without: &[String],
) -> (QemuFeatures, Result<Cpu, String>) {
    let query = async {
        let (_qemu, monitor) = spawn_paused(binary, machine, accelerator)?;
        let (qmp, _) = Qmp::connect(monitor).await.map_err(std::io::Error::other)?;
        let features = query_features(&qmp).await.map_err(std::io::Error::other)?;
        let cpu = cpu::query(&qmp, accelerator, without).await;
        Ok::<_, std::io::Error>((features, cpu.map_err(|error| error.to_string())))
    };

    let reason = match tokio::time::timeout(TIMEOUT, query).await {
        Ok(Ok(result)) => return result,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("QEMU did not respond within {} s", TIMEOUT.as_secs()),
    };
    tracing::debug!(%reason, "cannot probe QEMU; assuming a complete, recent build");
    (QemuFeatures::default(), Err(reason))
}

/// Starts a paused QEMU that is killed when it is dropped. Returns it with its QMP socket.
fn spawn_paused(
    binary: &Path,
    machine: &str,
    accelerator: Accelerator,
) -> std::io::Result<(Child, tokio::net::UnixStream)> {
    let (local, remote) = UnixStream::pair()?;
    local.set_nonblocking(true)?;
    let remote = OwnedFd::from(remote);

    let mut command = Command::new(binary);
    // QEMU does not exit when its monitor is closed.
    die_with_parent(&mut command);
    let qemu = command
        .args(["-machine", machine, "-accel", accelerator.as_str(), "-nodefaults"])
        .args(["-no-user-config", "-display", "none", "-S", "-qmp", "stdio"])
        .stdin(Stdio::from(remote.try_clone()?))
        .stdout(Stdio::from(remote))
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;

    // `command` still holds QEMU's end of the socket, so our end would not see QEMU exit.
    drop(command);
    Ok((qemu, tokio::net::UnixStream::from_std(local)?))
}

async fn query_features(qmp: &Qmp) -> Result<QemuFeatures, QmpError> {
    let machines = qmp.call("query-machines", Value::Null).await?;
    let pvpanic = qmp.call("qom-list-types", json!({"implements": "pvpanic-pci"})).await?;
    let schema = qmp.call("query-qmp-schema", Value::Null).await?;

    let mut features = parse(&machines, items(&pvpanic).next().is_some(), &schema);
    if !can_capture(qmp).await? {
        features.lacks.push(LIVE_BACKUP);
    }

    let nic = qmp.call("device-list-properties", json!({"typename": "virtio-net-pci"})).await?;
    features.udp_offloads = UDP_OFFLOAD_PROPERTIES.to_vec();
    features.udp_offloads.retain(|name| items(&nic).any(|property| property["name"] == *name));
    Ok(features)
}

/// Builds the block graph of a live backup on empty disks. The schema cannot tell whether that
/// works: RHEL's QEMU has the drivers, but lets only its own jobs add them.
async fn can_capture(qmp: &Qmp) -> Result<bool, QmpError> {
    let empty = json!({"driver": "null-co"});
    let filter = json!({
        "driver": "copy-before-write", "node-name": "filter", "file": empty, "target": empty,
        "on-cbw-error": "break-snapshot",
    });
    let view = json!({"driver": "snapshot-access", "node-name": "view", "file": "filter"});

    for node in [filter, view] {
        match qmp.call("blockdev-add", node).await {
            Ok(_) => {}
            Err(QmpError::Refused { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

fn parse(machines: &Value, pvpanic_pci: bool, schema: &Value) -> QemuFeatures {
    // The schema hides type names, so an enumeration is recognized by its other members.
    let has_enum = |wanted: &[&str]| {
        items(schema).filter(|kind| kind["meta-type"] == "enum").any(|kind| {
            let members = items(&kind["members"]).map(|member| &member["name"]);
            let names: Vec<&Value> = members.chain(items(&kind["values"])).collect();
            wanted.iter().all(|name| names.iter().any(|known| known.as_str() == Some(*name)))
        })
    };

    let optional = [
        (PVPANIC_PCI, pvpanic_pci),
        (ZSTD, has_enum(&["none", "zlib", "zstd"])),
        (POST_COPY_PREEMPT, has_enum(&["postcopy-ram", "postcopy-preempt"])),
    ];

    QemuFeatures {
        machine_types: machine_types(machines),
        lacks: optional.into_iter().filter(|(_, has)| !has).map(|(name, _)| name).collect(),
        // JSON syntax arrived together with the `stream` back end.
        no_json_netdev: !has_enum(&["tap", "stream"]),
        no_io_uring: !has_enum(&["threads", "io_uring"]),
        udp_offloads: Vec::new(),
    }
}

/// The versions of the machine type that `q35` stands for, newest first.
fn machine_types(machines: &Value) -> Vec<String> {
    let newest = items(machines).find(|machine| machine["alias"] == "q35");
    let Some(newest) = newest.and_then(|machine| machine["name"].as_str()) else {
        return Vec::new();
    };

    // `pc-q35-` or `pc-q35-rhel`. This excludes variants such as Ubuntu's `pc-q35-jammy-hpb`.
    let family = newest.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let version = |name: &str| -> Option<Vec<u32>> {
        name.strip_prefix(family)?.split('.').map(|number| number.parse().ok()).collect()
    };

    let names = items(machines).filter_map(|machine| machine["name"].as_str());
    let mut older: Vec<&str> =
        names.filter(|name| *name != newest && version(name).is_some()).collect();
    older.sort_by_key(|name| Reverse(version(name)));
    [newest].into_iter().chain(older).take(MACHINE_TYPES_MAX).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machines(newest: &str, others: &[&str]) -> Value {
        let others = others.iter().map(|name| json!({"name": name}));
        others.chain([json!({"name": newest, "alias": "q35"})]).collect()
    }

    #[test]
    fn machine_types_are_sorted_by_version_within_their_family() {
        let others = ["pc-q35-7.2", "pc-i440fx-9.2", "pc-q35-10.0", "pc-q35-noble", "none"];
        assert_eq!(
            machine_types(&machines("pc-q35-10.1", &others)),
            ["pc-q35-10.1", "pc-q35-10.0", "pc-q35-7.2"]
        );
        let rhel = machines("pc-q35-rhel9.6.0", &["pc-q35-rhel8.6.0", "pc-q35-rhel9.4.0"]);
        assert_eq!(machine_types(&rhel)[1..], ["pc-q35-rhel9.4.0", "pc-q35-rhel8.6.0"]);
    }

    #[test]
    fn missing_features_are_found_in_the_schema() {
        let schema = json!([
            {"meta-type": "enum", "values": ["none", "zlib"]},
            // The compression of qcow2 says nothing about migration.
            {"meta-type": "enum", "values": ["zlib", "zstd"]},
            {"meta-type": "enum", "values": ["postcopy-ram", "multifd"]},
            {"meta-type": "enum", "values": ["user", "tap", "socket"]},
            {"meta-type": "enum", "members": [{"name": "threads"}, {"name": "io_uring"}]},
        ]);
        let features = parse(&json!([]), false, &schema);
        assert_eq!(features.lacks, [PVPANIC_PCI, ZSTD, POST_COPY_PREEMPT]);
        assert!(features.no_json_netdev && !features.no_io_uring);
    }

    #[tokio::test]
    async fn the_installed_qemu_reports_its_features() {
        let (features, cpu) = query(Path::new(DEFAULT_BINARY), "q35", Accelerator::Tcg, &[]).await;
        assert!(features.machine_types.iter().any(|name| name == "pc-q35-7.2"), "{features:?}");
        assert!(features.lacks.is_empty() && !features.no_json_netdev, "{features:?}");
        assert_eq!(cpu.unwrap().kvm, None);
    }
}
