//! The examples on the Terraform provider's reference pages work.

use std::fs;
use std::net::TcpListener;

use novacron_model::{Seconds, Time};
use serde_json::json;

use super::tools::{Workspace, simulated_with_own_ports};
use crate::support::daemon::{checkout, free_port, state_of};

#[test]
#[ignore = "needs OpenTofu"]
fn the_examples_apply_and_leave_no_secret_in_the_state() {
    // This stands for every other server that the examples name, and closes each connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));

    let file = checkout().join("crates/terraform/src/reference/examples.tf");
    let mut examples = fs::read_to_string(file).unwrap().replace("8080", &free_port().to_string());
    for host in ["bmc", "chat", "login", "vcenter"] {
        examples = examples.replace(&format!("{host}.example.org"), &address);
    }
    assert!(examples.split("://").skip(1).all(|rest| rest.starts_with(&address)));

    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [daemon, standby] = directories.each_ref().map(|dir| simulated_with_own_ports(dir.path()));
    let site_token = standby.run(&["site", "token", "create"]).trim().to_owned();

    let workspace = Workspace::new(&daemon, &examples);
    workspace.edit("/srv/backups", workspace.path().join("vault").to_str().unwrap());
    workspace.write("base.raw", &"x".repeat(1 << 20));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let end = Time(now.try_into().unwrap()).plus(Seconds(86_400));
    let variables = json!({"secret": "sesame", "site_token": site_token, "silence_end": end});
    workspace.write("terraform.tfvars.json", &variables.to_string());

    workspace.converge();
    let state = workspace.run(&["state", "pull"]);
    assert!(!state.contains("sesame") && !state.contains(&site_token));
    daemon.until(&["site", "show", "dr"], "a pairing", |site| state_of(site) == "connected");
}
