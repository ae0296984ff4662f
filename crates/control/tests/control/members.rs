//! Cluster membership: joining, roles, removal, recovery and versions.

use expect_test::expect;
use novacron_control::Admitted;
use novacron_control::cluster::member::{self, Joining, version};
use novacron_control::cluster::{fence, join_token};
use novacron_control::compute::vm;
use novacron_control::storage::volume_move;
use novacron_model::cluster::join_token::JoinTokenSpec;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::VmState;
use novacron_model::compute::vm::start_era;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::storage::volume_search::RESULT;
use novacron_model::{
    Bytes, Error, Image, JoinToken, Member, Name, Node, Pool, Result, Seconds, Time, Vm, Volume,
};
use novacron_store::CommitError;
use novacron_store::version::KNOWN;
use serde_json::json;

use super::failover::set_health;
use super::fixture::{World, error_text};
use super::undecodable::damage;

/// Node `n1` with its member.
fn one_member() -> World {
    let mut world = World::single();
    register(&mut world, "n1", 1, "10.0.0.1:7601").unwrap();
    world
}

/// Members `n1`, `n2`, `n3` with their nodes.
fn three_members() -> World {
    let mut world = one_member();
    for (name, secret) in [("n2", "aa"), ("n3", "bb")] {
        issue_token(&mut world, secret, JoinTokenSpec::default()).unwrap();
        join(&mut world, secret, name).unwrap();
        world.add_node(name, 8, Bytes::gib(64));
    }
    world
}

pub fn register(world: &mut World, name: &str, number: u64, address: &str) -> Result<()> {
    let (uid, name) = (world.fresh_uid(), Name::new(name)?);
    let txn = member::register(&world.snapshot(), world.now, uid, &name, number, address)?;
    world.commit(&txn).map_err(|error| novacron_control::commit_error(&error))
}

fn issue_token(world: &mut World, secret: &str, spec: JoinTokenSpec) -> Result<()> {
    let meta = DraftMeta { name: format!("join-{secret}"), ..DraftMeta::default() };
    world.submit(|request| join_token::issue(request, Draft { meta, spec }, secret)).map(drop)
}

fn joining(name: &str) -> Joining {
    let digit = name.bytes().last().map(char::from).unwrap();
    let address = format!("10.0.0.{digit}:7601");
    Joining {
        name: Name::new(name).unwrap(),
        address,
        key: digit.to_string().repeat(64),
        remote: false,
    }
}

fn join(world: &mut World, secret: &str, name: &str) -> Result<(u64, MemberRole)> {
    join_as(world, secret, &joining(name))
}

fn join_as(world: &mut World, secret: &str, joining: &Joining) -> Result<(u64, MemberRole)> {
    let mut result = None;
    world.submit(|request| {
        let joined = member::join(request, secret, joining)?;
        result = Some((joined.number, joined.role));
        Ok(Admitted { txn: joined.txn, task: None })
    })?;
    result.ok_or_else(|| Error::internal("the join returned no result"))
}

fn remove(world: &mut World, name: &str, force: bool) -> Result<()> {
    world.delete::<Member>(name, force).map(drop)
}

fn member_list(world: &World) -> String {
    let line = |member: &novacron_model::Object<Member>| {
        let spec = &member.spec;
        format!("{} {} {} {:?}\n", spec.number, member.name(), spec.address, spec.role)
    };
    world.list::<Member>().iter().map(line).collect()
}

#[test]
fn a_cluster_grows_from_one_node() {
    let world = three_members();
    expect![[r#"
        1 n1 10.0.0.1:7601 Auto
        2 n2 10.0.0.2:7601 Auto
        3 n3 10.0.0.3:7601 Auto
    "#]]
    .assert_eq(&member_list(&world));
    expect![[r#"
        node n1 node.joined: node "n1" joined
        node n1 member.joined: node "n1" formed the cluster
        ana join-token.created: join token "join-aa" was created
        ana member.joined: node "n2" joined the cluster from 10.0.0.2:7601
        node n2 node.joined: node "n2" joined
        ana join-token.created: join token "join-bb" was created
        ana member.joined: node "n3" joined the cluster from 10.0.0.3:7601
        node n3 node.joined: node "n3" joined
    "#]]
    .assert_eq(&world.events());
}

#[test]
fn node_registers_its_address_at_startup() {
    let mut world = World::single();
    register(&mut world, "n1", 1, "").unwrap();
    assert_eq!(world.get::<Member>("n1").spec.address, "");
    register(&mut world, "n1", 1, "n1.example.org:7601").unwrap();
    register(&mut world, "n1", 1, "").unwrap();
    assert_eq!(world.get::<Member>("n1").spec.address, "n1.example.org:7601");
    let wrong = register(&mut world, "n1", 1, "0.0.0.0:7601");
    expect![[r#"invalid address: "0.0.0.0:7601" is not a valid node address: it is a wildcard address; write HOST:PORT, such as 10.0.0.1:7601 or [2001:db8::1]:7601"#]].assert_eq(&error_text(wrong));
    let renamed = register(&mut world, "other", 1, "");
    expect![[
        r#"conflict this node is member "n1"; a member keeps its name: start it as "n1" (CLI: --name n1)"#
    ]]
    .assert_eq(&error_text(renamed));
    let non_member = register(&mut world, "n9", 9, "");
    expect![[r#"conflict node "n9" does not belong to the cluster; it was removed; join it again with an empty data directory"#]].assert_eq(&error_text(non_member));
}

#[test]
fn a_join_token_admits_as_many_nodes_as_it_has_uses() {
    let mut world = one_member();
    let with_uses = |uses| JoinTokenSpec { uses: Some(uses), ..JoinTokenSpec::default() };
    for uses in [0, 1001] {
        assert!(
            error_text(issue_token(&mut world, "aa", with_uses(uses)))
                .contains("from 1 to 1000 uses")
        );
    }
    issue_token(&mut world, "aa", with_uses(3)).unwrap();
    let joined = ["n2", "n3", "n4"].map(|name| join(&mut world, "aa", name).unwrap());
    assert_eq!(join(&mut world, "aa", "n3").unwrap(), joined[1], "a retry uses nothing up");
    assert!(error_text(join(&mut world, "aa", "n5")).contains("used up: 3 nodes joined"));
    let token = world.get::<JoinToken>("join-aa");
    let members: Vec<&str> = token.status.uses().map(|used| used.member.as_str()).collect();
    assert_eq!(members, ["n2", "n3", "n4"]);
}

#[test]
fn a_removed_worker_does_not_get_the_role_of_a_voter_that_took_its_name() {
    let mut world = one_member();
    let spec = JoinTokenSpec { role: MemberRole::Worker, ..JoinTokenSpec::default() };
    issue_token(&mut world, "aa", spec).unwrap();
    let worker = Joining { remote: true, key: "f".repeat(64), ..joining("n2") };
    join_as(&mut world, "aa", &worker).unwrap();
    remove(&mut world, "n2", true).unwrap();
    world.now = world.now.plus(Seconds(1));
    issue_token(&mut world, "bb", JoinTokenSpec::default()).unwrap();
    join(&mut world, "bb", "n2").unwrap();
    assert!(error_text(join_as(&mut world, "aa", &worker)).contains("was removed"));
}

#[test]
fn join_token_is_single_use_by_default() {
    let mut world = one_member();
    let spec = JoinTokenSpec { role: MemberRole::Witness, ..JoinTokenSpec::default() };
    issue_token(&mut world, "aa", spec).unwrap();
    let first = join(&mut world, "aa", "n2").unwrap();
    assert_eq!(first, (2, MemberRole::Witness));
    let events = world.events();
    assert_eq!(join(&mut world, "aa", "n2").unwrap(), first, "a retry gets the same response");
    assert_eq!(world.events(), events, "nothing is done again");
    expect![[r#"unauthenticated the join token is used up: "n2" joined; `novacron cluster token create` on a member makes a new one"#]]
        .assert_eq(&error_text(join(&mut world, "aa", "n3")));
    let impostor = Joining { key: "f".repeat(64), ..joining("n2") };
    assert!(join_as(&mut world, "aa", &impostor).is_err(), "a retry needs the same key");
    let used = world.get::<JoinToken>("join-aa").status.used.unwrap();
    assert_eq!((used.member.as_str(), used.key), ("n2", "2".repeat(64)));
    remove(&mut world, "n2", false).unwrap();
    expect![[r#"unauthenticated member "n2" joined with this token and was removed; `novacron cluster token create` on a member makes a new one"#]]
        .assert_eq(&error_text(join(&mut world, "aa", "n2")));
}

#[test]
fn worker_never_gets_a_replica() {
    let mut world = one_member();
    let spec = JoinTokenSpec { role: MemberRole::Worker, ..JoinTokenSpec::default() };
    issue_token(&mut world, "aa", spec).unwrap();
    expect![[r#"conflict a worker gets no replica of the state, and this node's version needs one; install the cluster's version there"#]]
        .assert_eq(&error_text(join(&mut world, "aa", "n2")));
    let remote = Joining { remote: true, ..joining("n2") };
    assert_eq!(join_as(&mut world, "aa", &remote).unwrap(), (2, MemberRole::Worker));
    assert!(!world.get::<Member>("n2").spec.replica);
}

#[test]
fn a_token_for_many_nodes_cannot_replace_a_worker() {
    let mut world = one_member();
    let spec = JoinTokenSpec { role: MemberRole::Worker, uses: Some(5), ..Default::default() };
    issue_token(&mut world, "aa", spec).unwrap();
    let worker = Joining { remote: true, ..joining("n2") };
    join_as(&mut world, "aa", &worker).unwrap();

    let other_host = Joining { key: "f".repeat(64), ..worker };
    let result = world.submit(|request| {
        Ok(Admitted { txn: member::rejoin(request, "aa", &other_host, 2)?.txn, task: None })
    });
    assert!(error_text(result).contains("single-use token"));
}

#[test]
fn only_a_current_worker_rejoins_and_it_uses_up_the_token() {
    let mut world = one_member();
    let worker = Joining { remote: true, ..joining("n2") };
    for secret in ["aa", "bb"] {
        let spec = JoinTokenSpec { role: MemberRole::Worker, ..JoinTokenSpec::default() };
        issue_token(&mut world, secret, spec).unwrap();
    }
    join_as(&mut world, "aa", &worker).unwrap();
    let voter = world.list::<Member>().into_iter().find(|member| member.spec.replica).unwrap();
    let mut rejoin = |joining: &Joining, number| {
        world.submit(|request| {
            let joined = member::rejoin(request, "bb", joining, number)?;
            assert_eq!((joined.number, joined.replica), (number, false));
            Ok(Admitted { txn: joined.txn, task: None })
        })
    };

    let as_voter = Joining { name: Name::new(voter.name()).unwrap(), ..worker.clone() };
    assert!(error_text(rejoin(&as_voter, voter.spec.number)).contains("holds a replica"));
    assert!(error_text(rejoin(&worker, 3)).contains("no longer a member"));

    rejoin(&worker, 2).unwrap();
    let other_key = Joining { key: "f".repeat(64), ..worker };
    assert!(error_text(rejoin(&other_key, 2)).contains("used up"));
}

#[test]
fn seven_eligible_members_get_replicas() {
    let mut world = one_member();
    let gets_replica = |world: &mut World, name: &str| {
        issue_token(world, name, JoinTokenSpec::default()).unwrap();
        join_as(world, name, &Joining { remote: true, ..joining(name) }).unwrap();
        world.get::<Member>(name).spec.replica
    };
    for name in ["n2", "n3", "n4", "n5", "n6", "n7"] {
        assert!(gets_replica(&mut world, name), "{name}");
    }
    assert!(!gets_replica(&mut world, "n8"));
    let demoted = world.get::<Member>("n7");
    world.submit(|request| member::demote(request, &demoted)).unwrap();
    assert!(world.get::<Member>("n7").spec.replica);
    assert!(gets_replica(&mut world, "n9"), "a lost voter is to be replaced");
}

/// Adds all due learners and returns their names.
fn add_learners(world: &mut World) -> Vec<String> {
    let mut members = world.list::<Member>();
    loop {
        let txn = member::add_learner(&world.snapshot(), world.now, &world.list()).unwrap();
        if txn.is_empty() {
            members.retain(|it| !it.spec.replica && world.get::<Member>(it.name()).spec.replica);
            return members.iter().map(|it| it.name().to_owned()).collect();
        }
        world.commit(&txn).unwrap();
    }
}

/// `n1` to `n7` have replicas and `n8` and `n9` do not. `n0` has the worker role and joined before
/// those two.
fn ten_members() -> World {
    let mut world = one_member();
    for name in ["n2", "n3", "n4", "n5", "n6", "n7", "n0", "n8", "n9"] {
        let role = if name == "n0" { MemberRole::Worker } else { MemberRole::Auto };
        issue_token(&mut world, name, JoinTokenSpec { role, ..JoinTokenSpec::default() }).unwrap();
        join_as(&mut world, name, &Joining { remote: true, ..joining(name) }).unwrap();
        world.add_node(name, 8, Bytes::gib(64));
    }
    assert!(add_learners(&mut world).is_empty());
    world
}

#[test]
fn responsive_member_replaces_a_removed_voter() {
    let mut world = ten_members();
    set_health(&mut world, "n2", NodeState::Lost);
    set_health(&mut world, "n8", NodeState::Lost);
    assert!(add_learners(&mut world).is_empty(), "it may come back");
    world.delete::<Member>("n2", false).unwrap();
    assert_eq!(add_learners(&mut world), ["n9"]);
}

#[test]
fn zone_without_voter_gets_a_learner_and_a_worker_only_when_promoted() {
    let mut world = ten_members();
    let replicas = ["n1", "n2", "n3", "n4", "n5", "n6", "n7"].map(|node| (node, "x"));
    for (node, zone) in [("n9", "y"), ("n0", "z")].into_iter().chain(replicas) {
        assert!(add_learners(&mut world).is_empty(), "the zone of {node} is not set yet");
        world.set::<Node>(node, &json!({"zone": zone})).unwrap();
    }
    assert_eq!(add_learners(&mut world), ["n9"]);
    set_health(&mut world, "n0", NodeState::Lost);
    let worker = world.get::<Member>("n0");
    world.submit(|request| member::promote(request, &worker)).unwrap();
    assert_eq!(add_learners(&mut world), ["n0"]);
}

#[test]
fn concurrent_joins_get_distinct_numbers() {
    let mut world = one_member();
    for secret in ["aa", "bb"] {
        issue_token(&mut world, secret, JoinTokenSpec::default()).unwrap();
    }
    let admit = |world: &mut World, secret: &str, name: &str| {
        let joining = joining(name);
        world
            .admit(|request| {
                let txn = member::join(request, secret, &joining)?.txn;
                Ok(Admitted { txn, task: None })
            })
            .unwrap()
    };
    let one = admit(&mut world, "aa", "n2");
    let two = admit(&mut world, "bb", "n3");
    let same = admit(&mut world, "aa", "n4");
    world.commit(&one.txn).unwrap();
    for late in [two, same] {
        assert!(matches!(world.commit(&late.txn), Err(CommitError::Precondition { .. })));
    }
    assert_eq!(join(&mut world, "bb", "n3").unwrap().0, 3);
}

#[test]
fn member_numbers_are_never_reused() {
    let mut world = three_members();
    remove(&mut world, "n3", false).unwrap();
    issue_token(&mut world, "cc", JoinTokenSpec::default()).unwrap();
    assert_eq!(join(&mut world, "cc", "n3").unwrap().0, 4);
}

#[test]
fn rejected_join_explains_why() {
    let mut world = three_members();
    issue_token(&mut world, "cc", JoinTokenSpec::default()).unwrap();
    let mut refused = |secret: &str, change: &dyn Fn(&mut Joining)| {
        let mut joining = joining("n4");
        change(&mut joining);
        error_text(join_as(&mut world, secret, &joining))
    };
    let result = [
        refused("dd", &|_| ()),
        refused("cc", &|it| it.name = Name::new("n2").unwrap()),
        refused("cc", &|it| it.address = "10.0.0.2:7601".into()),
        refused("cc", &|it| it.address = "10.0.0.4".into()),
        refused("cc", &|it| it.key = "x".into()),
    ];
    expect![[r#"
        unauthenticated the join token is not known: it has expired, was deleted or is of another cluster; `novacron cluster token create` on a member makes a new one
        conflict name: a node named "n2" is already a member; give this one another name (CLI: --name)
        conflict address: "10.0.0.2:7601" is the address of member "n2"
        invalid address: "10.0.0.4" is not a valid node address: the port is missing; write HOST:PORT, such as 10.0.0.1:7601 or [2001:db8::1]:7601
        invalid key: the public key's SHA-256 is 64 hex digits"#]]
    .assert_eq(&("\n".to_owned() + &result.join("\n"))[1..]);
    assert_eq!(join(&mut world, "cc", "n4").unwrap().0, 4, "a refusal uses nothing up");
}

#[test]
fn join_token_expires_as_requested() {
    let mut world = one_member();
    issue_token(&mut world, "aa", JoinTokenSpec::default()).unwrap();
    let hour = world.now.plus(Seconds(3600));
    assert_eq!(world.get::<JoinToken>("join-aa").spec.expires, Some(hour));
    join(&mut world, "aa", "n2").unwrap();
    world.advance_clock(3599);
    world.run_planners();
    assert!(join(&mut world, "aa", "n2").is_ok(), "a used token allows retries");
    world.advance_clock(1);
    assert!(join(&mut world, "aa", "n2").is_err());
    world.run_planners();
    assert!(world.find::<JoinToken>("join-aa").is_none());
    let now = world.now;
    let lasting = |seconds: i64| JoinTokenSpec {
        expires: Some(Time(now.0 + seconds * 1000)),
        ..JoinTokenSpec::default()
    };
    for seconds in [-60, 0, 45, 7 * 86_400 + 60] {
        expect![[
            r#"invalid spec.expires: a join token is valid for between a minute and seven days"#
        ]]
        .assert_eq(&error_text(issue_token(&mut world, "bb", lasting(seconds))));
    }
    issue_token(&mut world, "bb", lasting(60)).unwrap();
    issue_token(&mut world, "cc", lasting(7 * 86_400)).unwrap();
}

#[test]
fn last_voter_cannot_be_demoted_or_removed() {
    let mut world = three_members();
    let set_role = |world: &mut World, name: &str, promote: bool| {
        let member = world.get::<Member>(name);
        let verb = if promote { member::promote } else { member::demote };
        world.submit(|request| verb(request, &member)).map(drop)
    };
    set_role(&mut world, "n1", true).unwrap();
    for worker in ["n2", "n3"] {
        set_role(&mut world, worker, false).unwrap();
    }
    let last = set_role(&mut world, "n1", false);
    expect![[r#"conflict spec.role: "n1" is the only member that can vote; join another node, or promote a worker with `novacron cluster promote NODE`"#]].assert_eq(&error_text(last));
    expect![[r#"conflict name: "n1" is the only member that can vote; join another node, or promote a worker with `novacron cluster promote NODE`"#]]
        .assert_eq(&error_text(remove(&mut world, "n1", true)));
    set_role(&mut world, "n2", true).unwrap();
    set_role(&mut world, "n1", false).unwrap();

    for (field, value) in [("number", json!(9)), ("address", json!("n9:7601"))] {
        let refused = world.set::<Member>("n3", &json!({field: value}));
        assert_eq!(refused.unwrap_err().field, Some(format!("spec.{field}")));
    }
    world.set::<Member>("n3", &json!({"role": "witness"})).unwrap();
    let direct = world.create::<Member>("n9", json!({"number": 9}));
    expect![[r#"unsupported members cannot be created directly; run `novacron cluster token create`, then `novacron cluster join TOKEN` on the new host"#]].assert_eq(&error_text(direct));
}

#[test]
fn concurrent_demotions_leave_a_voter() {
    let mut world = three_members();
    remove(&mut world, "n3", false).unwrap();
    let (one, two) = (world.get::<Member>("n1"), world.get::<Member>("n2"));
    let first = world.admit(|request| member::demote(request, &one)).unwrap();
    let second = world.admit(|request| member::demote(request, &two)).unwrap();
    world.commit(&first.txn).unwrap();
    assert!(world.commit(&second.txn).is_err());
}

#[test]
fn witness_runs_no_vms() {
    let mut world = three_members();
    for witness in ["n1", "n3"] {
        world.set::<Member>(witness, &json!({"role": "witness"})).unwrap();
    }
    world.image("debian", Some(1));
    for name in ["a", "b", "c"] {
        world.create::<Vm>(name, json!({"nics": [], "image": "debian"})).unwrap();
        world.run();
    }
    let nodes = world.list::<Node>();
    let vm_count = |name: &str| {
        let node = nodes.iter().find(|node| node.name() == name).unwrap();
        novacron_control::compute::capacity::allocated(&world.snapshot(), node.name()).vms
    };
    assert_eq!(["n1", "n2", "n3"].map(vm_count), [0, 3, 0]);
    expect![[r#"conflict node "n2" runs 3 VMs; move or delete them first"#]]
        .assert_eq(&error_text(world.set::<Member>("n2", &json!({"role": "witness"}))));
}

#[test]
fn node_with_objects_cannot_be_removed() {
    let mut world = three_members();
    world
        .create::<Vm>("web", json!({"nics": [], "disks": [{"name": "root", "size": 1 << 20}]}))
        .unwrap();
    world.run();
    let node = world.get::<Vm>("web").status.placement.unwrap().node.unwrap();
    let node = node.as_str();
    expect![[r#"conflict node "n1" runs 1 VM; move or delete them first"#]]
        .assert_eq(&error_text(remove(&mut world, node, false)));
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    world.image("debian", Some(1));
    let node = world.get::<Image>("debian").status.location.unwrap().node;
    let refused = error_text(remove(&mut world, node.as_str(), false));
    assert!(refused.contains("holds image \"debian\"; move or delete it first"), "{refused}");
    let direct = world.delete::<Node>("n2", true);
    expect![[
        r#"unsupported node "n2" can be deleted only by removing its cluster member; `novacron cluster remove n2`"#
    ]]
    .assert_eq(&error_text(direct));
}

#[test]
fn a_vm_of_a_removed_node_moves_once_it_was_stopped() {
    let mut world = three_members();
    super::failover::launch(&mut world, "web", &json!({}));
    let (old_node, _) = super::failover::node_and_epoch(&world, "web");

    remove(&mut world, &old_node, true).unwrap();
    world.run_planners();
    let reason = world.get::<Vm>("web").status.reason.unwrap();
    assert!(reason.ends_with("stop the VM and start it again"), "{reason}");

    let stop = novacron_model::request::StopRequest::default();
    world.vm_action("web", |request, vm| vm::stop(request, vm, &stop)).unwrap();
    world.run_planners();
    assert_eq!(world.get::<Vm>("web").status.state, VmState::Stopped);

    world.vm_action("web", vm::start).unwrap();
    world.run();
    assert_ne!(super::failover::node_and_epoch(&world, "web").0, old_node);
    assert_eq!(world.get::<Vm>("web").status.state, VmState::Running);
}

#[test]
fn a_vm_that_was_stopped_before_its_node_was_removed_gets_another_node_at_once() {
    let mut world = three_members();
    super::failover::launch(&mut world, "web", &json!({}));
    let (old_node, _) = super::failover::node_and_epoch(&world, "web");
    let stop = novacron_model::request::StopRequest::default();
    world.vm_action("web", |request, vm| vm::stop(request, vm, &stop)).unwrap();
    world.run();

    remove(&mut world, &old_node, true).unwrap();
    world.run_control_loop();
    assert_ne!(super::failover::node_and_epoch(&world, "web").0, old_node);

    world.vm_action("web", vm::start).unwrap();
    world.run();
    assert_eq!(world.get::<Vm>("web").status.state, VmState::Running);
}

#[test]
fn objects_of_a_removed_node_can_be_deleted() {
    let mut world = three_members();
    world
        .create::<Vm>("web", json!({"nics": [], "disks": [{"name": "root", "size": 1 << 20}]}))
        .unwrap();
    world.create::<Volume>("data", json!({"size": 1 << 20})).unwrap();
    world.run();
    let node = world.get::<Vm>("web").status.placement.unwrap().node.unwrap();
    let volume_node = world.get::<Volume>("data").status.location.unwrap().node;
    remove(&mut world, node.as_str(), true).unwrap();
    if volume_node != node {
        remove(&mut world, volume_node.as_str(), true).unwrap();
    }
    assert!(world.find::<Member>(node.as_str()).is_none());
    assert!(world.find::<Node>(node.as_str()).is_none());
    issue_token(&mut world, "cc", JoinTokenSpec::default()).unwrap();
    let back = error_text(join(&mut world, "cc", node.as_str()));
    assert!(back.contains("held VM \"web\""), "{back}");
    world.delete::<Vm>("web", true).unwrap();
    world.delete::<Volume>("data", true).unwrap();
    world.run_planners();
    assert_eq!((world.list::<Vm>().len(), world.list::<Volume>().len()), (0, 0));
    assert!(world.counters().iter().all(|(name, _)| name.starts_with("tasks/")));
    join(&mut world, "cc", node.as_str()).unwrap();
}

#[test]
fn recovery_awaits_a_member_that_cannot_be_decoded() {
    let mut world = three_members();
    let damaged = world.key::<Member>("n3");
    damage(&mut world, &damaged);

    let txn = member::recover(&world.snapshot(), world.now, "n2").unwrap();
    world.commit(&txn).unwrap();
    let awaited = format!("{damaged}#awaited");
    assert!(world.snapshot().get(&awaited).is_some());

    set_health(&mut world, "n3", NodeState::Lost);
    let node = world.get::<Node>("n3");
    world.submit(|request| fence::fence(request, &node)).unwrap();
    assert!(world.snapshot().get(&awaited).is_none());
}

#[test]
fn a_stranger_does_not_become_the_first_member_because_the_others_cannot_be_decoded() {
    let mut world = one_member();
    let damaged = world.key::<Member>("n1");
    damage(&mut world, &damaged);

    let refusal = error_text(register(&mut world, "n2", 2, "10.0.0.2:7601"));
    assert!(refusal.contains("cannot be read"), "{refusal}");
}

#[test]
fn recovery_awaits_other_members_and_supersedes_their_epochs() {
    let mut world = three_members();
    world.create::<Vm>("web", json!({"nics": []})).unwrap();
    world.run();
    let before = world.get::<Vm>("web").status.placement.unwrap();
    let txn = member::recover(&world.snapshot(), world.now, "n2").unwrap();
    world.commit(&txn).unwrap();
    let after = world.get::<Vm>("web").status.placement.unwrap();
    assert_eq!(after.node, before.node);
    assert!(after.owns_epoch(before.epoch), "its guest keeps running");
    for moved in 1..100 {
        let epoch = before.epoch + moved;
        assert!(epoch < after.epoch && !after.owns_epoch(epoch), "one that moved since does not");
    }
    let later = Time(world.now.0 + 3_600_000);
    assert!(start_era(before.epoch, later) > after.epoch, "others may begin from the same state");
    let awaited = |world: &World| -> Vec<String> {
        let members = world.list::<Member>();
        let awaited = members.iter().filter(|member| member.status.awaited.is_some());
        awaited.map(|member| member.name().to_owned()).collect()
    };
    assert_eq!(awaited(&world), ["n1", "n3"]);
    world.create::<Vm>("late", json!({"nics": []})).unwrap();
    world.run_event_driven();
    let placement = world.get::<Vm>("late").status.placement.unwrap();
    assert_eq!(placement.node.unwrap().as_str(), "n2", "the only node that is not awaited");
    remove(&mut world, "n1", true).unwrap();
    assert_eq!(awaited(&world), ["n3"], "an operator knows that it is dead");
}

fn report_versions(world: &mut World, names: &[&str], supported: u32) -> Result<()> {
    for name in names {
        let txn = version::report_version(&world.snapshot(), &Name::new(*name)?, supported)?;
        world.commit(&txn).unwrap();
    }
    Ok(())
}

fn activation(world: &mut World) -> Result<Admitted> {
    world.admit(|request| Ok(version::activate(request)?.0))
}

#[test]
fn version_activates_once_all_members_support_it() {
    let mut world = three_members();
    assert!(activation(&mut world).unwrap().txn.is_empty(), "a cluster begins with the newest");
    report_versions(&mut world, &["n1"], KNOWN + 1).unwrap();
    assert!(error_text(activation(&mut world)).contains(r#"waits for node "n2" and 1 more"#));
    report_versions(&mut world, &["n2", "n3"], KNOWN + 1).unwrap();
    let txn = activation(&mut world).unwrap().txn;
    world.commit(&txn).unwrap();
    assert_eq!(version::cluster_version(&world.snapshot(), &world.list()).active, KNOWN + 1);
    assert!(
        error_text(report_versions(&mut world, &["n2"], KNOWN))
            .contains(r#"node "n2" supports only"#)
    );
}

#[test]
fn activation_conflicts_with_a_downgrade_or_join() {
    let mut world = three_members();
    report_versions(&mut world, &["n1", "n2", "n3"], KNOWN + 1).unwrap();
    let up = activation(&mut world).unwrap().txn;
    let back =
        version::report_version(&world.snapshot(), &Name::new("n3").unwrap(), KNOWN).unwrap();
    for [first, second] in [[&up, &back], [&back, &up]] {
        assert!(world.snapshot().after(first).unwrap().after(second).is_err());
    }
    issue_token(&mut world, "cc", JoinTokenSpec::default()).unwrap();
    join(&mut world, "cc", "n4").unwrap();
    assert!(world.commit(&up).is_err(), "the new member has not reported");
}

#[test]
fn member_that_joined_after_a_backup_counts_as_removed_after_restore() {
    let (mut world, name) = (World::single(), Name::new("a").unwrap());
    // The first pass founds the cluster; the second restores a backup of it.
    for is_restored in [false, true] {
        let uid = world.fresh_uid();
        world
            .commit(&member::start_over(&world.snapshot(), world.now, uid, &name, 1).unwrap())
            .unwrap();
        assert_eq!(member::was_assigned(&world.snapshot(), 2), is_restored);
    }
}

#[test]
fn a_restored_state_of_version_4_is_searched_for_its_volumes() {
    let mut world = one_member();
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    world.run();
    world.activate_version(4);
    let (uid, name) = (world.fresh_uid(), Name::new("n1").unwrap());
    let txn = member::start_over(&world.snapshot(), world.now, uid, &name, 2).unwrap();
    world.commit(&txn).unwrap();
    assert_eq!(novacron_store::version::active(world.snapshot().state()), 5);
    assert!(world.get::<Volume>("data").status.is_being_searched());
}

#[test]
fn the_tasks_of_a_restored_state_end_if_their_volume_is_not_found() {
    let mut world = one_member();
    world.create::<Pool>("cold", json!({"path": "/srv/cold"})).unwrap();
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    world.run();
    let usage = json!({"path": "/srv/cold", "total": 1_u64 << 40, "free": 1_u64 << 40});
    world.report(&world.key::<Pool>("cold"), "nodes/n1", &json!({"node": "n1", "usage": usage}));
    let (volume, wanted) = (world.get::<Volume>("data"), json!({"pool": "cold"}));
    let wanted = serde_json::from_value(wanted).unwrap();
    let moving = world.submit(|request| volume_move::start(request, &volume, &wanted)).unwrap();
    let creation = world.create::<Volume>("logs", json!({"size": 1 << 30})).unwrap();
    world.run_control_loop();

    let (uid, name) = (world.fresh_uid(), Name::new("n1").unwrap());
    let txn = member::start_over(&world.snapshot(), world.now, uid, &name, 2).unwrap();
    world.commit(&txn).unwrap();
    let result = json!({"error": Error::unavailable("no pool has its data")});
    for name in ["data", "logs"] {
        world.report(&world.key::<Volume>(name), RESULT, &result);
    }
    world.run_control_loop();
    assert!(world.outcome(moving).starts_with("cancelled"), "{}", world.outcome(moving));
    assert!(world.outcome(creation).contains("no pool has its data"));
    assert!(world.get::<Volume>("data").status.search_error().is_some());
}
