//! The operations that act on objects of another kind for their caller.
//!
//! Such an operation also requires the permission for that action. Otherwise a custom role with
//! only `scaling-group:create`, for example, could create VMs.

use crate::Permission;

/// A kind, some of its verbs, and the kind and verb that those also require.
const PREREQUISITES: &[(&str, &[&str], (&str, &str))] = &[
    // A template copies a VM's user data and disks, and defines what its members run.
    ("template", &["create", "update"], ("vm", "update")),
    ("template", &["launch"], ("vm", "create")),
    // A template is shared and accepted with its images.
    ("template", &["share"], ("image", "share")),
    ("template", &["accept"], ("image", "accept")),
    ("vm", &["add-disk"], ("volume", "create")),
    // A move takes the VM and its data away from the project.
    ("vm", &["move"], ("vm", "delete")),
    ("vm", &["move"], ("vm", "export")),
    ("vm", &["move"], ("volume", "delete")),
    ("scaling-group", &["create", "update"], ("vm", "create")),
    ("scaling-group", &["update", "delete"], ("vm", "delete")),
    ("backup", &["restore"], ("vm", "create")),
    ("boot-test", &["create"], ("vm", "create")),
    ("dr-plan", &["test", "failover"], ("vm", "create")),
    // A replication sends the data of VMs to another cluster, and `discard` overwrites it.
    ("replication", &["create", "update"], ("vm", "export")),
    ("replication", &["discard"], ("vm", "delete")),
    ("bulk-import", &["start"], ("vm", "create")),
    ("bulk-import", &["delete"], ("vm", "delete")),
    ("backup-policy", &["create", "update", "prune"], ("backup", "delete")),
    ("backup-policy", &["preview-prune"], ("backup", "read")),
    ("volume", &["archive"], ("backup", "create")),
    // Alerts show the labels and values of the project's series.
    ("alert-rule", &["create", "update"], ("vm", "read")),
];

impl Permission {
    /// The other permissions that a caller needs in the same scope to use this one.
    pub fn prerequisites(self) -> impl Iterator<Item = Self> {
        let (kind, verb) = self.name();
        let rows = PREREQUISITES.iter().filter(move |row| row.0 == kind && row.1.contains(&verb));
        rows.filter_map(|(_, _, (kind, verb))| Self::find(kind, verb))
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::identity::permission::ROLES;

    use super::*;
    use crate::{Permissions, Reach};

    #[test]
    fn built_in_roles_have_the_prerequisites_of_their_permissions() {
        for (kind, verbs, (other_kind, other_verb)) in PREREQUISITES {
            let other = Permission::find(other_kind, other_verb).unwrap();
            for verb in *verbs {
                let permission = Permission::find(kind, verb).unwrap();
                assert!(permission.prerequisites().any(|it| it == other));
                for role in ROLES {
                    let granted = Permissions::of_role(role, Reach::Project).unwrap();
                    assert!(!granted.has(permission) || granted.has(other), "{role}: {permission}");
                }
            }
        }
    }
}
