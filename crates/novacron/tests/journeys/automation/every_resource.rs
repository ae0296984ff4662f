//! Every resource goes through creation, update, drift, import and destruction.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use novacron_model::{KindId, Scope, Seconds};
use serde_json::{Value, json};

use super::tools::{Workspace, data_file, simulated_with_own_ports, stdout_of};
use crate::support::cluster::{curl, read};
use crate::support::daemon::Daemon;

/// An import cannot read a secret or the path of a local file, so it plans to set them.
const WITH_UNREADABLE_VALUES: [KindId; 6] = [
    KindId::Vm,
    KindId::Image,
    KindId::AlertRoute,
    KindId::Hypervisor,
    KindId::Bmc,
    KindId::Provider,
];

/// These stay in the state after the server has removed them.
const ONE_OFF: [KindId; 3] = [KindId::BackupJob, KindId::BootTest, KindId::JoinToken];

type State = BTreeMap<String, Value>;

fn kinds() -> impl Iterator<Item = KindId> {
    KindId::all().filter(|kind| kind.descriptor().allows.create)
}

fn type_name(kind: KindId) -> String {
    format!("novacron_{}", kind.name().replace('-', "_"))
}

fn address(kind: KindId) -> String {
    format!("{}.main", type_name(kind))
}

fn path(kind: KindId, state: &State) -> String {
    let project = if kind.info().scope == Scope::Project { "/projects/default" } else { "" };
    let name = state[&address(kind)]["name"].as_str().unwrap();
    format!("/v1{project}/{}/{name}", kind.info().plural)
}

fn updates(kinds: impl IntoIterator<Item = KindId>) -> BTreeMap<String, String> {
    kinds.into_iter().map(|kind| (address(kind), "update".to_owned())).collect()
}

fn workspace(daemon: &Daemon, variables: &Value) -> Workspace {
    let resources = fs::read_to_string(data_file("every_resource.tf")).unwrap();
    let workspace = Workspace::new(daemon, &resources);
    workspace.write("terraform.tfvars.json", &variables.to_string());
    workspace
}

#[test]
#[ignore = "needs OpenTofu"]
fn every_resource_is_created_updated_repaired_imported_and_destroyed() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = simulated_with_own_ports(dir.path());
    fs::write(dir.path().join("base.raw"), vec![7; 1 << 20]).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let end = novacron_model::Time(now.try_into().unwrap()).plus(Seconds(86_400));
    let mut variables = json!({"dir": dir.path(), "silence_end": end});
    let first = workspace(&daemon, &variables);
    first.converge();
    let state = first.state();
    assert_eq!(state.keys().cloned().collect::<BTreeSet<_>>(), kinds().map(address).collect());
    assert!(state["novacron_token.main"]["secret"].as_str().unwrap().len() > 20);
    assert!(
        state["novacron_floating_ip.main"]["address"].as_str().unwrap().starts_with("192.0.2.1")
    );

    let mutable = || kinds().filter(|kind| kind.descriptor().allows.update);
    variables["second"] = true.into();
    first.write("terraform.tfvars.json", &variables.to_string());
    assert_eq!(first.changes(), updates(mutable()));
    first.converge();

    for kind in mutable() {
        let patch = r#"{"meta": {"labels": {"round": "outside"}}}"#;
        let mut request = curl(&daemon, &path(kind, &state));
        stdout_of(request.args(["--fail-with-body", "-X", "PATCH", "--json", patch]));
    }
    assert_eq!(first.changes(), updates(mutable()));
    first.converge();

    let second = workspace(&daemon, &variables);
    import_all(&second, &state);
    second.run(&["destroy", "-auto-approve"]);
    for kind in kinds() {
        assert_eq!(read(&daemon, &path(kind, &state)).0, 404, "{kind:?}");
    }
    let lasting = kinds().filter(|kind| !ONE_OFF.contains(kind));
    assert_eq!(first.changes(), lasting.map(|kind| (address(kind), "create".to_owned())).collect());
}

/// Also reads each object through its data source.
fn import_all(workspace: &Workspace, state: &State) {
    let blocks = kinds().map(|kind| {
        let (to, name) = (address(kind), &state[&address(kind)]["name"]);
        let data = format!("data \"{}\" \"main\" {{ name = {name} }}", type_name(kind));
        format!("import {{\nto = {to}\nid = {name}\n}}\n{data}\n")
    });
    workspace.write("import.tf", &blocks.collect::<String>());
    assert_eq!(workspace.changes(), updates(WITH_UNREADABLE_VALUES));
    workspace.converge();
    let imported = workspace.state();
    for address in kinds().map(address) {
        assert_eq!(imported[&address]["id"], state[&address]["id"], "{address}");
        assert_eq!(imported[&format!("data.{address}")]["id"], state[&address]["id"], "{address}");
    }
    fs::remove_file(workspace.path().join("import.tf")).unwrap();
}
