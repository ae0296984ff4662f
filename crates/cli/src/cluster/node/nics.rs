//! `node nics`: the network interfaces of the hosts.

use novacron_model::network::host_nic::HostNic;
use novacron_model::{Node, Object};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::NOUN;
use crate::client::now;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, text};
use crate::verbs::ListArgs;
use crate::verbs::list::objects;

#[derive(Serialize, Deserialize)]
struct NodeNic {
    node: String,
    #[serde(flatten)]
    nic: HostNic,
}

const COLUMNS: &[Column<NodeNic>] = &[
    Column::new("Node", |row| text(&row.node)),
    Column::new("NIC", |row| text(&row.nic.name)),
    Column::new("MAC", |row| text(&row.nic.mac)),
    Column::new("Link", |row| text(&row.nic.link)),
    Column::number("Mbit/s", |row| text(&row.nic.speed_mbps)),
    Column::new("Use", |row| text(&row.nic.usage)),
    Column::new("Used by", |row| text(&row.nic.used_by)),
];

pub async fn list(session: &Session, name: Option<String>) -> Result<()> {
    let nodes = match name {
        Some(name) => vec![session.read(&NOUN, &name).await?],
        None => objects(session, &NOUN.collection(""), &ListArgs::default(), |_| true).await?,
    };
    let mut rows = Vec::new();
    for node in &nodes {
        let Object::<Node> { meta, status, .. } = decode(node)?;
        let nics = status.report.into_iter().flat_map(|report| report.nics);
        rows.extend(nics.map(|nic| NodeNic { node: meta.name.clone(), nic }));
    }
    session.print(&json!(rows), |rows: &Vec<NodeNic>| match rows.as_slice() {
        [] => "no node reports a NIC".to_owned(),
        rows => table::list(COLUMNS, rows, now()),
    })
}
