//! What a site does with reports that a correct peer never sends.

use std::collections::BTreeMap;

use novacron_control::site::{self, PeerIdentity, SiteIdentity, mirror};
use novacron_model::compute::vm::{MacAddress, Run};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::site::replication::{Handover, ReplicationRole};
use novacron_model::site::report::{ReportedReplication, SiteReport};
use novacron_model::{Code, DrPlan, Name, Network, Replication, Result, Seconds, Site, Vm};
use serde_json::{Value, json};
use uuid::Uuid;

use super::fixture::World;

const FAILOVER_TASK: Uuid = Uuid::from_u128(0xfa11);

/// A cluster that is paired with the site `primary`.
fn paired() -> World {
    let mut world = World::single();
    let meta = DraftMeta { name: "primary".to_owned(), ..DraftMeta::default() };
    let draft = Draft { meta, spec: serde_json::from_value(json!({})).unwrap() };
    let identity = SiteIdentity { secret_hash: "hash".to_owned(), ..SiteIdentity::default() };
    world.submit(|request| site::create(request, draft, &identity)).unwrap();

    let peer = PeerIdentity { fingerprint: "peer", secret_hash: Some("hash"), addresses: &[] };
    let txn = site::authenticate(&world.snapshot(), &world.get("primary"), &peer, world.now);
    world.commit(&txn.unwrap().unwrap()).unwrap();
    world
}

/// The report of a source whose VM `db` has these settings.
fn source_of(settings: &Value) -> ReportedReplication {
    let vm = json!({
        "id": Uuid::from_u128(0xdb),
        "name": "db",
        "is_running": true,
        "disks": [{"name": "root", "size": "1GiB", "bus": null, "is_encrypted": false}],
        "definition": {"labels": {"app": "shop"}, "settings": settings, "nics": {}},
    });
    ReportedReplication {
        id: Uuid::from_u128(0x5409),
        name: Name::new("shop").unwrap(),
        epoch: 1,
        role: ReplicationRole::Source,
        selector: BTreeMap::from([("app".to_owned(), "shop".to_owned())]),
        named_vms: Vec::new(),
        exclude_disks: Vec::new(),
        rpo: Seconds(15),
        bandwidth: None,
        takeover: None,
        handover: None,
        vms: Some(vec![serde_json::from_value(vm).unwrap()]),
        vm_errors: BTreeMap::new(),
        checks: BTreeMap::new(),
    }
}

fn apply(world: &mut World, replication: &ReportedReplication) -> Result<()> {
    let report = SiteReport { replications: vec![replication.clone()], ..SiteReport::default() };
    loop {
        let site = world.get::<Site>("primary");
        let Some(txn) = mirror::plan(&world.snapshot(), &site, &report, world.now)? else {
            return Ok(());
        };
        world.commit(&txn).unwrap();
    }
}

fn role(world: &World) -> ReplicationRole {
    world.get::<Replication>("shop").status.ownership.unwrap().role
}

#[test]
fn a_peer_chooses_no_host_device_or_node_and_starts_no_guest() {
    let mut world = paired();
    let settings = json!({
        "cpus": 3,
        "run": "running",
        "devices": [{"name": "gpu", "class": "gpu"}],
        "initial_node": "n1",
        "pinned": true,
    });
    apply(&mut world, &source_of(&settings)).unwrap();

    let spec = world.get::<Vm>("db").spec;
    assert_eq!((spec.cpus, spec.run), (3, Run::Stopped));
    assert_eq!((spec.devices.len(), spec.initial_node, spec.pinned), (0, None, false));
}

#[test]
fn a_handover_is_taken_only_if_this_site_has_asked_for_it() {
    let mut world = paired();
    let source = source_of(&json!({}));
    apply(&mut world, &source).unwrap();

    let handover = Some(Handover { task: FAILOVER_TASK, force: false, error: None });
    let offer =
        ReportedReplication { epoch: 2, role: ReplicationRole::Standby, handover, ..source };
    apply(&mut world, &offer).unwrap();
    assert_eq!(role(&world), ReplicationRole::Standby);

    let run = json!({
        "mode": "failover",
        "task": FAILOVER_TASK,
        "started": world.now,
        "planned": true,
        "vms": [],
    });
    world.report(&world.key::<DrPlan>("shop"), "run", &run);
    apply(&mut world, &offer).unwrap();
    assert_eq!(role(&world), ReplicationRole::Source);
}

#[test]
fn an_epoch_that_leaves_no_room_for_a_failover_is_refused() {
    let mut world = paired();
    let report = ReportedReplication { epoch: u64::MAX, ..source_of(&json!({})) };

    assert_eq!(apply(&mut world, &report).unwrap_err().code, Code::TooLarge);
    assert!(world.find::<Replication>("shop").is_none());
}

#[test]
fn a_standby_that_cannot_be_decoded_keeps_its_replication() {
    let mut world = paired();
    apply(&mut world, &source_of(&json!({}))).unwrap();
    let damaged = world.key::<Vm>("db");
    super::undecodable::damage(&mut world, &damaged);

    world.delete::<Replication>("shop", true).unwrap();
    world.run();

    assert!(world.find::<Replication>("shop").is_some());
}

const SOURCE_UID: Uuid = Uuid::from_u128(0x11_2233_4455);

/// A paired cluster whose network `lan` is a filtered bridge.
fn paired_on_lan(allow_mac_addresses: bool) -> World {
    let mut world = paired();
    let spec = json!({
        "kind": "bridge", "bridge": "br0", "filter": true, "guest_addresses": ["192.0.2.0/24"],
        "allow_mac_addresses": allow_mac_addresses,
    });
    world.create::<Network>("lan", spec).unwrap();
    world
}

/// Replicates a VM with this UID and address to `lan`, and returns the address that its standby sets.
fn standby_mac(world: &mut World, uid: Uuid, mac: MacAddress) -> Option<MacAddress> {
    let mut source = source_of(&json!({}));
    let vm = &mut source.vms.as_mut().unwrap()[0];
    vm.uid = Some(uid);
    vm.definition.nics =
        serde_json::from_value(json!({"0": {"network": "lan", "mac": mac}})).unwrap();

    apply(world, &source).unwrap();
    world.get::<Vm>("db").spec.nics.unwrap()[0].mac
}

#[test]
fn a_standby_keeps_its_generated_mac_address_on_a_filtered_network() {
    let generated = MacAddress::derived(SOURCE_UID, 0);
    let mut world = paired_on_lan(false);
    assert_eq!(standby_mac(&mut world, SOURCE_UID, generated), Some(generated));

    let nics = json!([{"network": "lan", "mac": generated}, {"network": "lan"}]);
    for nics in [nics.clone(), json!([]), nics] {
        world.set::<Vm>("db", &json!({"nics": nics})).unwrap();
        world.run();
    }
}

#[test]
fn a_chosen_mac_address_is_kept_only_where_an_administrator_allows_it() {
    let chosen = MacAddress::derived(Uuid::from_u128(0x66_7788_9900), 0);
    assert_eq!(standby_mac(&mut paired_on_lan(false), SOURCE_UID, chosen), None);
    assert_eq!(standby_mac(&mut paired_on_lan(true), SOURCE_UID, chosen), Some(chosen));

    let spec = json!({"nics": [{"network": "lan", "mac": chosen}]});
    let refused = paired_on_lan(false).create::<Vm>("web", spec).unwrap_err();
    assert!(refused.message.contains("blocks spoofing"), "{refused}");
}

#[test]
fn a_standby_never_gets_the_mac_address_of_another_vm() {
    for is_allowed in [false, true] {
        let mut world = paired_on_lan(is_allowed);
        world.create::<Vm>("victim", json!({"nics": []})).unwrap();
        let uid = world.get::<Vm>("victim").meta.uid;

        assert_eq!(standby_mac(&mut world, uid, MacAddress::derived(uid, 0)), None);
    }
}
