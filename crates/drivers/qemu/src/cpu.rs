//! Queries the CPU features that QEMU can offer on this host, and builds the `-cpu` argument.
//!
//! Named CPU models are unusable if the host lacks one of their features. Guests therefore get the
//! most basic model plus each further feature by name, so the same argument produces the same CPU
//! everywhere. Under KVM they also get the family and model of a real CPU.

use novacron_model::compute::vm::{Cpu, KvmCpu};
use serde_json::{Value, json};

use super::qmp::{Qmp, QmpError};
use novacron_host::hardware::Accelerator;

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
/// Paravirtual features that the basic model does not enable. `virt-ssbd` controls Speculative
/// Store Bypass on AMD CPUs that have no `amd-ssbd`.
const KVM_FEATURES: [&str; 8] = [
    "kvm-asyncpf-int",
    "kvm-poll-control",
    "kvm-pv-eoi",
    "kvm-pv-ipi",
    "kvm-pv-sched-yield",
    "kvm-pv-tlb-flush",
    "kvm-pv-unhalt",
    "virt-ssbd",
];

/// Asks QEMU for its largest CPU, excluding the features in `without`.
pub(super) async fn query(
    qmp: &Qmp,
    accelerator: Accelerator,
    without: &[String],
) -> Result<Cpu, QmpError> {
    let disabled: serde_json::Map<String, Value> =
        without.iter().map(|feature| (feature.clone(), false.into())).collect();
    let request = json!({"type": "full", "model": {"name": "max", "props": disabled}});
    let response = qmp.call("query-cpu-model-expansion", request).await?;

    let properties = &response["model"]["props"];
    let kvm = if accelerator == Accelerator::Kvm { parse_kvm(properties) } else { None };
    Ok(Cpu { kvm, ..parse_features(properties) })
}

fn parse_kvm(properties: &Value) -> Option<KvmCpu> {
    let number = |name: &str| u32::try_from(properties[name].as_u64()?).ok();
    let features = KVM_FEATURES.into_iter().filter(|feature| properties[feature] == true);
    Some(KvmCpu {
        family: number("family").filter(|family| *family != 0)?,
        model: number("model")?,
        stepping: number("stepping")?,
        features: features.map(str::to_owned).collect(),
    })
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
            if let Some(KvmCpu { family, model, stepping, .. }) = &cpu.kvm {
                value = format!("{value},family={family},model={model},stepping={stepping}");
            }
            for feature in cpu.all().into_iter().chain(cpu.kvm_features()) {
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
    fn kvm_guests_get_the_real_family_and_paravirtual_features() {
        let response = json!({"vendor": "AuthenticAMD", "family": 23, "model": 49, "stepping": 0,
            "kvm-pv-unhalt": true, "kvm-pv-ipi": false});
        let cpu = Cpu { kvm: parse_kvm(&response), ..parse_features(&response) };
        let value = argument(Some(&cpu), Accelerator::Kvm);
        assert!(value.ends_with(",family=23,model=49,stepping=0,kvm-pv-unhalt=on"), "{value}");
    }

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
