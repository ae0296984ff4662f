//! The guest CPU model. It stays the same while the guest runs, including across migrations.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Which CPU a guest is started with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CpuModel {
    /// The features common to all nodes, so that the guest can migrate to any of them.
    #[default]
    Baseline,
    /// All features of the host CPU. The guest can live-migrate only to nodes with the same CPU.
    Host,
}

/// The feature set of an x86-64 CPU: a microarchitecture level plus additional features.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cpu {
    /// The CPUID vendor, such as `GenuineIntel`. Kernels choose system call instructions and errata
    /// workarounds by it.
    pub vendor: String,
    /// The x86-64 microarchitecture level, 1 to 4, as defined by the ABI.
    #[schema(minimum = 1, maximum = 4)]
    pub level: u8,
    /// Features beyond the level, by their QEMU names, sorted.
    #[serde(default)]
    pub features: Vec<String>,
    /// Absent under emulation, and if a node does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kvm: Option<KvmCpu>,
}

/// The identity of a real CPU, and the features that only KVM provides. Kernels select mitigations
/// by family and model, and libraries select optimized code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KvmCpu {
    /// The CPU family number, as CPUID reports it.
    pub family: u32,
    /// The CPU model number, as CPUID reports it.
    pub model: u32,
    /// The CPU stepping, as CPUID reports it.
    pub stepping: u32,
    /// Paravirtual features by their QEMU names, sorted.
    #[serde(default)]
    pub features: Vec<String>,
}

impl KvmCpu {
    /// The lower family and model of the two, with the features that both have.
    fn in_common(&self, other: &Self) -> Self {
        let signature = |cpu: &Self| (cpu.family, cpu.model, cpu.stepping);
        let (family, model, stepping) = signature(self).min(signature(other));
        let features = self.features.iter().filter(|feature| other.features.contains(feature));
        Self { family, model, stepping, features: features.cloned().collect() }
    }
}

/// The features that levels 2 to 4 add; every CPU has level 1. From the System V ABI, AMD64
/// supplement, 3.1.1, without the features of QEMU's most basic CPU model.
const LEVELS: [&[&str]; 3] = [
    &["popcnt", "sse4.1", "sse4.2", "ssse3"],
    &["abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"],
    &["avx512bw", "avx512cd", "avx512dq", "avx512f", "avx512vl"],
];

impl Cpu {
    pub fn new<'a>(vendor: &str, features: impl IntoIterator<Item = &'a str>) -> Self {
        let all: BTreeSet<&str> = features.into_iter().collect();
        let levels =
            LEVELS.iter().take_while(|adds| adds.iter().all(|feature| all.contains(feature)));
        let levels = levels.count();
        let extra = all
            .into_iter()
            .filter(|feature| !features_up_to(levels).any(|known| known == *feature));

        Self {
            vendor: vendor.to_owned(),
            level: u8::try_from(levels + 1).unwrap_or(1),
            features: extra.map(str::to_owned).collect(),
            kvm: None,
        }
    }

    /// Every feature by its name.
    pub fn all(&self) -> BTreeSet<&str> {
        let levels = usize::from(self.level.saturating_sub(1));
        features_up_to(levels).chain(self.features.iter().map(String::as_str)).collect()
    }

    /// The paravirtual features.
    pub fn kvm_features(&self) -> impl Iterator<Item = &str> {
        self.kvm.iter().flat_map(|kvm| &kvm.features).map(String::as_str)
    }

    /// The features of `other` that this CPU lacks.
    pub fn lacks<'a>(&self, other: &'a Self) -> Vec<&'a str> {
        let mut own = self.all();
        own.extend(self.kvm_features());
        let wanted = other.all().into_iter().chain(other.kvm_features());
        wanted.filter(|feature| !own.contains(feature)).collect()
    }

    /// The features common to this CPU and all `others` of the same vendor. Running guests never
    /// migrate between vendors.
    pub fn in_common<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut common = self.all();
        let mut kvm = self.kvm.clone();
        for other in others.into_iter().filter(|other| other.vendor == self.vendor) {
            let other_features = other.all();
            common.retain(|feature| other_features.contains(feature));
            kvm = kvm.zip(other.kvm.as_ref()).map(|(own, other)| own.in_common(other));
        }
        Self { kvm, ..Self::new(&self.vendor, common) }
    }
}

/// The features of the first `levels` levels above level 1.
fn features_up_to<'a>(levels: usize) -> impl Iterator<Item = &'a str> {
    LEVELS.iter().take(levels).flat_map(|adds| adds.iter().copied())
}

impl fmt::Display for Cpu {
    /// `x86-64-v3 aes adx`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x86-64-v{}", self.level)?;
        self.features.iter().try_for_each(|feature| write!(f, " {feature}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(level: usize, more: &[&str]) -> Cpu {
        Cpu::new("AuthenticAMD", features_up_to(level - 1).chain(more.iter().copied()))
    }

    #[test]
    fn level_implies_its_features() {
        let new = cpu(3, &["aes"]);
        assert_eq!(new.to_string(), "x86-64-v3 aes");
        assert!(new.all().contains("avx2") && new.all().contains("ssse3"));
        // With a partial level, the remaining features are listed by name.
        let gap =
            Cpu::new("AuthenticAMD", new.all().into_iter().filter(|feature| *feature != "avx2"));
        assert_eq!((gap.level, gap.features.len()), (2, 9));
        assert_eq!(gap.lacks(&new), ["avx2"]);
        assert!(new.lacks(&gap).is_empty());
    }

    #[test]
    fn baseline_has_the_oldest_family_unless_a_node_reports_none() {
        let real = |family, features: &[&str]| {
            let features = features.iter().map(ToString::to_string).collect();
            Cpu { kvm: Some(KvmCpu { family, model: 1, stepping: 0, features }), ..cpu(3, &[]) }
        };
        let (new, old) = (real(25, &["kvm-pv-eoi", "kvm-pv-ipi"]), real(23, &["kvm-pv-eoi"]));
        assert_eq!(new.in_common([&old]), old);
        assert_eq!(old.lacks(&new), ["kvm-pv-ipi"]);
        assert_eq!(new.in_common([&cpu(3, &[]), &old]), cpu(3, &[]));
    }

    #[test]
    fn baseline_is_the_common_features_of_one_vendor() {
        let (own, old) = (cpu(4, &["aes", "sha-ni"]), cpu(2, &["aes", "avx", "rdrand"]));
        let other = Cpu { vendor: "GenuineIntel".into(), ..cpu(1, &[]) };
        assert_eq!(own.in_common([&old, &other]), cpu(2, &["aes", "avx"]));
        assert_eq!(own.in_common([]), own);
    }
}
