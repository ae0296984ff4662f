//! `novacron version`: the client version, and the server version if the server is reachable.

use novacron_model::request::System;
use serde_json::json;

use crate::decode::decode;
use crate::failure::Result;
use crate::globals::Globals;
use crate::output;
use crate::session::Session;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Prints the versions. An unreachable server is not an error.
pub async fn run(globals: &Globals) -> Result<()> {
    let server = match Session::open(globals) {
        Ok(session) => session.client.get("/v1/system").await.ok(),
        Err(_) => None,
    };
    let shown = json!({"client": VERSION, "server": server});
    output::value(globals.output, &shown, || {
        match server.as_ref().and_then(|system| decode::<System>(system).ok()) {
            Some(system) => format!("novacron {VERSION}\n{}", describe(&system)),
            None => format!("novacron {VERSION}"),
        }
    })
}

fn describe(system: &System) -> String {
    let simulated = if system.simulated { ", simulated" } else { "" };
    format!("server {} on node {}{simulated}", system.version, system.node)
}
