//! The Prometheus HTTP API with `promtool`, with Grafana's requests, and for tenants.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::fixture::{assert_isolated, get, run, start, tenant, wait_for};
use crate::identity::tenants::call;
use crate::support::daemon::{eventually, run_on_host};

#[test]
fn promtool_and_the_requests_of_grafana_work_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = start(dir.path(), "");
    tenant(&daemon, "own", "web");
    tenant(&daemon, "other", "db");
    let token = daemon.json(&["token", "create", "grafana"])["secret"].as_str().unwrap().to_owned();
    wait_for(&daemon, "count(count_over_time(novacron_vm_cpus[1m]) > 2) == 2");
    let url = daemon.base_url().replace("://", &format!("://token:{token}@"));
    let promtool = |args: &[&str]| run_on_host("promtool", &[&["query"], args].concat());
    for (output, expected) in [
        (promtool(&["instant", &url, "sum(novacron_vm_cpus)"]), "{} => 2 @"),
        (promtool(&["instant", &url, "1/0"]), "scalar: +Inf @"),
        (promtool(&["range", "--step=1s", &url, "novacron_vm_cpus"]), "vm=\"web\"} =>\n1 @"),
        (promtool(&["series", "--match=novacron_vm_cpus", &url]), "vm=\"db\"}"),
        (promtool(&["labels", &url, "vm"]), "db\nweb\n"),
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }

    let api = |path: &str, params: &[&str]| -> Value {
        let text = get(&format!("{}/api/v1/{path}", daemon.base_url()), &token, params);
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("{path}: {text}"))
    };
    assert_eq!(api("query", &["query=1+1", "time=4"])["data"]["result"], json!([4.0, "2"]));
    assert!(api("status/buildinfo", &[])["data"]["version"].is_string());
    assert_eq!(api("metadata", &[])["data"]["novacron_vm_cpus"][0]["type"], "gauge");
    assert_eq!(api("metadata", &["limit=2"])["data"].as_object().unwrap().len(), 2);
    assert_eq!(api("rules", &["type=record"])["data"], json!({ "groups": [] }));
    let later = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 600;
    let count_later = |lookback: &str| {
        let query = r"query=count(novacron_vm_cpus{vm=~`[\w-.]+`})";
        api("query", &[query, &format!("time={later}"), lookback])["data"]["result"][0]["value"][1]
            .clone()
    };
    assert_eq!(count_later("lookback_delta=0"), Value::Null);
    assert_eq!(count_later("lookback_delta=15m"), "2");
    let own = r#"match[]=novacron_vm_cpus{project="own"}"#;
    assert_eq!(api("label/vm/values", &[own])["data"], json!(["web"]));
    assert_eq!(api("labels", &[own])["data"], json!(["__name__", "project", "vm"]));
    let yesterday = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() - 86_400;
    assert_eq!(api("label/vm/values", &[&format!("end={yesterday}")])["data"], json!([]));
    for (query, error_type) in [
        ("query=sum(", "bad_data"),
        ("query=histogram_avg(x)", "bad_data"),
        ("query=novacron_vm_cpus + on () novacron_vm_cpus", "execution"),
        ("query=max_over_time(vector(1)[10y:1ms])", "execution"),
    ] {
        assert_eq!(api("query", &[query])["errorType"], error_type, "{query}");
    }
    let anonymous = get(&format!("{}/api/v1/query", daemon.base_url()), "", &["query=1"]);
    assert!(anonymous.contains("unauthenticated"), "{anonymous}");

    let exposition = dir.path().join("exposition");
    std::fs::write(&exposition, get(&(daemon.base_url() + "/metrics"), &token, &[])).unwrap();
    let check = format!("promtool check metrics < {} 2>&1; true", exposition.display());
    assert!(!run_on_host("sh", &["-c", &check]).contains("error"));
    assert!(std::fs::read_to_string(exposition).unwrap().contains("novacron_pool_free_bytes{"));
}

#[test]
fn a_tenant_sees_only_the_series_of_their_project_since_its_creation() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = start(dir.path(), "");
    // The name belonged to another tenant before.
    tenant(&daemon, "own", "old-secret");
    wait_for(&daemon, r#"count_over_time(novacron_vm_cpus{vm="old-secret"}[1m]) > 1"#);
    run(&daemon, "--project own delete old-secret --force --yes");
    wait_for(&daemon, r#"absent({project="own"})"#);
    run(&daemon, "project delete own --yes");

    let token = tenant(&daemon, "own", "web");
    tenant(&daemon, "other", "secret");
    wait_for(&daemon, "count(count_over_time(novacron_vm_cpus[1m]) > 2 and novacron_vm_cpus) == 2");
    assert_isolated(&daemon, &token);
    let query =
        "{ metricsQuery(query: \"novacron_vm_cpus\") { series { labels points { value } } } }";
    let response = call(&daemon, &token, "POST /graphql", &json!({ "query": query }));
    let labels = json!({ "__name__": "novacron_vm_cpus", "project": "own", "vm": "web" });
    assert_eq!(
        serde_json::from_str::<Value>(&response).unwrap()["data"]["metricsQuery"]["series"],
        json!([{ "labels": labels, "points": [{ "value": "1" }] }])
    );
}

#[test]
fn rules_and_alerts_are_listed_for_those_who_may_read_them() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = start(dir.path(), "[alerts]\ninterval = 1");
    let own = tenant(&daemon, "own", "web");
    tenant(&daemon, "other", "db");
    let token = |line: &str| {
        daemon.json(&line.split(' ').collect::<Vec<_>>())["secret"].as_str().unwrap().to_owned()
    };
    let admin = token("token create grafana");
    let default = token("token create default --role viewer --only-project default");
    run(&daemon, "--project own alert-rule create has-cpus --expr novacron_vm_cpus");
    run(&daemon, "--project other alert-rule create slow --expr novacron_vm_cpus --for 1h");
    run(&daemon, "alert-rule create always --expr vector(1)");
    let api = |token: &str, path: &str, params: &[&str]| {
        let text = get(&format!("{}/api/v1/{path}", daemon.base_url()), token, params);
        serde_json::from_str::<Value>(&text).unwrap()["data"].take()
    };
    let rules = |token: &str, params: &[&str]| {
        let mut lines = Vec::new();
        for group in api(token, "rules", params)["groups"].as_array().unwrap() {
            for rule in group["rules"].as_array().unwrap() {
                lines.push(
                    format!("{} {} {}", group["file"], rule["name"], rule["state"])
                        .replace('"', ""),
                );
            }
        }
        lines
    };
    let names = ["rule_name[]=always", "rule_name[]=has-cpus", "rule_name[]=slow"];
    let expected = ["default always firing", "other slow pending", "own has-cpus firing"];
    eventually("the three rules' states", || rules(&admin, &names) == expected);
    assert!(rules(&admin, &["file[]=default"]).contains(&"default node-down inactive".to_owned()));

    assert_eq!(rules(&own, &[]), ["own has-cpus firing"]);
    assert_eq!(rules(&own, &["project=other"]), [""; 0]);
    assert_eq!(rules(&default, &[]), [""; 0]);
    assert_eq!(api(&default, "alerts", &[])["alerts"], json!([]));
    let alerts = api(&own, "alerts", &[])["alerts"].take();
    assert_eq!(alerts.as_array().unwrap().len(), 1, "{alerts}");
    assert_eq!(
        (&alerts[0]["labels"]["vm"], &alerts[0]["state"]),
        (&json!("web"), &json!("firing"))
    );
}

#[test]
fn a_built_in_alert_is_listed_once_and_its_tenant_does_not_see_the_rule() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = start(dir.path(), "[alerts]\ninterval = 1");
    let own = tenant(&daemon, "own", "web");
    let admin = daemon.json(&["token", "create", "grafana"])["secret"].take();
    let disk = dir.path().join("tiny.raw");
    std::fs::write(&disk, vec![0; 1 << 20]).unwrap();
    for line in [
        &format!("image import {} --name tiny --format raw", disk.display()),
        "template create web --image tiny --cpus 1 --memory 128MiB",
        "scaling-group create blind --template web --max 2 --interval 1s --window 3s \
         --health-check running --target query=50:sum(misspelled) --no-wait",
    ] {
        run(&daemon, &format!("--project own {line}"));
    }
    let rule = |token: &str| {
        let url = format!("{}/api/v1/rules", daemon.base_url());
        let text = get(&url, token, &["rule_name[]=scaling-group-stuck"]);
        serde_json::from_str::<Value>(&text).unwrap()["data"]["groups"][0]["rules"][0].clone()
    };
    eventually("the tenant's alert", || rule(&own)["state"] == "pending");
    assert_eq!(rule(&own)["query"], "");
    assert_eq!(rule(admin.as_str().unwrap())["alerts"].as_array().unwrap().len(), 1);
}
