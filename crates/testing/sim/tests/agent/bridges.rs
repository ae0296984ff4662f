//! Bridged NICs when a bridge is missing, removed or added.

use novacron_model::compute::vm::{Nic, RestartPolicy, VmSpec, VmState};
use novacron_model::monitoring::event::{Event, Level, STREAM};
use novacron_model::network::{NetworkKind, NetworkSpec, NetworkState};
use novacron_model::task::TaskState;
use novacron_model::{Name, Network, Node, Vm, key};
use novacron_store::{Store, Txn, object};

use crate::fixture::{Fixture, spec};
use crate::recording_driver::RecordingDriver;

async fn make_network(fixture: &Fixture, name: &str, bridge: &str) {
    let spec = NetworkSpec {
        kind: NetworkKind::Bridge,
        bridge: Some(bridge.to_owned()),
        ..NetworkSpec::default()
    };
    fixture.user.create::<Network>(name, spec).await.unwrap();
    fixture
        .wait_until("the node's report", |fixture| !network(fixture, name).status.nodes.is_empty())
        .await;
}

fn network(fixture: &Fixture, name: &str) -> novacron_model::Object<Network> {
    fixture.user.get::<Network>(name).unwrap().unwrap()
}

fn on(network: &str, restart: RestartPolicy) -> VmSpec {
    let nic = Nic { network: Some(Name::new(network).unwrap()), ..Nic::default() };
    VmSpec { nics: Some(vec![Nic::default(), nic]), restart, ..spec() }
}

fn events(fixture: &Fixture, kind: &str) -> Vec<(Level, String)> {
    let state = fixture.store.snapshot();
    let read = |entry: &novacron_store::StreamEntry| -> Event {
        serde_json::from_str(entry.value.get()).unwrap()
    };
    let events = state.stream(STREAM, 0).map(read);
    events.filter(|event| event.kind == kind).map(|event| (event.level, event.text)).collect()
}

#[tokio::test(start_paused = true)]
async fn nic_is_detached_and_reattached_with_its_bridge() {
    let fixture = Fixture::new().await;
    make_network(&fixture, "lan", "br0").await;
    assert_eq!(network(&fixture, "lan").status.state, NetworkState::Ready);
    fixture.user.create::<Vm>("web", on("lan", RestartPolicy::OnFailure)).await.unwrap();
    fixture.wait_state("web", VmState::Running).await;
    let nics = |fixture: &Fixture| fixture.runtime("web").nics;
    fixture.wait_until("the NICs", |fixture| nics(fixture).len() == 2).await;
    assert!(nics(&fixture).iter().all(|nic| nic.unplugged.is_none() && nic.mac.len() == 17));
    assert_eq!(nics(&fixture)[1].bridge.as_deref(), Some("br0"));

    let pid = fixture.pid("web");
    fixture.machine.world.remove_bridge("br0");
    let gone = "bridge \"br0\" does not exist on node \"n1\"";
    fixture.wait_until("the NIC to be out", |fixture| nics(fixture)[1].unplugged.is_some()).await;
    let vm = fixture.vm("web");
    assert_eq!(vm.status.state, VmState::Running);
    assert_eq!(vm.status.reason, Some(format!("NIC 1 is unplugged: {gone}")));
    fixture
        .wait_until("the network to fail", |fixture| {
            network(fixture, "lan").status.state == NetworkState::Failed
        })
        .await;
    assert_eq!(network(&fixture, "lan").status.reason.as_deref(), Some(gone));

    fixture.machine.world.add_bridge("br0");
    fixture.wait_until("the NIC to be back", |fixture| nics(fixture)[1].unplugged.is_none()).await;
    let vm = fixture.vm("web");
    assert_eq!((vm.status.state, vm.status.reason), (VmState::Running, None));
    assert_eq!(fixture.pid("web"), pid, "the same guest");
    fixture
        .wait_until("the network to be ready", |fixture| {
            network(fixture, "lan").status.state == NetworkState::Ready
        })
        .await;

    let text = |text: &str| text.to_owned();
    let out = (Level::Warning, format!("VM \"web\": NIC 1 is unplugged: {gone}"));
    assert_eq!(events(&fixture, "vm.unplugged")[0], out);
    let back = (Level::Info, text("VM \"web\": NIC 1 is in bridge \"br0\" again"));
    assert_eq!(events(&fixture, "vm.plugged"), [back]);
    let failed = (Level::Warning, format!("network \"lan\": {gone}"));
    assert_eq!(events(&fixture, "network.failed"), [failed]);
}

#[tokio::test(start_paused = true)]
async fn vm_reports_a_missing_bridge_and_starts_once_it_exists() {
    let fixture = Fixture::new().await;
    make_network(&fixture, "lab", "br7").await;
    assert_eq!(network(&fixture, "lab").status.state, NetworkState::Failed);
    let spec = on("lab", RestartPolicy::OnFailure);
    let task = fixture.user.create::<Vm>("web", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    let reason = fixture.vm("web").status.reason;
    assert_eq!(reason.as_deref(), Some("bridge \"br7\" does not exist on node \"n1\""));
    fixture.machine.world.add_bridge("br7");
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.runtime("web").nics[1].bridge.as_deref(), Some("br7"));
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_reattaches_detached_nics() {
    let mut fixture = Fixture::new().await;
    make_network(&fixture, "lan", "br0").await;
    fixture.user.create::<Vm>("web", on("lan", RestartPolicy::Never)).await.unwrap();
    fixture.wait_state("web", VmState::Running).await;
    let uid = fixture.vm("web").meta.uid;
    fixture.kill_agent().await;
    fixture.machine.world.remove_bridge("br0");
    fixture.machine.world.add_bridge("br0");
    assert_eq!(fixture.machine.world.detached_nics(uid), [1]);
    fixture.start_agent();
    fixture
        .wait_until("the NIC to be back", |fixture| {
            fixture.machine.world.detached_nics(uid).is_empty()
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn node_without_bridge_privileges_reports_them() {
    let fixture = Fixture::with(RecordingDriver::deny_bridges).await;
    make_network(&fixture, "lan", "br0").await;
    let needs = "bridge networks need root (CAP_NET_ADMIN) on node \"n1\"";
    assert_eq!(network(&fixture, "lan").status.reason.as_deref(), Some(needs));
    let spec = on("lan", RestartPolicy::Never);
    let task = fixture.user.create::<Vm>("web", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    assert_eq!(fixture.vm("web").status.reason.as_deref(), Some(needs));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_does_not_report_its_networks_again() {
    let fixture = Fixture::new().await;
    make_network(&fixture, "lan", "br0").await;
    let state = fixture.store.snapshot();
    let networks = key::prefix::<Network>(None);
    let reports = state.scan(&networks, &networks);
    let reports = reports.filter(|record| record.key.section() == Some("nodes/n1"));
    let mut txn = Txn::new();
    txn.deletes.extend(reports.map(|record| record.key.clone()));
    object::remove(&mut txn, &state, None, &object::expect::<Node>(&state, None, "n1").unwrap());
    fixture.store.commit(txn).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_mins(1)).await;
    assert!(network(&fixture, "lan").status.nodes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_report_that_was_not_stored_is_retried_before_the_next_periodic_pass() {
    let fixture = Fixture::new().await;
    make_network(&fixture, "lan", "br0").await;

    fixture.store.set_full(true);
    fixture.machine.world.remove_bridge("br0");
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(network(&fixture, "lan").status.state, NetworkState::Ready);

    fixture.store.set_full(false);
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert_eq!(network(&fixture, "lan").status.state, NetworkState::Failed);
}
