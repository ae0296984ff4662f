//! Queries the CPU features that QEMU can offer on this host, and builds the `-cpu` argument.
//!
//! Named CPU models differ between QEMU versions and are unusable if the host lacks one of their
//! features. Guests therefore get the baseline model plus each further feature by name, so the same
//! argument produces the same CPU everywhere.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use novacron_model::compute::vm::Cpu;
use serde_json::{Value, json};
use tokio::process::Command;

use super::qmp::Qmp;
use novacron_host::hardware::Accelerator;

/// The timeout for a query that normally takes under 100 ms.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The vendor whose CPUs use the [`INTEL_MITIGATION_FLAGS`] to report which mitigations they do not
/// need.
const INTEL: &str = "GenuineIntel";

/// Features exposed to guests if available, in addition to those of the x86-64 levels. Excludes
/// nested virtualization and features that depend on host settings.
const OPTIONAL_FEATURES: [&str; 62] = [
    "3dnowprefetch",
    "abm",
    "adx",
    "aes",
    "amd-ssbd",
    "amd-stibp",
    "arat",
    "avx",
    "avx-vnni",
    "avx2",
    "avx512-bf16",
    "avx512-vpopcntdq",
    "avx512bitalg",
    "avx512bw",
    "avx512cd",
    "avx512dq",
    "avx512f",
    "avx512ifma",
    "avx512vbmi",
    "avx512vbmi2",
    "avx512vl",
    "avx512vnni",
    "bmi1",
    "bmi2",
    "clflushopt",
    "clwb",
    "erms",
    "f16c",
    "fma",
    "fsgsbase",
    "fsrm",
    "gfni",
    "ibpb",
    "invpcid",
    "md-clear",
    "movbe",
    "pcid",
    "pclmulqdq",
    "pdpe1gb",
    "pku",
    "popcnt",
    "rdpid",
    "rdrand",
    "rdseed",
    "rdtscp",
    "sha-ni",
    "smap",
    "smep",
    "spec-ctrl",
    "ssbd",
    "sse4.1",
    "sse4.2",
    "ssse3",
    "stibp",
    "tsc-deadline",
    "umip",
    "vaes",
    "vpclmulqdq",
    "x2apic",
    "xsave",
    "xsavec",
    "xsaveopt",
];
const INTEL_MITIGATION_FLAGS: [&str; 7] = [
    "arch-capabilities",
    "ibrs-all",
    "mds-no",
    "pschange-mc-no",
    "rdctl-no",
    "skip-l1dfl-vmentry",
    "taa-no",
];

/// Asks a QEMU with no machine for its largest CPU feature set, excluding the features in
/// `without`.
pub(super) async fn query_features(
    binary: &Path,
    accelerator: Accelerator,
    without: &[String],
) -> Result<Cpu, String> {
    let query = async {
        let (local, remote) = UnixStream::pair().map_err(|error| error.to_string())?;
        local.set_nonblocking(true).map_err(|error| error.to_string())?;
        let remote = OwnedFd::from(remote);
        let _qemu = Command::new(binary)
            .args(["-machine", "none", "-accel", accelerator.as_str(), "-nodefaults"])
            .args(["-no-user-config", "-display", "none", "-S", "-qmp", "stdio"])
            .stdin(Stdio::from(remote.try_clone().map_err(|error| error.to_string())?))
            .stdout(Stdio::from(remote))
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| error.to_string())?;
        let local = tokio::net::UnixStream::from_std(local).map_err(|error| error.to_string())?;
        let (qmp, _) = Qmp::connect(local).await.map_err(|error| error.to_string())?;
        let off: serde_json::Map<String, Value> =
            without.iter().map(|feature| (feature.clone(), false.into())).collect();
        let request = json!({"type": "full", "model": {"name": "max", "props": off}});
        let response = qmp.call("query-cpu-model-expansion", request).await;
        response
            .map(|response| parse_features(&response["model"]["props"]))
            .map_err(|error| error.to_string())
    };
    let timed_out = |_| format!("QEMU did not respond within {} s", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, query).await.map_err(timed_out)?
}

fn parse_features(properties: &Value) -> Cpu {
    let vendor = properties["vendor"].as_str().unwrap_or_default();
    let mitigation_flags: &[&str] = if vendor == INTEL { &INTEL_MITIGATION_FLAGS } else { &[] };
    let known = OPTIONAL_FEATURES.iter().chain(mitigation_flags).copied();
    Cpu::new(vendor, known.filter(|feature| properties[feature] == true))
}

/// The value of `-cpu`.
pub(super) fn argument(cpu: Option<&Cpu>, accelerator: Accelerator) -> String {
    match (cpu, accelerator) {
        (None, Accelerator::Kvm) => "host".to_owned(),
        (None, Accelerator::Tcg) => "max".to_owned(),
        (Some(cpu), _) => {
            // With `enforce`, QEMU refuses to start if any feature is unavailable.
            let mut value = format!("qemu64,svm=off,enforce=on,vendor={}", cpu.vendor);
            for feature in cpu.all() {
                value.extend([",", feature, "=on"]);
            }
            value
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_argument_lists_each_feature() {
        let response = json!({"vendor": "AuthenticAMD", "ssse3": true, "sse4.1": true, "svm": true,
            "sse4.2": true, "popcnt": true, "aes": true, "avx": false, "rdctl-no": true});
        let cpu = parse_features(&response);
        assert_eq!(cpu.to_string(), "x86-64-v2 aes");
        assert_eq!(
            argument(Some(&cpu), Accelerator::Kvm),
            "qemu64,svm=off,enforce=on,vendor=AuthenticAMD,\
             aes=on,popcnt=on,sse4.1=on,sse4.2=on,ssse3=on"
        );
        assert_eq!(argument(None, Accelerator::Kvm), "host");
    }
}
