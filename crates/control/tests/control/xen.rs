//! Admission of the disks of Xen VMs.

use novacron_control::compute::vm;
use novacron_model::cluster::node::HypervisorReport;
use novacron_model::request::AttachRequest;
use novacron_model::{Code, Node, Vm, Volume};
use serde_json::json;

use super::fixture::World;

#[test]
fn disks_that_xen_cannot_serve_are_refused() {
    let mut world = World::new(&[("n1", 8, 64)]);
    let mut report = world.get::<Node>("n1").status.report.unwrap();
    let qemu = report.hypervisors.remove(0);
    report.hypervisors.push(HypervisorReport { driver: "xen".into(), ..qemu });
    world.report(&world.key::<Node>("n1"), "report", &report);
    world.create::<Volume>("limited", json!({"size": 1 << 30, "limits": {"iops": 100}})).unwrap();
    let disks = json!([{"name": "root", "size": 1 << 20}]);
    world.create::<Vm>("web", json!({"driver": "xen", "disks": disks})).unwrap();
    world.run_planners();

    let body: AttachRequest = serde_json::from_value(json!({"volume": "limited"})).unwrap();
    let limited = json!({"driver": "xen", "disks": [{"name": "data", "volume": "limited"}]});
    let errors = [
        world.create::<Vm>("slow", limited).unwrap_err(),
        world.vm_action("web", |request, vm| vm::attach(request, vm, &body)).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.code, Code::Unsupported, "{error}");
        assert!(error.message.starts_with("driver xen does not support"), "{error}");
    }
}
