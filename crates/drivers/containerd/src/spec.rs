//! The OCI runtime specification of a container. Nothing in a VM's spec can add a privilege to it.

use std::path::Path;

use novacron_driver_container::engine::{
    CAPABILITIES, CPU_PERIOD, Launch, Limits, PROCESSES_MAX, sysctls,
};
use serde_json::{Value, json};

use crate::user::User;

/// System calls that fail with `EPERM`. Most of them also need a capability that is dropped.
const DENIED_CALLS: &str = "_sysctl acct add_key bpf clock_settime delete_module finit_module \
     fsconfig fsmount fsopen fspick init_module io_uring_enter io_uring_register io_uring_setup \
     ioperm iopl kexec_file_load kexec_load keyctl lookup_dcookie mount mount_setattr move_mount \
     open_by_handle_at open_tree perf_event_open pivot_root quotactl reboot request_key setns \
     settimeofday swapoff swapon sysfs syslog umount umount2 unshare uselib userfaultfd ustat \
     vhangup vm86 vm86old";
const MASKED: &str = "/proc/acpi /proc/asound /proc/kcore /proc/keys /proc/latency_stats \
     /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats /sys/firmware \
     /sys/devices/virtual/powercap";
const READ_ONLY: &str = "/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger";
const CLONE_NEWUSER: u64 = 0x1000_0000;
const AF_ALG: u64 = 38;
const AF_VSOCK: u64 = 40;
const ENOSYS: u32 = 38;
const OPEN_FILES_MAX: u32 = 65_536;

/// Mount point, type and options.
const KERNEL_MOUNTS: [(&str, &str, &str); 6] = [
    ("/proc", "proc", "nosuid noexec nodev"),
    ("/dev", "tmpfs", "nosuid strictatime mode=755 size=65536k"),
    ("/dev/pts", "devpts", "nosuid noexec newinstance ptmxmode=0666 mode=0620 gid=5"),
    ("/dev/mqueue", "mqueue", "nosuid noexec nodev"),
    ("/sys", "sysfs", "nosuid noexec nodev ro"),
    // Language runtimes read their limits here.
    ("/sys/fs/cgroup", "cgroup", "nosuid noexec nodev ro"),
];

fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

pub fn user_ids(user: &User) -> Value {
    json!({"uid": user.uid, "gid": user.gid, "additionalGids": user.groups})
}

pub fn process(launch: &Launch, user: &User) -> Value {
    let mut env = launch.env.clone();
    if !env.iter().any(|pair| pair.starts_with("HOME=")) {
        env.push(format!("HOME={}", user.home));
    }

    let directory = launch.image.config.working_dir.as_deref().unwrap_or_default();
    // A hard limit above the daemon's may be one that the runtime cannot set either.
    let own_limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    let files = own_limit.unwrap_or(u64::MAX).min(OPEN_FILES_MAX.into());

    json!({
        "user": user_ids(user),
        "args": launch.argv,
        "env": env,
        "cwd": format!("/{}", directory.trim_start_matches('/')),
        "capabilities": {
            "bounding": CAPABILITIES, "effective": CAPABILITIES, "permitted": CAPABILITIES,
        },
        "rlimits": [{"type": "RLIMIT_NOFILE", "hard": files, "soft": files}],
        "noNewPrivileges": true,
    })
}

pub fn resources(limits: Limits) -> Value {
    let mut memory = json!({"limit": limits.memory.0});
    let exists = |path: &str| Path::new("/sys/fs/cgroup").join(path).exists();
    // The limit for memory and swap together. Without swap accounting, cgroup v1 refuses it.
    if exists("cgroup.controllers") || exists("memory/memory.memsw.limit_in_bytes") {
        memory["swap"] = limits.memory.0.into();
    }

    json!({
        "memory": memory,
        "cpu": {"quota": limits.cpu_quota(), "period": CPU_PERIOD},
        "pids": {"limit": PROCESSES_MAX},
    })
}

/// The runtime specification of a container whose first process is `process`.
pub fn container(name: &str, launch: &Launch, process: &Value) -> Value {
    let mut resources = resources(launch.limits);
    // The runtime adds the standard devices, such as /dev/null.
    resources["devices"] = json!([{"allow": false, "access": "rwm"}]);

    let namespaces = ["pid", "ipc", "uts", "mount", "network", "cgroup"];
    let namespaces = namespaces.into_iter().chain(launch.ids.map(|_| "user"));
    let namespaces: Vec<Value> = namespaces.map(|kind| json!({"type": kind})).collect();
    let mapping = |first, count| json!([{"containerID": 0, "hostID": first, "size": count}]);

    json!({
        "ociVersion": "1.0.2",
        "process": process,
        "root": {"path": "rootfs"},
        "hostname": launch.hostname,
        "mounts": mounts(launch),
        "linux": {
            "cgroupsPath": format!("/novacron-containers/{name}"),
            "namespaces": namespaces,
            "uidMappings": launch.ids.map(|ids| mapping(ids.uid, ids.count)),
            "gidMappings": launch.ids.map(|ids| mapping(ids.gid, ids.count)),
            "resources": resources,
            "sysctl": sysctls(launch),
            "maskedPaths": words(MASKED),
            "readonlyPaths": words(READ_ONLY),
            "seccomp": seccomp(),
        },
    })
}

fn mounts(launch: &Launch) -> Vec<Value> {
    let mount = |target: &str, kind: &str, source: &Path, options: &str| {
        let source = source.to_string_lossy();
        let options = words(options);
        json!({"destination": target, "type": kind, "source": source, "options": options})
    };

    let mut mounts = Vec::new();
    for (target, kind, options) in KERNEL_MOUNTS {
        mounts.push(mount(target, kind, Path::new(kind), options));
    }
    let shm_options = format!("nosuid noexec nodev mode=1777 size={}", launch.shm_size.0);
    mounts.push(mount("/dev/shm", "tmpfs", Path::new("tmpfs"), &shm_options));

    for (source, target) in &launch.volumes {
        mounts.push(match launch.ids {
            Some(_) => mount(target, "bind", source, "bind nosuid nodev"),
            None => mount(target, "ext4", source, "nosuid nodev"),
        });
    }
    for (file, target) in &launch.files {
        mounts.push(mount(target, "bind", file, "rbind ro"));
    }
    mounts
}

fn seccomp() -> Value {
    // Denies a call if the masked bits of its first argument have this value.
    let deny_if = |call: &str, mask: u64, value: u64| {
        let test =
            json!({"index": 0, "value": mask, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ"});
        json!({"names": [call], "action": "SCMP_ACT_ERRNO", "args": [test]})
    };

    let low_bits = u64::from(u32::MAX);
    json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"],
        "syscalls": [
            {"names": words(DENIED_CALLS), "action": "SCMP_ACT_ERRNO"},
            // Its flags cannot be filtered; the C library then uses `clone`.
            {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": ENOSYS},
            deny_if("clone", CLONE_NEWUSER, CLONE_NEWUSER),
            deny_if("socket", low_bits, AF_ALG),
            deny_if("socket", low_bits, AF_VSOCK),
        ],
    })
}
