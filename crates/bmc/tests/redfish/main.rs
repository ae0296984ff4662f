//! The Redfish client, against the oddities of real BMCs and against `sushy-emulator`.

#![expect(clippy::unwrap_used, reason = "a server that cannot start fails the test")]

mod recorded;
mod server;

use std::time::Duration;

use novacron_bmc::{BmcClient, PowerTarget};
use novacron_model::cluster::bmc::power::PowerState;
use serde_json::json;

use crate::server::{RESET, SYSTEM, SYSTEMS, Server, fingerprint, system};

fn client_for(url: &str, fingerprint: &str, password: &str) -> BmcClient {
    let spec = json!({"url": url, "user": "fencer", "fingerprint": fingerprint});
    BmcClient::new(&serde_json::from_value(spec).unwrap(), password.to_owned()).unwrap()
}

fn url(server: &Server) -> String {
    format!("redfish://127.0.0.1:{}", server.port)
}

fn client(server: &Server) -> BmcClient {
    client_for(&url(server), &server.fingerprint, "sesame")
}

async fn read_error(client: BmcClient) -> String {
    client.power_state().await.unwrap_err().with_hint()
}

async fn power_off(server: &Server) -> Result<(), String> {
    client(server).set_power(PowerTarget::Off, Duration::ZERO).await.map_err(|error| error.message)
}

#[tokio::test]
async fn power_is_cut_without_a_shutdown() {
    let server = Server::start().await;
    assert_eq!(client(&server).power_state().await, Ok(PowerState::On));
    server.state.lock().unwrap().after_reset = Some(system("Off"));
    assert_eq!(power_off(&server).await, Ok(()));
    assert_eq!(server.state.lock().unwrap().resets, [r#"{"ResetType":"ForceOff"}"#]);
}

#[tokio::test]
async fn an_accepted_request_is_no_proof_that_the_machine_is_off() {
    for state in ["On", "PoweringOff", "Paused", ""] {
        let server = Server::start().await;
        server.state.lock().unwrap().after_reset = Some(system(state));
        let error = power_off(&server).await.unwrap_err();
        assert!(error.starts_with("the BMC accepted the request, but the machine is not off"));
    }
}

#[tokio::test]
async fn a_refused_request_counts_only_if_the_machine_stays_on() {
    let server = Server::start().await;
    let detail = json!({"error": {"@Message.ExtendedInfo": [{"Message": "No\nprivilege."}]}});
    server.respond(RESET, "403 Forbidden", &detail);
    assert_eq!(
        power_off(&server).await.unwrap_err(),
        "the BMC answered 403 Forbidden: No privilege."
    );
    server.state.lock().unwrap().after_reset = Some(system("Off"));
    assert_eq!(power_off(&server).await, Ok(()));
}

#[tokio::test]
async fn power_on_is_repeated_until_the_bmc_has_settled() {
    let server = Server::start().await;
    server.respond(SYSTEM, "200 OK", &system("Off"));
    server.state.lock().unwrap().after_reset = Some(system("On"));
    server.state.lock().unwrap().conflicts = 3;

    let error = client(&server).set_power(PowerTarget::On, Duration::ZERO).await.unwrap_err();
    assert!(error.message.contains("409 Conflict"), "{error}");

    client(&server).set_power(PowerTarget::On, Duration::from_secs(6)).await.unwrap();
    assert_eq!(server.state.lock().unwrap().resets, [r#"{"ResetType":"On"}"#; 4]);
}

#[tokio::test]
async fn power_off_is_requested_only_once() {
    let server = Server::start().await;
    server.state.lock().unwrap().conflicts = 1;

    client(&server).set_power(PowerTarget::Off, Duration::from_secs(6)).await.unwrap_err();
    assert_eq!(server.state.lock().unwrap().resets.len(), 1);
}

#[tokio::test]
async fn force_on_is_used_where_on_is_not_offered() {
    let server = Server::start().await;
    let mut off = system("Off");
    off["Actions"]["#ComputerSystem.Reset"]["ResetType@Redfish.AllowableValues"] =
        json!(["ForceOn"]);
    server.respond(SYSTEM, "200 OK", &off);
    server.state.lock().unwrap().after_reset = Some(system("On"));
    client(&server).set_power(PowerTarget::On, Duration::ZERO).await.unwrap();
    assert_eq!(server.state.lock().unwrap().resets, [r#"{"ResetType":"ForceOn"}"#]);
}

#[tokio::test]
async fn one_of_several_systems_is_never_guessed() {
    let server = Server::start().await;
    let members = json!([{"@odata.id": "/redfish/v1/Systems/0"}, {"@odata.id": SYSTEM}]);
    server.respond(SYSTEMS, "200 OK", &json!({"Members": members}));
    assert!(
        read_error(client(&server)).await.contains("/redfish/v1/Systems/0, /redfish/v1/Systems/1")
    );
    let chosen = client_for(&(url(&server) + SYSTEM), &server.fingerprint, "sesame");
    assert_eq!(chosen.power_state().await, Ok(PowerState::On));

    server.respond("/redfish/v1/Chassis/1", "200 OK", &json!({"PowerState": "Off"}));
    let chassis =
        client_for(&(url(&server) + "/redfish/v1/Chassis/1"), &server.fingerprint, "sesame");
    assert!(read_error(chassis).await.contains("is not a computer system"));
}

#[tokio::test]
async fn the_password_reaches_only_the_trusted_server() {
    let server = Server::start().await;
    let error = read_error(client_for(&url(&server), &"0".repeat(64), "sesame")).await;
    assert!(
        error.contains("is not the pinned one") && error.contains("--bmc-fingerprint"),
        "{error}"
    );
    assert_eq!(server.state.lock().unwrap().requests, 0);
    let error = read_error(client_for(&url(&server), &server.fingerprint, "wrong")).await;
    assert_eq!(error, "the BMC refused the user name or the password");

    let other = Server::start().await;
    let elsewhere = format!("https://127.0.0.1:{}{SYSTEM}", other.port);
    server.respond(SYSTEM, &format!("308 Moved\r\nlocation: {elsewhere}"), &json!({}));
    assert!(read_error(client(&server)).await.contains("redirects to another server"));
    server.respond(SYSTEMS, "200 OK", &json!({"Members": [{"@odata.id": elsewhere}]}));
    assert!(read_error(client(&server)).await.contains("refers to another server"));
    assert_eq!(other.state.lock().unwrap().requests, 0);
}

#[tokio::test]
async fn a_redirect_to_a_final_slash_is_followed_but_not_a_loop() {
    let server = Server::start().await;
    server.respond(SYSTEM, &format!("308 Moved\r\nlocation: {SYSTEM}/"), &json!({}));
    server.respond(&format!("{SYSTEM}/"), "200 OK", &system("Off"));
    assert_eq!(client(&server).power_state().await, Ok(PowerState::Off));
    server.respond(SYSTEM, &format!("308 Moved\r\nlocation: {SYSTEM}"), &json!({}));
    assert!(read_error(client(&server)).await.contains("redirects too often"));
}

#[tokio::test]
async fn an_oversized_response_is_refused() {
    let server = Server::start().await;
    server.respond(SYSTEM, "200 OK", &json!("x".repeat(2 << 20)));
    assert_eq!(read_error(client(&server)).await, "the BMC's response exceeds 1 MiB");
}

#[tokio::test]
#[ignore = "needs sushy-emulator"]
async fn the_emulators_machine_is_powered_on_and_off() {
    let dir = tempfile::tempdir().unwrap();
    let key = rcgen::generate_simple_self_signed([]).unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let config = format!("SUSHY_EMULATOR_STATE_DIR = {:?}", dir.path().to_str().unwrap());
    let files =
        [("crt", key.cert.pem()), ("key", key.signing_key.serialize_pem()), ("conf", config)];
    for (name, content) in files {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    let program = std::env::var("NOVACRON_REDFISH_SIMULATOR").unwrap();
    let mut emulator = tokio::process::Command::new(program);
    emulator.args(["--fake", "--interface", "127.0.0.1", "--port", &port.to_string()]);
    emulator.args(["--ssl-certificate", "crt", "--ssl-key", "key", "--config", "conf"]);
    let _emulator = emulator.current_dir(dir.path()).kill_on_drop(true).spawn().unwrap();
    let limit = Duration::from_mins(1);
    let listening = async {
        while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(limit, listening).await.unwrap();
    let url = format!("redfish://127.0.0.1:{port}");
    let client = client_for(&url, &fingerprint(key.cert.der()), "sesame");
    assert_eq!(client.power_state().await, Ok(PowerState::Off));
    for (target, state) in [(PowerTarget::On, PowerState::On), (PowerTarget::Off, PowerState::Off)]
    {
        client.set_power(target, limit).await.unwrap();
        assert_eq!(client.power_state().await, Ok(state));
    }
}
