//! `novacron what-if`: dry runs of a node failure or drain.

use clap::Subcommand;
use serde_json::Value;

use crate::cluster::node;
use crate::failure::Result;
use crate::output;
use crate::session::{Session, now};
use crate::table::{self, Column, NONE, text};

#[derive(Debug, Clone, Subcommand)]
pub enum WhatIf {
    /// Show where a node's VMs would be placed if the node failed
    NodeDown {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Show where a drain would migrate a node's VMs, and which cannot migrate
    NodeDrained {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
}

const VMS: &[Column] = &[
    Column::new("VM", |each, _| text(each, "/vm/name")),
    Column::new("Project", |each, _| text(each, "/vm/project")),
    Column::new("Target", |each, _| text(each, "/node")),
    Column::new("Reason", |each, _| text(each, "/reason")),
];

pub async fn run(session: &Session, what: WhatIf) -> Result<()> {
    let (name, what) = match what {
        WhatIf::NodeDown { name } => (name, "what-if-down"),
        WhatIf::NodeDrained { name } => (name, "what-if-drained"),
    };
    let path = format!("{}/{what}", node::NOUN.path(&session.project, &name));
    let rehearsal = session.client.get(&path).await?;
    output::value(session.format, &rehearsal, || format_dry_run(&rehearsal))
}

fn format_dry_run(rehearsal: &Value) -> String {
    let vms = rehearsal["vms"].as_array().map(Vec::as_slice).unwrap_or_default();
    let summary = text(rehearsal, "/summary");
    if vms.is_empty() {
        return summary;
    }
    let stuck = vms.iter().any(|each| text(each, "/reason") != NONE);
    let columns = if stuck { VMS } else { &VMS[..3] };
    format!("{summary}\n\n{}", table::list(columns, vms, now()))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn who_finds_no_other_node_says_why() {
        let mut rehearsal = json!({"summary": "1 of 2 VMs of node \"n1\" would fit on no other node", "vms": [
            {"vm": {"name": "db", "project": "default"}, "reason": "volume \"data\" is on node \"n1\""},
            {"vm": {"name": "web", "project": "team"}, "node": "n2"}]});
        expect![[r#"
            1 of 2 VMs of node "n1" would fit on no other node

            VM   PROJECT  TARGET  REASON
            db   default  -       volume "data" is on node "n1"
            web  team     n2      -"#]]
        .assert_eq(&format_dry_run(&rehearsal));
        rehearsal["vms"].as_array_mut().unwrap().remove(0);
        assert!(format_dry_run(&rehearsal).ends_with("TARGET\nweb  team     n2"));
    }
}
