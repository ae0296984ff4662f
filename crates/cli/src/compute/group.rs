//! `novacron group …`

use clap::{Args, ValueEnum};
use novacron_model::compute::group::{GroupPolicy, GroupSpec, GroupTopology};
use novacron_model::{Group, Object};

use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, text};
use crate::verbs::{Help, Resource};

impl Resource for Group {
    const HELP: Help = Help {
        placeholder: "GROUP",
        create: "Create an affinity or anti-affinity placement group",
        list: "List placement groups",
        set: "Change a group's rule or labels; does not move VMs",
        delete: "Delete groups that have no VMs",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Policy", |group| text(&group.spec.policy).replace('_', "-")),
        Column::new("Domain", |group| text(&group.spec.over) + "s"),
        Column::new("Rule", |group| rule(group.spec.preferred).to_owned()),
        Column::number("VMs", |group| text(&group.status.vms)),
        Column::new("Violation", |group| text(&group.status.reason)),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SetFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<GroupSpec>> {
        let mut spec = Partial::<GroupSpec>::new();
        spec.set(field!(policy), GroupPolicy::from(flags.policy));
        spec.set(field!(over), GroupTopology::from(flags.over));
        spec.set(field!(preferred), flags.prefer);
        Ok(spec)
    }

    fn set_spec(flags: &SetFlags) -> Result<Partial<GroupSpec>> {
        let mut spec = Partial::<GroupSpec>::new();
        spec.set_some(field!(preferred), flags.strict.map(|strict| !strict));
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// Placement policy for the group's VMs
    #[arg(long, value_enum)]
    policy: Policy,
    /// Failure domain that the policy applies to
    #[arg(long, value_enum, default_value_t = Over::Node)]
    over: Over,
    /// Make the rule a preference: violate it rather than leave a VM unscheduled
    #[arg(long)]
    prefer: bool,
}

#[derive(Debug, Clone, Args)]
pub struct SetFlags {
    /// Leave a VM unscheduled rather than violate the rule
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    strict: Option<bool>,
}

fn rule(preferred: bool) -> &'static str {
    if preferred { "preferred" } else { "strict" }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Policy {
    /// Run the VMs on the same node or in the same zone
    Affinity,
    /// Run the VMs on different nodes or in different zones
    AntiAffinity,
}

impl From<Policy> for GroupPolicy {
    fn from(flag: Policy) -> Self {
        match flag {
            Policy::Affinity => Self::Affinity,
            Policy::AntiAffinity => Self::AntiAffinity,
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Over {
    Node,
    Zone,
}

impl From<Over> for GroupTopology {
    fn from(flag: Over) -> Self {
        match flag {
            Over::Node => Self::Node,
            Over::Zone => Self::Zone,
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;
    use crate::table;

    #[test]
    fn group_list_shows_violations() {
        let group = json!({"meta": {"name": "db", "created": "1970-01-01T00:00:00Z"},
            "spec": {"policy": "anti_affinity", "over": "node", "preferred": false},
            "status": {"vms": 3, "reason": "2 of its VMs are on node \"n1\""}});
        expect![[r#"
            NAME  POLICY         DOMAIN  RULE    VMS  VIOLATION                      AGE
            db    anti-affinity  nodes   strict    3  2 of its VMs are on node "n1"  60m"#]]
        .assert_eq(&table::list(Group::COLUMNS, &[fixture(group)], Time(3_600_000)));
        assert_eq!(rule(true), "preferred");
    }
}
