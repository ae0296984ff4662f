//! The configuration of a Docker container. Nothing in a VM's spec can add a privilege to it.

use std::path::Path;

use novacron_driver_container::engine::{
    CAPABILITIES, CPU_PERIOD, Launch, Limits, PROCESSES_MAX, sysctls,
};
use serde_json::{Value, json};

/// Where the directory with the gate is mounted.
const GATE_MOUNT: &str = "/.novacron";
pub const GATE_PROGRAM: &str = "gate";
/// The gate waits for this file.
pub const GATE_OPEN: &str = "open";

pub fn resources(limits: Limits) -> Value {
    let memory = limits.memory.0;
    json!({
        "Memory": memory, "MemorySwap": memory,
        "CpuPeriod": CPU_PERIOD, "CpuQuota": limits.cpu_quota(),
    })
}

/// The body of the request that creates a container. `gate` is the host's directory with the gate.
pub fn container(launch: &Launch, gate: &Path) -> Value {
    let mut host = resources(launch.limits);
    for (name, value) in [
        ("NetworkMode", json!("none")),
        ("IpcMode", json!("private")),
        ("CgroupnsMode", json!("private")),
        ("CapDrop", json!(["ALL"])),
        ("CapAdd", json!(CAPABILITIES)),
        ("SecurityOpt", json!(["no-new-privileges"])),
        ("PidsLimit", json!(PROCESSES_MAX)),
        ("ShmSize", json!(launch.shm_size.0)),
        ("Sysctls", sysctls(launch)),
        ("Init", json!(false)),
        ("LogConfig", json!({"Type": "json-file", "Config": {"max-size": "8m", "max-file": "2"}})),
        ("Mounts", mounts(launch, gate).into()),
    ] {
        host[name] = value;
    }

    let entrypoint = [GATE_PROGRAM, GATE_OPEN].map(|file| format!("{GATE_MOUNT}/{file}"));
    json!({
        "Image": launch.image.name(),
        "Hostname": launch.hostname,
        "Entrypoint": entrypoint,
        "Cmd": launch.argv,
        "Env": launch.env,
        "User": launch.image.config.user,
        "Healthcheck": {"Test": ["NONE"]},
        "HostConfig": host,
    })
}

fn mounts(launch: &Launch, gate: &Path) -> Vec<Value> {
    let bind = |source: &Path, target: &str| {
        let source = source.to_string_lossy();
        json!({"Type": "bind", "Source": source, "Target": target, "ReadOnly": true})
    };

    let mut mounts = vec![bind(gate, GATE_MOUNT)];
    mounts.extend(launch.files.iter().map(|(file, target)| bind(file, target)));
    for (device, target) in &launch.volumes {
        if launch.ids.is_some() {
            mounts.push(
                json!({"Type": "bind", "Source": device.to_string_lossy(), "Target": target}),
            );
            continue;
        }

        let options =
            json!({"type": "ext4", "device": device.to_string_lossy(), "o": "nosuid,nodev"});
        let volume = json!({"NoCopy": true, "DriverConfig": {"Name": "local", "Options": options}});
        mounts.push(json!({"Type": "volume", "Target": target, "VolumeOptions": volume}));
    }
    mounts
}
