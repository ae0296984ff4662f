//! The conditions under which a validation may cut a node's power.

use novacron_control::cluster::{maintenance, validation};
use novacron_model::cluster::MemberView;
use novacron_model::cluster::validation::ValidationSpec;
use novacron_model::request::DrainRequest;
use novacron_model::{ClusterView, Name, Node, Validation};

use super::fixture::{World, error_text};

/// Three voters, of which `a` leads.
pub fn view(is_b_reachable: bool) -> ClusterView {
    let member = |name: &str| MemberView {
        name: name.to_owned(),
        voter: true,
        leader: name == "a",
        reachable: Some(name != "b" || is_b_reachable),
        ..MemberView::default()
    };
    ClusterView::of(None, 1, ["a", "b", "c"].map(member).into())
}

#[test]
fn the_power_is_not_cut_once_another_voter_has_failed() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 64), ("c", 8, 64)]);
    world.activate_version(novacron_store::version::VALIDATIONS);
    let node = world.get::<Node>("c");
    world.submit(|request| maintenance::drain(request, &node, &DrainRequest::default())).unwrap();
    world.run();

    let failover_node = Some(Name::new("c").unwrap());
    let spec = ValidationSpec { failover_node, ..ValidationSpec::default() };
    world.submit(|request| validation::start(request, &view(true), &spec)).unwrap();
    let started = world.list::<Validation>().remove(0);

    let check = |view| validation::check_power_cut(&world.snapshot(), &view, &started);
    assert_eq!(check(view(true)), Ok(()));
    assert!(error_text(check(view(false))).contains("no quorum without node \"c\""));
}
