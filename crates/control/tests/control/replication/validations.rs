//! A validation's failover test and the copies on its node.

use novacron_control::cluster::{maintenance, validation};
use novacron_model::cluster::validation::ValidationSpec;
use novacron_model::request::DrainRequest;
use novacron_model::{Node, Validation};

use super::{name, set_current, with_volume};
use crate::fixture::error_text;
use crate::validations::view;

#[test]
fn the_power_of_the_last_current_copy_is_not_cut() {
    let mut world = with_volume();
    let node = world.get::<Node>("b");
    world.submit(|request| maintenance::drain(request, &node, &DrainRequest::default())).unwrap();
    world.run();

    let spec = ValidationSpec { failover_node: Some(name("b")), ..ValidationSpec::default() };
    world.submit(|request| validation::start(request, &view(true), &spec)).unwrap();
    let started = world.list::<Validation>().remove(0);
    assert_eq!(validation::check_power_cut(&world.snapshot(), &view(true), &started), Ok(()));

    set_current(&mut world, &["b"]);

    let refusal = error_text(validation::check_power_cut(&world.snapshot(), &view(true), &started));
    assert!(refusal.contains("has no current copy outside node \"b\""), "{refusal}");
}
