//! The contract of remote drivers.

use novacron_driver::contract::remote_vm_lifecycle;
use novacron_driver::remote::Endpoint;
use novacron_driver_vsphere::Vsphere;
use novacron_lab::VsphereSimulator;
use novacron_model::compute::driver::Driver;
use serde_json::json;

use super::fixture::simulator_program;

#[tokio::test]
async fn the_driver_keeps_the_contract() {
    let simulator = VsphereSimulator::start(&simulator_program(), &[]).unwrap();
    let endpoint = Endpoint {
        url: simulator.url.clone(),
        user: VsphereSimulator::USER.to_owned(),
        password: VsphereSimulator::PASSWORD.to_owned(),
    };
    let spec =
        json!({"kind": "vsphere", "url": "", "user": "", "fingerprint": simulator.fingerprint});
    let tls =
        novacron_remote_hypervisors::client_config(&serde_json::from_value(spec).unwrap()).unwrap();
    remote_vm_lifecycle(&Vsphere::new(endpoint, tls).unwrap(), Driver::Vsphere).await;
}
