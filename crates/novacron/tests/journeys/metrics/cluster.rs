//! Queries on a real cluster, with a guest that migrates and a node that fails.

use serde_json::json;

use super::fixture::{number, query, run, sample_times, wait_for};
use crate::support::cluster::TestCluster;

#[test]
fn history_follows_a_guest_and_a_missing_node_gives_a_partial_result() {
    let mut cluster = TestCluster::with_settings("[metrics]\ninterval = 1\n");
    let [a, b, c] = ["a", "b", "c"].map(|name| cluster.node(name));
    a.import_micro();
    run(&a, "launch micro web --cpus 1 --memory 128MiB --disk 16MiB");
    if a.vm("web")["status"]["placement"]["node"] != "a" {
        run(&a, "migrate web --to a");
    }
    a.sh("web", "dd if=/dev/vda of=/dev/null bs=64k count=16");
    for expression in [
        "count(novacron_node_memory_bytes) == 3",
        "novacron_cluster_failure_tolerance == 1",
        "novacron_scheduler_allocated_cpus == 1",
        "sum(novacron_raft_commit_seconds_count) > 10",
        "novacron_vm_guest_memory_available_bytes > 0",
        r#"novacron_volume_read_seconds_total{vm="web",pool="default"} > 0"#,
        "novacron_vm_cpu_steal_seconds_total > 0",
        "count_over_time(novacron_vm_info{node=\"a\"}[1h]) > 3",
    ] {
        wait_for(&c, expression);
    }

    let cpu = "novacron_vm_cpu_seconds_total[1h]";
    let mut before = sample_times(&c, cpu);
    before.pop();
    let (on_a, resets) = (before.last().unwrap(), format!("resets({cpu})"));
    let resets_before = number(&c, &resets);
    c.until(&["top"], "the guest of another node", |top| top[0]["now"]["cpu"].is_number());
    run(&a, "migrate web --to b");
    wait_for(&c, r#"novacron_vm_info{node="b"} and novacron_vm_info offset 2s"#);
    assert_eq!(query(&c, cpu)["series"].as_array().unwrap().len(), 1);
    assert!(sample_times(&c, cpu).starts_with(&before));
    assert!(number(&c, &resets) <= resets_before + 1.0);
    wait_for(&c, "count(novacron_vm_info) == 1");
    let history = c.json(&["vm", "metrics", "web"]);
    assert!(history["points"][0]["memory"].is_number(), "{history}");

    cluster.lab().kill("a").unwrap();
    let partial = query(&c, cpu);
    assert_eq!(partial["missing_nodes"], json!(["a"]));
    assert!(partial["warnings"][0].as_str().unwrap().contains("node \"a\" is missing"));
    assert!(!sample_times(&c, cpu).contains(on_a));
    wait_for(&b, r#"novacron_node_up{node="a"} == 0"#);
    cluster.lab().start("a").unwrap();
    c.until(&["metrics", "query", cpu], "a complete result", |it| it["warnings"] == json!([]));
    assert!(sample_times(&c, cpu).starts_with(&before));
}
