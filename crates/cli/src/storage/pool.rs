//! `novacron pool …`

use clap::Subcommand;
use novacron_model::Pool;
use serde_json::{Value, json};

use crate::args::{LabelArgs, WaitArgs, draft, put};
use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, age, labels, size, text};
use crate::task;
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Pool>(&[
    Column::new("Name", |pool, _| text(pool, "/meta/name")),
    Column::new("State", |pool, _| text(pool, "/status/state")),
    Column::detail("Reason", |pool, _| text(pool, "/status/reason")),
    Column::new("Kind", |pool, _| text(pool, "/spec/kind")),
    Column::new("Size", |pool, _| size(pool, "/status/usage/total")).right(),
    Column::new("Free", |pool, _| size(pool, "/status/usage/free")).right(),
    Column::new("Path", path),
    Column::new("Nodes", |pool, _| reached(pool)),
    Column::detail("On nodes", |pool, _| nodes(pool)),
    Column::new("Age", |pool, now| age(pool, "/meta/created", now)).right(),
    Column::detail("Labels", |pool, _| labels(pool)),
    Column::detail("Owner", |pool, _| text(pool, "/meta/owner")),
    Column::detail("UID", |pool, _| text(pool, "/meta/uid")),
]);

/// The directory that the nodes report, or else the one in the spec.
fn path(pool: &Value, _: novacron_model::Time) -> String {
    match text(pool, "/status/usage/path").as_str() {
        NONE => text(pool, "/spec/path"),
        path => path.to_owned(),
    }
}

/// The per-node status reports.
fn told(pool: &Value) -> &[Value] {
    let nodes = pool.pointer("/status/nodes").and_then(Value::as_array);
    nodes.map(Vec::as_slice).unwrap_or_default()
}

/// Counts the nodes that can use the pool, out of those that have reported.
fn reached(pool: &Value) -> String {
    let (nodes, works) = (told(pool), |node: &&Value| node.pointer("/usage/error").is_none());
    let shared = if pool.pointer("/spec/shared") == Some(&json!(true)) { ", shared" } else { "" };
    format!("{} of {}{shared}", nodes.iter().filter(works).count(), nodes.len())
}

/// The status reported by each node, one per line.
fn nodes(pool: &Value) -> String {
    let line = |node: &Value| {
        let said = match text(node, "/usage/error") {
            error if error != NONE => error,
            _ => format!("{} free", size(node, "/usage/free")),
        };
        format!("{}: {said}", text(node, "/node"))
    };
    told(pool).iter().map(line).collect::<Vec<_>>().join("\n")
}

#[derive(Debug, Clone, Subcommand)]
pub enum PoolCommand {
    /// Create a directory-backed storage pool
    Create {
        /// Name of the pool
        #[arg(value_name = "POOL")]
        name: String,
        /// Absolute path on each node [default: inside the node's data directory]
        #[arg(long, value_name = "DIR")]
        path: Option<String>,
        /// Mark the directory as shared storage that all nodes mount, such as an NFS export
        #[arg(long, requires = "path")]
        shared: bool,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List pools
    List(ListArgs),
    /// Show one pool
    Show {
        /// Name of the pool
        #[arg(value_name = "POOL")]
        name: String,
    },
    /// Change the labels of a pool
    Set {
        /// Name of the pool
        #[arg(value_name = "POOL")]
        name: String,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a pool in your text editor
    Edit {
        /// Name of the pool
        #[arg(value_name = "POOL")]
        name: String,
    },
    /// Delete empty pools
    Delete(DeleteArgs),
}

pub async fn run(session: &Session, command: PoolCommand) -> Result<()> {
    match command {
        PoolCommand::Create { name, path, shared, labels } => {
            let mut spec = json!({"kind": "dir"});
            put(&mut spec, "path", path);
            put(&mut spec, "shared", shared.then_some(true));
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            let sentence = format!("{} created", NOUN.display_name(&name));
            let wait = WaitArgs::default();
            task::wait_and_report(session, answer, &wait, &sentence, Some((&NOUN, &name))).await
        }
        PoolCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        PoolCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        PoolCommand::Set { name, labels } => {
            set::set(session, &NOUN, &name, &labels, json!({})).await
        }
        PoolCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        PoolCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_counts_the_nodes_that_reach_it() {
        let pool = json!({"spec": {"shared": true}, "status": {"nodes": [
            {"node": "a", "usage": {"path": "/srv/nfs", "total": 4096, "free": 1024}},
            {"node": "c", "usage": {"path": "", "total": 0, "free": 0, "error": "not there"}}]}});
        assert_eq!(reached(&pool), "1 of 2, shared");
        assert_eq!(nodes(&pool), "a: 1 KiB free\nc: not there");
        assert_eq!(reached(&json!({"spec": {}})), "0 of 0");
    }
}
