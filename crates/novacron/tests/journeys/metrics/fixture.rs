//! A daemon with simulated hosts that scrapes every second, and helpers to query it.

use std::path::Path;

use serde_json::Value;

use crate::support::daemon::{Daemon, eventually, run_on_host};

/// A started daemon in `dir`. `settings` are more keys of `[metrics]`.
pub fn start(dir: &Path, settings: &str) -> Daemon {
    let file = dir.join("settings.toml");
    std::fs::write(&file, format!("[metrics]\ninterval = 1\n{settings}")).unwrap();
    let args = ["--sim", "2", "--config", file.to_str().unwrap()];
    let mut daemon = Daemon::stopped(&dir.join("data"), &args);
    daemon.up();
    daemon
}

pub fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split(' ').collect::<Vec<_>>())
}

/// Creates a project with one running VM, and returns a token that may only view that project.
pub fn tenant(daemon: &Daemon, project: &str, vm: &str) -> String {
    run(daemon, &format!("project create {project}"));
    run(daemon, &format!("--project {project} create {vm} --cpus 1 --memory 256MiB"));
    run(daemon, &format!("--project {project} start {vm}"));
    let create = format!("token create {vm} --role viewer --only-project {project}");
    let token = daemon.json(&create.split(' ').collect::<Vec<_>>());
    token["secret"].as_str().unwrap().to_owned()
}

pub fn query(daemon: &Daemon, expression: &str) -> Value {
    daemon.json(&["metrics", "query", expression])
}

/// The first value of an instant query; `NaN` if the result is empty.
pub fn number(daemon: &Daemon, expression: &str) -> f64 {
    let value = &query(daemon, expression)["series"][0]["points"][0]["value"];
    value.as_str().map_or(f64::NAN, |value| value.parse().unwrap())
}

/// Waits until a query has a result.
pub fn wait_for(daemon: &Daemon, expression: &str) {
    eventually(expression, || !number(daemon, expression).is_nan());
}

/// The times of the raw samples of the first series of a range selector.
pub fn sample_times(daemon: &Daemon, selector: &str) -> Vec<String> {
    let points = query(daemon, selector)["series"][0]["points"].take();
    let points = points.as_array().into_iter().flatten();
    points.map(|point| point["time"].as_str().unwrap().to_owned()).collect()
}

/// Sends a GET with these parameters and returns the body, whatever the status.
pub fn get(url: &str, token: &str, params: &[&str]) -> String {
    let bearer = format!("Authorization: Bearer {token}");
    let mut args = vec!["-sS", "--get", "--noproxy", "*", "-H", &bearer, url];
    args.extend(params.iter().flat_map(|param| ["--data-urlencode", param]));
    run_on_host("curl", &args)
}

/// Asserts that the tenant of VM `web` in project `own` sees it, and nothing of project `other`,
/// its VM `secret` or the nodes.
pub fn assert_isolated(daemon: &Daemon, token: &str) {
    let get = |path: &str, params: &[&str]| get(&(daemon.base_url() + path), token, params);
    let mut responses = vec![
        get("/api/v1/series", &[r#"match[]={__name__=~".+"}"#]),
        get("/api/v1/label/vm/values", &[]),
    ];
    for query in [
        r#"{__name__=~".+"}"#,
        r#"novacron_vm_cpus or {project!="own",__name__=~".+"} or novacron_node_cpus"#,
        r#"label_replace(novacron_vm_cpus, "project", "own", "", "")"#,
        "max_over_time(novacron_vm_cpus[1h:1s]) or last_over_time(novacron_node_cpus[1h] @ end())",
    ] {
        let query = format!("query={query}");
        responses.extend([get("/api/v1/query", &[&query]), get("/v1/metrics/query", &[&query])]);
    }
    for response in responses {
        let leaks = ["secret", "other", "novacron_node", "novacron_raft", "novacron_api"];
        let leak = leaks.iter().find(|word| response.contains(**word));
        assert!(response.contains("\"web\"") && leak.is_none(), "{leak:?}: {response}");
    }
    let count = get("/api/v1/query", &["query=scalar(count(novacron_vm_cpus))"]);
    assert!(count.contains(r#","1"]"#), "{count}");
    let foreign = get("/api/v1/query", &["query=novacron_vm_cpus", "project=other"]);
    assert!(foreign.contains("not_found"), "{foreign}");
}
