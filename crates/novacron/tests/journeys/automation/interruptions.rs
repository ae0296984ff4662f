//! A run of Terraform is interrupted, outlasts the leader, or goes through a worker.

use std::process::{Child, Stdio};

use rustix::process::Signal;

use super::tools::{Workspace, stdout_of};
use crate::cluster::membership::{server, three_voters, token};
use crate::support::daemon::{Daemon, eventually, signal, state_of};

/// It waits for a node with the label.
const WAITING_VM: &str = r#"resource "novacron_vm" "web" {
  name          = "web"
  memory        = "64MiB"
  node_selector = { labels = { ready = "yes" } }
}"#;

fn start_apply(workspace: &Workspace) -> Child {
    workspace.command(&["apply", "-auto-approve"]).stdout(Stdio::null()).spawn().unwrap()
}

fn count(daemon: &Daemon, noun: &str) -> usize {
    daemon.json(&[noun, "list"]).as_array().unwrap().len()
}

#[test]
#[ignore = "needs OpenTofu"]
fn the_next_run_finishes_after_ctrl_c_and_after_a_kill() {
    for interruption in [Signal::INT, Signal::KILL] {
        let daemon = Daemon::start_with(&["--sim", "1"]);
        let workspace = Workspace::new(&daemon, WAITING_VM);
        let mut apply = start_apply(&workspace);
        eventually("the VM", || count(&daemon, "vm") == 1);
        let uid = daemon.vm("web")["meta"]["uid"].clone();
        signal(apply.id(), interruption);
        assert!(!apply.wait().unwrap().success());

        for node in daemon.json(&["node", "list"]).as_array().unwrap() {
            daemon.run(&[
                "node",
                "set",
                node["meta"]["name"].as_str().unwrap(),
                "--label",
                "ready=yes",
            ]);
        }
        workspace.converge();
        let vm = daemon.vm("web");
        assert_eq!((count(&daemon, "vm"), state_of(&vm)), (1, "running"));
        assert!(vm["meta"]["annotations"].is_null());
        // After Ctrl-C the state has the VM as tainted, so Terraform replaces it.
        assert_eq!(vm["meta"]["uid"] == uid, interruption == Signal::KILL);
    }
}

#[test]
#[ignore = "needs OpenTofu"]
fn an_apply_outlasts_the_leader() {
    let (_dir, [mut a, b, _c]) = three_voters();
    assert_eq!(b.json(&["cluster", "status"])["leader"], "a");
    let resources = r#"
    resource "novacron_user" "all" {
      count = 40
      name  = "robot-${count.index}"
      kind  = "service"
    }
    resource "novacron_grant" "all" {
      count   = 40
      user    = { name = novacron_user.all[count.index].name }
      role    = "viewer"
      project = "default"
    }"#;
    let workspace = Workspace::new(&b, resources);
    let before = count(&b, "grant");
    let mut apply = workspace.command(&["apply", "-auto-approve", "-parallelism=2"]);
    let mut apply = apply.stdout(Stdio::null()).spawn().unwrap();
    eventually("a first grant", || count(&b, "grant") > before);
    a.kill();
    assert!(apply.try_wait().unwrap().is_none(), "the apply ended before the leader");
    assert!(apply.wait().unwrap().success());
    workspace.run(&["plan", "-detailed-exitcode"]);
    assert_eq!(count(&b, "grant") - before, 40);
}

#[test]
#[ignore = "needs OpenTofu"]
fn create_before_destroy_never_deletes_the_only_object() {
    let daemon = Daemon::start_with(&["--sim", "1"]);
    let lifecycle = "lifecycle { create_before_destroy = true }\nmemory ";
    let workspace = Workspace::new(&daemon, &WAITING_VM.replace("memory ", lifecycle));
    workspace.write("provider.tf", "provider \"novacron\" { timeout = \"1s\" }");
    assert!(workspace.fails(&["apply", "-auto-approve"]).contains("timed out"));
    assert!(workspace.fails(&["apply", "-auto-approve"]).contains("exists already"));
    assert_eq!(count(&daemon, "vm"), 1);
}

#[test]
#[ignore = "needs OpenTofu"]
fn a_run_through_a_worker_finds_what_it_has_just_created() {
    let (dir, [a, _b, _c]) = three_voters();
    let mut worker = server(dir.path(), "w", &["--join", &token(&a, &["--role", "worker"])]);
    worker.up();
    let secret = a.run(&["token", "create", "deploy"]);
    let resources = r#"
    resource "novacron_volume" "all" {
      count = 10
      name  = "data-${count.index}"
      size  = "1MiB"
    }
    resource "novacron_vm" "web" {
      name          = "web"
      memory        = "64MiB"
      desired_state = "stopped"
      disks         = [{ name = "data", volume = novacron_volume.all[0].name }]
    }"#;
    let workspace = Workspace::new(&worker, resources);
    let run = |args: &[&str]| {
        stdout_of(workspace.command(args).env("NOVACRON_TOKEN", secret.trim()));
    };
    run(&["apply", "-auto-approve"]);
    run(&["plan", "-detailed-exitcode"]);
    assert_eq!(count(&a, "volume"), 10);
    run(&["destroy", "-auto-approve"]);
    assert_eq!(count(&a, "volume"), 0);
}
