//! `novacron pool …`

use clap::Args;
use novacron_model::{Object, Pool};
use serde::Serialize;

use crate::table::{Column, lines, size, text};
use crate::verbs::{Help, NoFlags, Resource};

impl Resource for Pool {
    const HELP: Help = Help {
        placeholder: "POOL",
        create: "Create a directory-backed storage pool",
        list: "List pools",
        set: "Change the labels of a pool",
        delete: "Delete empty pools",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |pool| text(&pool.status.state)),
        Column::detail("Reason", |pool| text(&pool.status.reason)),
        Column::new("Kind", |pool| text(&pool.spec.kind)),
        Column::number("Size", |pool| size(pool.status.usage.as_ref().map(|usage| usage.total))),
        Column::number("Provisioned", |pool| size(pool.status.provisioned)),
        Column::number("Free", |pool| size(pool.status.usage.as_ref().map(|usage| usage.free))),
        Column::new("Path", path),
        Column::new("Nodes", ready_nodes),
        Column::detail("On nodes", nodes),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = NoFlags;
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct CreateFlags {
    /// Absolute path on each node [default: inside the node's data directory]
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Mark the directory as shared storage that all nodes mount, such as an NFS export
    #[arg(long, requires = "path")]
    shared: bool,
}

/// The directory that the nodes report, or else the one in the spec.
fn path(pool: &Object<Pool>) -> String {
    match &pool.status.usage {
        Some(usage) if !usage.path.is_empty() => usage.path.clone(),
        _ => text(&pool.spec.path),
    }
}

/// Counts the nodes that can use the pool, out of those that have reported.
fn ready_nodes(pool: &Object<Pool>) -> String {
    let nodes = &pool.status.nodes;
    let ready = nodes.iter().filter(|node| node.usage.error.is_none()).count();
    let shared = if pool.spec.shared { ", shared" } else { "" };
    format!("{ready} of {}{shared}", nodes.len())
}

/// The status reported by each node, one per line.
fn nodes(pool: &Object<Pool>) -> String {
    lines(pool.status.nodes.iter().map(|report| match &report.usage.error {
        Some(error) => format!("{}: {error}", report.node),
        None => format!("{}: {} free", report.node, report.usage.free),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn a_pool_counts_the_nodes_that_reach_it() {
        let pool = fixture(json!({"spec": {"shared": true}, "status": {"nodes": [
            {"node": "a", "usage": {"path": "/srv/nfs", "total": 4096, "free": 1024}},
            {"node": "c", "usage": {"path": "", "total": 0, "free": 0, "error": "not there"}}]}}));
        assert_eq!(ready_nodes(&pool), "1 of 2, shared");
        assert_eq!(nodes(&pool), "a: 1 KiB free\nc: not there");
        assert_eq!(ready_nodes(&fixture(json!({"spec": {}}))), "0 of 0");
    }
}
