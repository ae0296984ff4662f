//! Creates and changes many VMs through a daemon's API.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use serde_json::{Value, json};

use super::daemon::Daemon;
use super::http::Client;

pub const VMS_PATH: &str = "/v1/projects/default/vms";
const WRITERS: usize = 16;

/// Stores `count` stopped VMs without disks; every tenth carries the label `tier=web`.
pub fn fill(daemon: &Daemon, count: usize) -> Result<()> {
    overcommit_nodes(daemon)?;
    add(daemon, "vm", count, &json!({"cpus": 1, "memory": 64 << 20}))
}

pub fn overcommit_nodes(daemon: &Daemon) -> Result<()> {
    let mut client = daemon.client()?;
    let overcommit = json!({"spec": {"cpu_overcommit": 64.0, "memory_overcommit": 64.0}});
    let mut page = client.get("/v1/nodes")?;
    loop {
        for node in page["items"].as_array().into_iter().flatten() {
            let name = node["meta"]["name"].as_str().context("a node has no name")?;
            client.patch(&format!("/v1/nodes/{name}"), &overcommit)?;
        }
        let Some(token) = page["next_page_token"].as_str() else { return Ok(()) };
        page = client.get(&format!("/v1/nodes?page_token={token}"))?;
    }
}

/// Stores `count` VMs of this spec.
pub fn add(daemon: &Daemon, prefix: &str, count: usize, spec: &Value) -> Result<()> {
    request_each(daemon, count, |client, number| {
        let tier = if number % 10 == 0 { "web" } else { "batch" };
        let meta = json!({"name": format!("{prefix}-{number:05}"), "labels": {"tier": tier}});
        client.post(VMS_PATH, &json!({"meta": meta, "spec": spec}))
    })
}

/// Posts an action for each VM that [`add`] has stored.
pub fn post_to_each(
    daemon: &Daemon,
    prefix: &str,
    count: usize,
    action: &str,
    body: &Value,
) -> Result<()> {
    request_each(daemon, count, |client, number| {
        client.post(&format!("{VMS_PATH}/{prefix}-{number:05}/{action}"), body)
    })
}

pub fn wait_for_state(daemon: &Daemon, count: usize, state: &str) -> Result<()> {
    wait_for(daemon, count, |status| status["state"] == state)
}

/// Waits until `count` VMs have had a status that meets the condition.
pub fn wait_for(daemon: &Daemon, count: usize, condition: impl Fn(&Value) -> bool) -> Result<()> {
    let mut names = BTreeSet::new();
    daemon.client()?.watch(&format!("{VMS_PATH}?watch=true"), |vm| {
        let vm: Value = serde_json::from_str(vm).unwrap_or_default();
        if condition(&vm["status"]) {
            names.insert(vm["meta"]["name"].to_string());
        }
        names.len() == count
    })
}

/// Sends a request for each number below `count`, on several connections.
fn request_each(
    daemon: &Daemon,
    count: usize,
    request: impl Fn(&mut Client, usize) -> Result<Value> + Sync,
) -> Result<()> {
    let write = |first: usize| -> Result<()> {
        let mut client = daemon.client()?;
        let mut numbers = (first..count).step_by(WRITERS);
        numbers.try_for_each(|number| request(&mut client, number).map(drop))
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS).map(|first| scope.spawn(move || write(first))).collect();
        for writer in writers {
            writer.join().map_err(|_| anyhow!("a writer panicked"))??;
        }
        Ok(())
    })
}
