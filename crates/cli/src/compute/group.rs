//! `novacron group …`

use clap::{Subcommand, ValueEnum};
use novacron_model::Group;
use serde_json::json;

use crate::args::{LabelArgs, WaitArgs, draft};
use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::task;
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Group>(&[
    Column::new("Name", |group, _| text(group, "/meta/name")),
    Column::new("Policy", |group, _| text(group, "/spec/policy").replace('_', "-")),
    Column::new("Domain", |group, _| text(group, "/spec/over") + "s"),
    Column::new("Rule", |group, _| rule(group["spec"]["preferred"] == true).to_owned()),
    Column::new("VMs", |group, _| text(group, "/status/vms")).right(),
    Column::new("Violation", |group, _| text(group, "/status/reason")),
    Column::new("Age", |group, now| age(group, "/meta/created", now)).right(),
    Column::detail("Labels", |group, _| labels(group)),
    Column::detail("Owner", |group, _| text(group, "/meta/owner")),
    Column::detail("UID", |group, _| text(group, "/meta/uid")),
]);

fn rule(preferred: bool) -> &'static str {
    if preferred { "preferred" } else { "strict" }
}

#[derive(Debug, Clone, Subcommand)]
pub enum GroupCommand {
    /// Create an affinity or anti-affinity placement group
    Create {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        name: String,
        /// Placement policy for the group's VMs
        #[arg(long, value_enum)]
        policy: Policy,
        /// Failure domain that the policy applies to
        #[arg(long, value_enum, default_value_t = Over::Node)]
        over: Over,
        /// Make the rule a preference: violate it rather than leave a VM unscheduled
        #[arg(long)]
        prefer: bool,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List placement groups
    List(ListArgs),
    /// Show one group
    Show {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        name: String,
    },
    /// Change a group's rule or labels; does not move VMs
    Set {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        name: String,
        /// Leave a VM unscheduled rather than violate the rule
        #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
        strict: Option<bool>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a group in your text editor
    Edit {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        name: String,
    },
    /// Delete groups that have no VMs
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Policy {
    /// Run the VMs on the same node or in the same zone
    Affinity,
    /// Run the VMs on different nodes or in different zones
    AntiAffinity,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Over {
    Node,
    Zone,
}

pub async fn run(session: &Session, command: GroupCommand) -> Result<()> {
    match command {
        GroupCommand::Create { name, policy, over, prefer, labels } => {
            let policy = match policy {
                Policy::Affinity => "affinity",
                Policy::AntiAffinity => "anti_affinity",
            };
            let over = match over {
                Over::Node => "node",
                Over::Zone => "zone",
            };
            let spec = json!({"policy": policy, "over": over, "preferred": prefer});
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            let sentence = format!("{} created", NOUN.display_name(&name));
            let wait = WaitArgs::default();
            task::wait_and_report(session, answer, &wait, &sentence, Some((&NOUN, &name))).await
        }
        GroupCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        GroupCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        GroupCommand::Set { name, strict, labels } => {
            let spec = strict.map_or(json!({}), |strict| json!({"preferred": !strict}));
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        GroupCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        GroupCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;

    use super::*;
    use crate::table;

    #[test]
    fn a_list_of_groups_says_whose_rule_is_broken() {
        let group = json!({"meta": {"name": "db", "created": "1970-01-01T00:00:00Z"},
            "spec": {"policy": "anti_affinity", "over": "node", "preferred": false},
            "status": {"vms": 3, "reason": "2 of its VMs are on node \"n1\""}});
        expect![[r#"
            NAME  POLICY         DOMAIN  RULE    VMS  VIOLATION                      AGE
            db    anti-affinity  nodes   strict    3  2 of its VMs are on node "n1"  60m"#]]
        .assert_eq(&table::list(NOUN.columns, &[group], Time(3_600_000)));
        assert_eq!(rule(true), "preferred");
    }
}
