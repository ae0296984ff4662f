//! Configurations, playbooks and programs that were written for a release keep working.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::tools::{Workspace, python_tool, simulated, stdout_of};
use crate::release::compatibility::{Node, Release, V0_3, V0_4};

/// The releases that had the clients and the provider.
const RELEASES: [Release; 2] = [V0_3, V0_4];

fn recording_file(name: &str) -> PathBuf {
    std::path::absolute("tests/data").unwrap().join(name)
}

#[test]
fn the_ansible_options_and_python_functions_are_kept() {
    let mut list = python_tool(&simulated(), "python");
    let current = stdout_of(list.arg(recording_file("list-client-interface")));
    for release in RELEASES {
        release.assert_lines_are_kept("clients.txt.gz", &current);
    }
}

#[test]
#[ignore = "needs OpenTofu"]
fn the_terraform_schema_is_kept_and_a_released_state_plans_no_change() {
    for release in RELEASES {
        check_schema_and_state(release);
    }
}

fn check_schema_and_state(release: Release) {
    let node = Node::with_data_of(release);
    let configuration = fs::read_to_string(recording_file("recorded.tf")).unwrap();
    let workspace = Workspace::new(&node.daemon, &configuration);

    workspace.write("schema.json", &workspace.run(&["providers", "schema", "-json"]));
    let mut list = Command::new("jq");
    list.arg("-rf").arg(recording_file("terraform-schema.jq"));
    let current = stdout_of(list.arg(workspace.path().join("schema.json")));
    release.assert_lines_are_kept("terraform-schema.txt.gz", &current);

    let state = fs::read_to_string(release.fixture("terraform.tfstate")).unwrap();
    workspace.write("terraform.tfstate", &state);
    assert_eq!(workspace.state().len(), 3);
    workspace.run(&["plan", "-detailed-exitcode"]);
}
