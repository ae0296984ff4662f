//! The areas of the nightly run. The command line and the nightly workflow both read this list.

use std::path::Path;

use super::phases::{self, Phase};

const JOURNEYS: &str = "crates/novacron/tests/journeys";
const BROWSER_TESTS: &str = "console/e2e";

/// A part of the nightly run. The journey module and the folder of browser tests that have its name
/// belong to it without being listed.
pub struct Area {
    pub name: &'static str,
    pub covers: &'static str,
    /// The packages whose tests belong to it.
    packages: &'static [&'static str],
    /// A nextest filter for its other tests.
    other_tests: Option<&'static str>,
    /// Its own phases run the tests of its packages, so the phase "Rust tests" leaves them out.
    runs_own_tests: bool,
    /// The phases before the browser tests and the Rust tests.
    pub before: &'static [Phase],
    /// The phases after them.
    pub after: &'static [Phase],
}

const DEFAULTS: Area = Area {
    name: "",
    covers: "",
    packages: &[],
    other_tests: None,
    runs_own_tests: false,
    before: &[],
    after: &[],
};

pub const AREAS: &[Area] = &[
    Area {
        name: "api",
        covers: "The API, the CLI and the model, and fuzzing from the OpenAPI document",
        packages: &["novacron-api", "novacron-cli", "novacron-client", "novacron-model"],
        before: &[phases::FUZZ_API],
        ..DEFAULTS
    },
    Area {
        name: "automation",
        covers: "The Terraform provider in OpenTofu, the Ansible collection and the Python package",
        packages: &["novacron-terraform"],
        before: &[phases::BUILD_PYTHON_CLIENTS, phases::OPENTOFU_TESTS],
        ..DEFAULTS
    },
    Area {
        name: "autoscaling",
        covers: "Templates, scaling policies, and real guests that follow a periodic load",
        other_tests: Some("test(/autoscaling|scaling_|^templates::|^demand::/)"),
        ..DEFAULTS
    },
    Area {
        name: "backup",
        covers: "Backups and restores of VMs, the backup engine, S3, and 20,000 random steps",
        packages: &["novacron-backup", "novacron-guestfs"],
        before: &[
            phases::BUILD_RELEASE_0_3,
            phases::BUILD_RELEASE_0_4,
            phases::S3_TESTS,
            phases::SEAWEEDFS_TESTS,
        ],
        ..DEFAULTS
    },
    Area {
        name: "sites",
        covers: "Replication between two clusters, with failovers, crashes and random steps",
        packages: &["novacron-replication"],
        before: &[phases::INSTALL_STORAGE, phases::BUILD_RELEASE_0_4],
        ..DEFAULTS
    },
    Area {
        name: "cluster",
        covers: "Raft, membership, workers, partitions, failover, power cuts and power fencing",
        packages: &[
            "novacron-bmc",
            "novacron-cluster",
            "novacron-leader",
            "novacron-pki",
            "novacron-raft",
            "novacron-raft-sim",
            "novacron-store",
        ],
        before: &[
            phases::BUILD_RELEASE_0_3,
            phases::BUILD_RELEASE_0_4,
            phases::REDFISH_TESTS,
            phases::REDFISH_RECORDINGS,
        ],
        ..DEFAULTS
    },
    Area {
        name: "compute",
        covers: "VM lifecycle, virtual hardware, the QEMU driver and the agent",
        packages: &[
            "novacron-agent",
            "novacron-driver",
            "novacron-driver-qemu",
            "novacron-driver-sim",
        ],
        before: &[phases::BUILD_CLOUD_IMAGE],
        ..DEFAULTS
    },
    Area {
        name: "console",
        covers: "Navigation, lists, keyboard use, accessibility and the size of the scripts",
        before: &[phases::CHECK_CONSOLE],
        ..DEFAULTS
    },
    Area {
        name: "containers",
        covers: "The containerd and Docker drivers, against Debian's engines and registry",
        packages: &[
            "novacron-driver-container",
            "novacron-driver-containerd",
            "novacron-driver-docker",
        ],
        before: &[phases::BUILD_TEST_HOST],
        ..DEFAULTS
    },
    Area {
        name: "fuzz",
        covers: "Damaged images, VM definitions, backups, metrics, series files, NBD, HTTP and PROXY",
        packages: &["novacron-fuzz"],
        other_tests: Some("test(/(^|::)fuzz::/)"),
        ..DEFAULTS
    },
    Area {
        name: "hosts",
        covers: "Uplinks, the data network, updates, the shutdown, host health and support bundles",
        other_tests: Some("test(/^host_operations::/)"),
        before: &[phases::SMART_RECORDINGS],
        ..DEFAULTS
    },
    Area {
        name: "hyperv",
        covers: "The Hyper-V driver, against WinRM recordings and in PowerShell",
        packages: &["novacron-driver-hyperv"],
        before: &[phases::WINRM_RECORDINGS, phases::POWERSHELL_TESTS],
        ..DEFAULTS
    },
    Area {
        name: "identity",
        covers: "Authentication, single sign-on, LDAP, RBAC, tenants, secrets and the audit log",
        packages: &["novacron-access", "novacron-ldap", "novacron-history"],
        before: &[phases::SAMBA_TESTS],
        ..DEFAULTS
    },
    Area {
        name: "import",
        covers: "VMs of other hypervisors, and the definitions of public projects",
        packages: &["novacron-import", "novacron-xml"],
        before: &[phases::PUBLIC_DEFINITIONS],
        ..DEFAULTS
    },
    Area {
        name: "integrity",
        covers: "Guests that verify their writes during snapshots, backups, moves and migrations",
        before: &[phases::INSTALL_STORAGE, phases::UNPACK_QEMU_BUILDS],
        ..DEFAULTS
    },
    Area { name: "large", covers: "Terabyte disks and guests, and slow backups", ..DEFAULTS },
    Area {
        name: "metrics",
        covers: "The time-series store, PromQL, the Prometheus API and remote write",
        packages: &["novacron-metrics", "novacron-tsdb"],
        before: &[phases::PROMQL_CASES],
        ..DEFAULTS
    },
    Area { name: "migration", covers: "Live migration, with crashes at each step", ..DEFAULTS },
    Area {
        name: "monitoring",
        covers: "Alerts, traces, dashboards, anomalies, forecasts and models",
        packages: &["novacron-alerting", "novacron-analytics", "novacron-ml", "novacron-trace"],
        ..DEFAULTS
    },
    Area {
        name: "network",
        covers: "Managed networks, security groups, floating IPs, bridges and port forwards",
        packages: &["novacron-network", "novacron-proxy"],
        before: &[phases::INSTALL_STORAGE],
        ..DEFAULTS
    },
    Area {
        name: "node",
        covers: "Settings, logs, state backups, daemon crashes and full disks",
        packages: &["novacron-base", "novacron-host", "novacron-http", "novacron-node-services"],
        other_tests: Some("package(novacron) - binary(journeys)"),
        ..DEFAULTS
    },
    Area {
        name: "release",
        covers: "Compatibility, upgrades, packages, the README's commands, KVM, the demo, the \
                 container image and licences",
        packages: &["novacron-bench", "novacron-lab", "xtask"],
        before: &[
            phases::BUILD_OPTIMIZED,
            phases::BUILD_RELEASES,
            phases::BUILD_TEST_HOST,
            phases::AUDIT,
            phases::BUILD_CLOUD_IMAGE,
        ],
        after: &[phases::DEMO, phases::CARGO_INSTALL, phases::DEPLOYMENTS],
        ..DEFAULTS
    },
    Area {
        name: "replication",
        covers: "Replicated pools with real DRBD on nested test hosts",
        before: &[phases::INSTALL_REPLICATION, phases::BUILD_OPTIMIZED],
        ..DEFAULTS
    },
    Area {
        name: "san",
        covers: "SAN pools with real iSCSI, NVMe/TCP, multipath and LVM on nested test hosts",
        before: &[phases::SAN_TESTS, phases::BUILD_OPTIMIZED],
        ..DEFAULTS
    },
    Area {
        name: "simulation",
        covers: "1,000 simulation runs, injected bugs, crashes in migrations, and the planners",
        packages: &["novacron-control", "novacron-sim"],
        runs_own_tests: true,
        before: &[phases::SIMULATION, phases::SIMULATION_WITH_ASSERTIONS],
        ..DEFAULTS
    },
    Area {
        name: "soak",
        covers: "An hour of mixed work with killed daemons, in which nothing may grow",
        before: &[phases::BUILD_OPTIMIZED, phases::SOAK],
        ..DEFAULTS
    },
    Area {
        name: "storage",
        covers: "Images, volumes, snapshots, clones, exports, moves, tiering, Ceph and LVM",
        packages: &["novacron-storage"],
        before: &[phases::INSTALL_STORAGE],
        ..DEFAULTS
    },
    Area {
        name: "validation",
        covers: "The guide to production, and the acceptance test with planted faults and a failover",
        packages: &["novacron-validator"],
        before: &[phases::BUILD_OPTIMIZED, phases::BUILD_CLUSTER_HOST],
        ..DEFAULTS
    },
    Area {
        name: "vsphere",
        covers: "Remote hypervisors, the vSphere driver and import plans, against the govmomi simulator",
        packages: &["novacron-driver-vsphere", "novacron-remote-hypervisors"],
        other_tests: Some("test(/^hypervisors::/)"),
        after: &[phases::VIRT_V2V_TESTS],
        ..DEFAULTS
    },
    Area {
        name: "xen",
        covers: "The Xen driver, on real Xen in the nested test host",
        packages: &["novacron-driver-xen"],
        before: &[phases::XEN_CONTRACT],
        ..DEFAULTS
    },
];

pub fn find(name: &str) -> Result<&'static Area, String> {
    AREAS.iter().find(|area| area.name == name).ok_or_else(|| {
        let names: Vec<&str> = AREAS.iter().map(|area| area.name).collect();
        format!("there is no such area; the areas are {}", names.join(", "))
    })
}

/// The nextest filter of the phase "Rust tests" when all areas run.
pub fn full_filter() -> String {
    let left_out = AREAS.iter().filter(|area| area.runs_own_tests).flat_map(Area::package_filters);
    format!("not ({})", left_out.collect::<Vec<_>>().join(" + "))
}

impl Area {
    pub fn has_browser_tests(&self, root: &Path) -> bool {
        root.join(BROWSER_TESTS).join(self.name).is_dir()
    }

    fn has_journeys(&self, root: &Path) -> bool {
        let module = root.join(JOURNEYS).join(self.name);
        module.is_dir() || module.with_extension("rs").is_file()
    }

    /// The nextest filter of its phase "Rust tests". An area without such tests has none, because
    /// nextest fails if it selects nothing.
    pub fn filter(&self, root: &Path) -> Option<String> {
        let mut terms = Vec::new();
        if self.has_journeys(root) {
            terms.push(format!("(binary(journeys) & test(/^{}::/))", self.name));
        }
        if !self.runs_own_tests {
            terms.extend(self.package_filters());
        }
        terms.extend(self.other_tests.map(|filter| format!("({filter})")));
        (!terms.is_empty()).then(|| terms.join(" + "))
    }

    fn package_filters(&self) -> impl Iterator<Item = String> {
        self.packages.iter().map(|package| format!("package({package})"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tidy::root;
    use crate::workspace;

    /// The names that are neither an area nor the folder of shared fixtures.
    fn without_area<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
        names.filter(|name| *name != "support" && find(name).is_err()).collect()
    }

    #[test]
    fn every_journey_module_belongs_to_an_area() {
        let main = fs::read_to_string(root().join(JOURNEYS).join("main.rs")).unwrap();
        let modules = main.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
        assert!(modules.clone().any(|module| module == "compute"));
        let missing = without_area(modules);
        assert!(missing.is_empty(), "no nightly area runs the journeys in {missing:?}");
    }

    #[test]
    fn every_folder_of_browser_tests_belongs_to_an_area() {
        let entries = fs::read_dir(root().join(BROWSER_TESTS)).unwrap().map(Result::unwrap);
        let folders = entries.filter(|entry| entry.path().is_dir());
        let names: Vec<_> = folders.map(|entry| entry.file_name().into_string().unwrap()).collect();
        let missing = without_area(names.iter().map(String::as_str));
        assert!(missing.is_empty(), "no nightly area runs the browser tests in {missing:?}");
    }

    #[test]
    fn every_package_belongs_to_one_area() {
        let packages = workspace::packages(&root()).unwrap();
        let mut existing: Vec<&str> = packages.iter().map(|package| &*package.name).collect();
        let mut listed: Vec<&str> = AREAS.iter().flat_map(|area| area.packages).copied().collect();
        // Its journeys are divided among the areas, and `node` has its other tests.
        listed.push("novacron");
        existing.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, existing, "add each package to one area in testing/areas.rs");
    }

    #[test]
    fn an_area_selects_its_journeys_and_packages() {
        let filter = |name| find(name).unwrap().filter(&root());
        let backup = "(binary(journeys) & test(/^backup::/)) + package(novacron-backup) \
            + package(novacron-guestfs)";
        assert_eq!(filter("backup").as_deref(), Some(backup));
        assert_eq!(filter("simulation"), None);
        assert_eq!(full_filter(), "not (package(novacron-control) + package(novacron-sim))");
    }
}
