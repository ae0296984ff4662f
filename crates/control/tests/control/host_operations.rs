//! Rolling updates and the shutdown of the cluster.

use novacron_control::cluster::{host_operation, maintenance, shutdown, update};
use novacron_control::task;
use novacron_model::cluster::MemberView;
use novacron_model::cluster::host::{HostAction, HostCommandResult, HostSystem};
use novacron_model::cluster::shutdown::ClusterShutdownRequest;
use novacron_model::cluster::update::{ClusterUpdateRequest, RebootPolicy};
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::request::DrainRequest;
use novacron_model::{Bytes, ClusterView, Node, Project, Result, Vm};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, error_text};
use super::undecodable::damage;

const NODES: [&str; 3] = ["a", "b", "c"];

/// Three hosts and their leader. `a` leads, and `b` has the VM `web`.
struct Site {
    world: World,
    view: ClusterView,
    /// The commands that the hosts have run.
    journal: Vec<String>,
    needs_reboot: &'static [&'static str],
    /// The hosts whose commands fail.
    broken: &'static [&'static str],
    /// The hosts that ignore commands.
    deaf: &'static [&'static str],
}

impl Site {
    fn new(memory_gib: u64) -> Self {
        let mut world = World::new(&[("b", 8, 64)]);
        world.activate_version(5);
        let spec =
            json!({"run": "running", "cpus": 1, "memory": Bytes::gib(memory_gib), "nics": []});
        world.create::<Vm>("web", spec).unwrap();
        world.run();
        world.add_node("a", 8, Bytes::gib(16));
        world.add_node("c", 8, Bytes::gib(16));
        let member = |name: &str| MemberView {
            name: name.to_owned(),
            voter: true,
            leader: name == "a",
            reachable: Some(true),
            ..MemberView::default()
        };
        let view = ClusterView::of(None, 1, NODES.map(member).into());
        let mut site =
            Self { world, view, journal: Vec::new(), needs_reboot: &[], broken: &[], deaf: &[] };
        for node in NODES {
            site.boot(node);
        }
        site
    }

    fn boot(&mut self, node: &str) {
        let mut report = self.world.get::<Node>(node).status.report.unwrap();
        let actions = vec![HostAction::Update, HostAction::Reboot, HostAction::PowerOff];
        report.system = Some(HostSystem { actions, ..HostSystem::default() });
        report.boot_id.push('+');
        self.world.report(&self.world.key::<Node>(node), "report", &report);
    }

    fn update(&mut self, reboot: RebootPolicy, stop: bool) -> Result<Option<Uuid>> {
        let body = ClusterUpdateRequest { reboot, stop, ..ClusterUpdateRequest::default() };
        self.world.submit(|request| update::start(request, &self.view, &body))
    }

    fn shut_down(&mut self) -> Option<Uuid> {
        self.world
            .submit(|request| shutdown::start(request, ClusterShutdownRequest::default()))
            .unwrap()
    }

    /// Gives the leader and the hosts this many turns, a second apart.
    fn run(&mut self, turns: usize) {
        for _ in 0..turns {
            let world = &mut self.world;
            let (state, now) = (world.snapshot(), world.now);
            let txn = host_operation::plan(&state, &self.view, now, &mut || world.fresh_uid());
            txn.unwrap().iter().for_each(|txn| world.commit(txn).unwrap());
            world.run();
            world.advance_clock(1);
            let deaf = self.deaf;
            for node in NODES.into_iter().filter(|node| !deaf.contains(node)) {
                self.obey(node);
            }
        }
    }

    fn obey(&mut self, node: &str) {
        let status = self.world.get::<Node>(node).status;
        let Some(request) = status.host_command else { return };
        let is_done = status.host_command_result.is_some_and(|result| result.belongs_to(&request));
        if is_done || request.boot_id != status.report.unwrap().boot_id {
            return;
        }
        let vms = self.world.get::<Vm>("web").status;
        let has_guest =
            vms.placement.unwrap().node.unwrap().as_str() == node && vms.state == VmState::Running;
        self.journal.push(format!(
            "{:?} {node}{}",
            request.action,
            if has_guest { "+web" } else { "" }
        ));
        let needs_reboot = self.needs_reboot.contains(&node);
        let result = HostCommandResult {
            task: request.task,
            action: request.action,
            is_finished: true,
            needs_reboot,
            error: self.broken.contains(&node).then(|| "it failed".to_owned()),
        };
        self.world.report(&self.world.key::<Node>(node), "host_command_result", &result);
        if request.action == HostAction::Reboot {
            self.boot(node);
        }
    }

    fn in_maintenance(&self) -> Vec<&'static str> {
        NODES
            .into_iter()
            .filter(|node| self.world.get::<Node>(node).status.maintenance.is_some())
            .collect()
    }
}

#[test]
fn only_a_node_that_needs_a_reboot_is_drained() {
    let mut site = Site::new(4);
    site.needs_reboot = &["b"];
    let task = site.update(RebootPolicy::IfNeeded, false).unwrap();
    assert!(error_text(site.update(RebootPolicy::Never, false)).contains("is updating"));
    site.run(60);
    assert_eq!(site.world.outcome(task), "succeeded");
    assert_eq!(site.journal, ["Update b+web", "Reboot b", "Update c", "Update a"]);
    assert_eq!(site.in_maintenance(), [""; 0]);
}

#[test]
fn a_second_run_skips_the_nodes_that_the_first_has_finished() {
    let mut site = Site::new(4);
    site.broken = &["c"];
    for expected in [&["Update b+web", "Update c"][..], &["Update c"]] {
        let task = site.update(RebootPolicy::Never, false).unwrap();
        site.run(30);
        assert!(site.world.outcome(task).starts_with("failed"));
        assert_eq!(std::mem::take(&mut site.journal), expected);
    }

    site.broken = &[];
    site.update(RebootPolicy::Never, false).unwrap();
    site.run(30);
    assert_eq!(std::mem::take(&mut site.journal), ["Update c", "Update a"]);

    site.update(RebootPolicy::Never, false).unwrap();
    site.run(40);
    assert_eq!(site.journal.len(), 3, "a run after a complete one takes every node");
}

#[test]
fn a_second_run_does_not_excuse_the_hypervisor_that_the_first_has_broken() {
    let mut site = Site::new(4);
    let mut report = site.world.get::<Node>("b").status.report.unwrap();
    report.hypervisors.clear();
    site.world.report(&site.world.key::<Node>("b"), "report", &report);

    let task = site.update(RebootPolicy::Never, false).unwrap();
    site.run(30);
    site.world.advance_clock(1800);
    site.run(1);

    assert_eq!(site.journal, ["Update b+web"]);
    assert!(site.world.outcome(task).contains("the qemu driver is missing on node \"b\""));
}

#[test]
fn a_vm_that_fits_nowhere_blocks_a_reboot_unless_it_may_stop() {
    let mut site = Site::new(32);
    let refusal = error_text(site.update(RebootPolicy::Always, false));
    assert!(refusal.contains("VM \"web\" cannot leave node \"b\""), "{refusal}");
    let task = site.update(RebootPolicy::Always, true).unwrap();
    site.run(80);
    assert_eq!(site.world.outcome(task), "succeeded");
    assert_eq!(site.journal[..2], ["Update b", "Reboot b"]);
    assert_eq!(site.world.get::<Vm>("web").status.state, VmState::Running);
}

#[test]
fn no_voter_is_rebooted_while_another_is_unreachable() {
    let mut site = Site::new(4);
    let task = site.update(RebootPolicy::Always, false).unwrap();
    site.run(5);
    site.view.members[2].reachable = Some(false);
    site.run(20);
    assert_eq!(site.journal, ["Update b"]);
    site.world.advance_clock(1800);
    site.run(1);
    let expected = "failed: gave up after 1800 s: the cluster has no quorum without node \"b\"";
    assert!(site.world.outcome(task).starts_with(expected), "{}", site.world.outcome(task));
    assert_eq!(site.world.get::<Node>("b").status.host_command, None);
}

#[test]
fn the_plan_warns_of_a_daemon_that_the_quorum_cannot_spare() {
    let mut site = Site::new(4);
    let warnings = |site: &Site| {
        let body = ClusterUpdateRequest::default();
        update::dry_run(&site.world.snapshot(), &site.view, &body, site.world.now).unwrap().warnings
    };
    assert_eq!(warnings(&site), [""; 0]);

    site.view.members[2].reachable = Some(false);
    let expected = ["b", "a"].map(|node| {
        format!("the cluster has no quorum while the daemon of node \"{node}\" restarts")
    });
    assert_eq!(warnings(&site), expected);
}

#[test]
fn an_update_ends_its_own_maintenance_and_not_an_operators() {
    let mut site = Site::new(4);
    let node = site.world.get::<Node>("c");
    site.world
        .submit(|request| maintenance::drain(request, &node, &DrainRequest::default()))
        .unwrap();
    site.world.run();
    let task = site.update(RebootPolicy::Always, true).unwrap();
    site.run(80);
    assert_eq!(site.world.outcome(task), "succeeded");
    assert_eq!(site.in_maintenance(), ["c"]);
}

#[test]
fn a_cancelled_update_brings_the_vms_back_and_reboots_nothing() {
    let mut site = Site::new(4);
    let uid = site.update(RebootPolicy::Always, false).unwrap();
    site.run(2);
    assert_eq!(site.in_maintenance(), ["b"]);
    let running = site.world.task(uid);
    site.world.submit(|request| task::cancel(request, &running)).unwrap();
    site.run(10);
    assert_eq!(site.world.outcome(uid), "cancelled");
    assert!(site.journal.is_empty() && site.in_maintenance().is_empty());
}

#[test]
fn a_shutdown_ends_an_update_and_does_nothing_after_a_power_cut() {
    let mut site = Site::new(4);
    let update = site.update(RebootPolicy::Never, false).unwrap();
    let task = site.shut_down();
    assert_eq!(site.world.outcome(update), "cancelled: the cluster was shut down");
    assert_eq!(site.shut_down(), task);
    site.run(2);
    for node in NODES {
        site.boot(node);
    }
    site.run(5);
    assert!(
        site.world.outcome(task).ends_with("the power is back"),
        "{}",
        site.world.outcome(task)
    );
    assert!(site.journal.is_empty());
}

#[test]
fn a_guest_that_does_not_stop_cannot_keep_the_hosts_on() {
    let mut site = Site::new(4);
    let task = site.shut_down();
    site.run(5);
    assert!(site.journal.is_empty());
    site.world.advance_clock(300);
    site.run(3);
    assert_eq!(site.journal, ["PowerOff a", "PowerOff b+web", "PowerOff c"]);
    let warnings = site.world.task(task).status.shutdown.unwrap().warnings;
    assert_eq!(warnings, ["VM \"web\" did not shut down"]);
}

#[test]
fn a_shutdown_waits_for_a_vm_that_cannot_be_decoded() {
    let mut site = Site::new(4);
    let task = site.shut_down();
    let web = site.world.key::<Vm>("web");
    damage(&mut site.world, &web);
    site.deaf = &NODES;
    let summary = |site: &Site| site.world.task(task).status.shutdown.unwrap().summary;

    site.run(5);
    assert_eq!(summary(&site), "waiting for a VM that this version cannot read");

    site.world.advance_clock(300);
    site.run(3);
    assert_eq!(summary(&site), "waiting for the hosts to confirm");
}

#[test]
fn a_shutdown_names_the_host_that_does_not_confirm_its_power_off() {
    let mut site = Site::new(4);
    site.world.activate_version(7);
    site.deaf = &["c"];
    let task = site.shut_down();
    site.world.advance_clock(300);
    site.run(30);

    let has_command = |node| {
        let command = site.world.get::<Node>(node).status.host_command;
        command.is_some_and(|command| !command.is_announcement)
    };
    assert_eq!(NODES.map(has_command), [true, true, false]);
    let outcome = site.world.outcome(task);
    assert!(outcome.contains("node \"c\" has not confirmed the request"), "{outcome}");
}

#[test]
fn an_expired_shutdown_lets_the_guests_run_again() {
    let mut site = Site::new(4);
    let task = site.shut_down();
    site.world.advance_clock(3600);
    site.run(1);
    assert!(site.world.outcome(task).ends_with("the power is back"));
    assert_eq!(site.world.get::<Node>("b").status.active_hold(), None);
}

#[test]
fn a_guest_waits_only_for_those_of_its_own_project() {
    let mut site = Site::new(4);
    let spec = |order: i32| json!({"run": "running", "nics": [], "restart_order": order});
    site.world.create::<Project>("other", json!({})).unwrap();
    site.world.project_name = "other";
    site.world.create::<Vm>("first", spec(9)).unwrap();
    site.world.create::<Vm>("last", spec(5)).unwrap();
    site.world.run();
    let last = site.world.get::<Vm>("last").meta.uid;
    site.world.project_name = "default";
    site.shut_down();
    let holds =
        NODES.map(|node| site.world.get::<Node>(node).status.hold.unwrap().deferred_vms.unwrap());
    assert_eq!(holds.concat(), [last]);
}

#[test]
fn a_shutdown_during_a_drain_keeps_no_vm_stopped() {
    let mut site = Site::new(32);
    site.update(RebootPolicy::Always, true).unwrap();
    site.run(2);
    assert_eq!(site.world.get::<Vm>("web").spec.run, Run::Stopped);
    site.shut_down();
    site.run(3);
    for node in NODES {
        site.boot(node);
    }
    site.run(3);
    assert_eq!(site.world.get::<Vm>("web").spec.run, Run::Running);
    assert!(site.in_maintenance().is_empty());
}

#[test]
fn an_update_that_is_cancelled_before_its_last_reboot_has_not_succeeded() {
    let mut site = Site::new(4);
    let uid = site.update(RebootPolicy::Always, false).unwrap();
    while site.journal.len() < 5 && site.world.outcome(uid) == "running" {
        site.run(1);
    }
    let running = site.world.task(uid);
    site.world.submit(|request| task::cancel(request, &running)).unwrap();
    site.run(10);
    assert_eq!(site.world.outcome(uid), "cancelled");
    assert_eq!(site.journal.len(), 5);
}
