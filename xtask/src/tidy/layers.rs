//! Checks that each crate depends only on crates in lower layers.

use crate::workspace::{Dependency, Package};

/// The layer of each crate. `dev-dependencies` are exempt.
const LAYERS: &[(&str, i8)] = &[
    ("novacron-xml", -1),
    ("novacron-base", 0),
    ("novacron-fuzz", 0),
    ("novacron-http", 0),
    ("novacron-model", 0),
    ("novacron-import", 0),
    ("novacron-ml", 0),
    ("novacron-tsdb", 0),
    ("novacron-store", 1),
    ("novacron-driver", 1),
    ("novacron-client", 1),
    ("novacron-pki", 1),
    ("novacron-bmc", 1),
    ("novacron-ldap", 1),
    ("novacron-trace", 1),
    ("novacron-backup", 1),
    ("novacron-guestfs", 1),
    ("novacron-proxy", 1),
    ("novacron-lab", 1),
    ("novacron-access", 2),
    ("novacron-analytics", 2),
    ("novacron-cli", 2),
    ("novacron-terraform", 2),
    ("novacron-validator", 2),
    ("novacron-control", 2),
    ("novacron-history", 2),
    ("novacron-raft", 2),
    ("novacron-replication", 2),
    ("novacron-storage", 2),
    ("novacron-host", 2),
    ("novacron-network", 2),
    ("novacron-agent", 3),
    ("novacron-api", 3),
    ("novacron-alerting", 3),
    ("novacron-remote-hypervisors", 3),
    ("novacron-driver-vsphere", 3),
    ("novacron-raft-sim", 3),
    ("novacron-driver-qemu", 3),
    ("novacron-driver-container", 3),
    ("novacron-driver-containerd", 4),
    ("novacron-driver-docker", 4),
    ("novacron-driver-sim", 3),
    ("novacron-driver-xen", 3),
    ("novacron-driver-hyperv", 3),
    ("novacron-leader", 4),
    ("novacron-sim", 4),
    ("novacron-bench", 5),
    ("novacron-cluster", 5),
    ("novacron-metrics", 6),
    ("novacron-node-services", 6),
    ("novacron", 7),
    ("xtask", 8),
];

/// Dependencies that the layers alone would allow but the design does not.
const FORBIDDEN: &[(&str, &str)] = &[
    ("novacron-storage", "novacron-store"),
    ("novacron-network", "novacron-store"),
    ("novacron-driver-qemu", "novacron-store"),
    ("novacron-driver-container", "novacron-store"),
    ("novacron-driver-sim", "novacron-store"),
    ("novacron-storage", "novacron-driver"),
    ("novacron-network", "novacron-driver"),
    ("novacron-host", "novacron-driver"),
    ("novacron-control", "novacron-driver"),
    ("novacron-api", "novacron-driver"),
    ("novacron-api", "novacron-storage"),
    ("novacron-api", "novacron-network"),
    ("novacron-host", "novacron-store"),
    ("novacron-cli", "novacron-store"),
    // These two also build on macOS and Windows.
    ("novacron-client", "novacron-base"),
    ("novacron-terraform", "novacron-base"),
    ("novacron-pki", "novacron-store"),
    ("novacron-agent", "novacron-pki"),
    ("novacron-control", "novacron-host"),
    ("novacron-agent", "novacron-control"),
    ("novacron-agent", "novacron-raft"),
    ("novacron-api", "novacron-raft"),
    ("novacron-api", "novacron-host"),
    ("novacron-sim", "novacron-raft"),
    ("novacron-sim", "novacron-raft-sim"),
    ("novacron-cluster", "novacron-raft-sim"),
    ("novacron-metrics", "novacron-raft-sim"),
    ("novacron-node-services", "novacron-raft-sim"),
    ("novacron", "novacron-raft-sim"),
];

pub fn violations(packages: &[Package]) -> Vec<String> {
    packages.iter().flat_map(package_violations).collect()
}

fn package_violations(package: &Package) -> Vec<String> {
    let Some(own_layer) = layer(&package.name) else {
        return vec![format!("crate {} has no layer; add it to tidy/layers.rs", package.name)];
    };
    let built =
        package.dependencies.iter().filter(|dependency| dependency.kind.as_deref() != Some("dev"));
    built
        .filter(|dependency| {
            layer(&dependency.name).is_some_and(|other_layer| other_layer >= own_layer)
                || is_forbidden(package, dependency)
        })
        .map(|dependency| format!("crate {} must not use {}", package.name, dependency.name))
        .collect()
}

fn layer(name: &str) -> Option<i8> {
    LAYERS.iter().find(|(krate, _)| *krate == name).map(|(_, layer)| *layer)
}

fn is_forbidden(package: &Package, dependency: &Dependency) -> bool {
    FORBIDDEN.iter().any(|(from, to)| *from == package.name && *to == dependency.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, uses: &str) -> Package {
        let dependency = Dependency { name: uses.into(), ..Dependency::default() };
        Package { name: name.into(), dependencies: vec![dependency], ..Package::default() }
    }

    #[test]
    fn a_crate_uses_lower_layers_only() {
        assert!(package_violations(&package("novacron-control", "novacron-store")).is_empty());
        assert_eq!(package_violations(&package("novacron-store", "novacron-control")).len(), 1);
        assert_eq!(package_violations(&package("novacron-control", "novacron-host")).len(), 1);
        assert_eq!(package_violations(&package("newcomer", "serde")).len(), 1);
    }
}
