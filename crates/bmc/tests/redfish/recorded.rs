//! The client against the responses of real BMCs, in the data set `redfish`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_bmc::PowerTarget;
use novacron_model::cluster::bmc::power::PowerState;
use serde_json::{Value, json};

use crate::server::{SYSTEMS, Server};
use crate::{client, client_for, read_error, url};

fn data_set() -> PathBuf {
    let data = std::env::var_os("NOVACRON_DATA").unwrap();
    std::env::split_paths(&data).map(|root| root.join("redfish")).find(|set| set.is_dir()).unwrap()
}

fn replay(server: &Server, mockup: &Path, path: &str) -> Value {
    let file = mockup.join(path.trim_start_matches('/')).join("index.json");
    let body: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    server.respond(path, "200 OK", &body);
    body
}

#[tokio::test]
#[ignore = "needs the public data in NOVACRON_DATA"]
async fn real_bmcs_report_their_power_and_get_a_reset() {
    for entry in fs::read_dir(data_set().join("tests/mockups")).unwrap() {
        let mockup = entry.unwrap().path();
        let server = Server::start().await;
        let collection = replay(&server, &mockup, SYSTEMS);
        let system = collection["Members"][0]["@odata.id"].as_str().unwrap();
        replay(&server, &mockup, system);
        let reset = format!("{system}/Actions/ComputerSystem.Reset");
        server.respond(&reset, "202 Accepted", &json!({}));

        // GPU servers list their baseboard too, so the user must choose.
        let bmc = if collection["Members"][1].is_null() {
            client(&server)
        } else {
            assert!(read_error(client(&server)).await.contains(system));
            client_for(&format!("{}{system}", url(&server)), &server.fingerprint, "sesame")
        };
        assert_eq!(bmc.power_state().await, Ok(PowerState::On), "{}", mockup.display());

        // A recording stays on.
        let error = bmc.set_power(PowerTarget::Off, Duration::ZERO).await.unwrap_err();
        assert!(error.message.starts_with("the BMC accepted"), "{}: {error}", mockup.display());
    }
}
