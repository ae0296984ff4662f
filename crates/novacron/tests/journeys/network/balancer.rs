//! Load balancers with real guests. All clients and floods run in the tests' own namespaces.

mod certificate_files;
mod certificates;
pub mod client;
mod failures;
mod lifecycle;
mod monitoring;
mod networks;

use serde_json::Value;

use crate::network::fixture::words;
use crate::support::daemon::Daemon;

const CREATE: &str = "lb create shop --listen http:8080 --target-label tier=web --target-port 80";

/// Launches a guest whose web server responds with `micro guest NAME`.
fn launch_web(api: &Daemon, name: &str, flags: &str) {
    let line = format!("launch micro {name} --cpus 1 --memory 128MiB --label tier=web {flags}");
    api.run(&words(&line));
}

/// Waits until the load balancer `shop` has this many healthy targets.
fn until_healthy(api: &Daemon, count: usize) -> Value {
    api.until(&["lb", "show", "shop"], "healthy targets", |balancer| {
        let targets = balancer["status"]["targets"].as_array().unwrap();
        targets.iter().filter(|target| target["state"] == "healthy").count() == count
    })
}

fn proxy_pid(balancer: &Value) -> u32 {
    u32::try_from(balancer["status"]["proxy"]["pid"].as_u64().unwrap()).unwrap()
}
