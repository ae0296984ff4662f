//! `novacron group …`

use clap::{Args, ValueEnum};
use novacron_model::{Group, Object};
use serde::Serialize;
use serde_json::{Value, json};

use crate::failure::Result;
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

    fn set_spec(flags: &SetFlags) -> Result<Value> {
        Ok(flags.strict.map_or(json!({}), |strict| json!({"preferred": !strict})))
    }
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct CreateFlags {
    /// Placement policy for the group's VMs
    #[arg(long, value_enum)]
    policy: Policy,
    /// Failure domain that the policy applies to
    #[arg(long, value_enum, default_value_t = Over::Node)]
    over: Over,
    /// Make the rule a preference: violate it rather than leave a VM unscheduled
    #[arg(long)]
    #[serde(rename = "preferred")]
    prefer: bool,
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct SetFlags {
    /// Leave a VM unscheduled rather than violate the rule
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    strict: Option<bool>,
}

fn rule(preferred: bool) -> &'static str {
    if preferred { "preferred" } else { "strict" }
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Policy {
    /// Run the VMs on the same node or in the same zone
    Affinity,
    /// Run the VMs on different nodes or in different zones
    AntiAffinity,
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Over {
    Node,
    Zone,
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;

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
