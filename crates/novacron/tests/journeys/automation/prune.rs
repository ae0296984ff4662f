//! `apply --prune`, and the standard names of fields.

use std::fs;

use serde_json::json;

use super::tools::simulated;
use crate::support::daemon::Daemon;

const KEPT: &str =
    "kind: vm\nmeta: {name: web, labels: {app: shop}}\nspec: {desired_state: running}\n";
const DROPPED: &str = "---\nkind: group\nmeta: {name: apart, labels: {app: shop}}
spec: {policy: anti_affinity, topology: node}
---\nkind: vm\nmeta: {name: db, labels: {app: shop}}
spec: {placement_groups: [apart], disks: [{name: root, size: 8MiB}]}\n";

fn names(daemon: &Daemon, noun: &str) -> Vec<String> {
    let objects = daemon.json(&[noun, "list"]);
    let name = |object: &serde_json::Value| object["meta"]["name"].as_str().unwrap().to_owned();
    objects.as_array().unwrap().iter().map(name).collect()
}

#[test]
fn only_selected_objects_that_the_files_lack_are_deleted() {
    let daemon = simulated();
    let file = daemon.data().join("shop.yaml");
    let apply = ["apply", "-f", file.to_str().unwrap()];
    let prune =
        |more: &[&'static str]| [&apply[..], &["--prune", "--selector", "app=shop"], more].concat();
    fs::write(&file, [KEPT, DROPPED].concat()).unwrap();
    daemon.run(&apply);
    assert_eq!(daemon.run(&prune(&[])).matches("unchanged").count(), 3);
    assert_eq!(daemon.vm("db")["spec"]["groups"], json!(["apart"]));
    daemon.run(&["vm", "create", "other"]);
    daemon.run(&["project", "create", "staging"]);
    daemon.run(&["--project", "staging", "vm", "create", "db", "--label", "app=shop"]);

    fs::write(&file, KEPT.replace("running", "sideways")).unwrap();
    assert!(daemon.fails_with(2, &prune(&["--yes"])).contains("nothing was pruned"));
    fs::write(&file, format!("{KEPT}---\nkind: volume\nmeta: {{name: db-root}}")).unwrap();
    assert!(daemon.fails_with(4, &prune(&["--yes"])).contains("which the files name"));
    fs::write(&file, KEPT).unwrap();
    daemon.fails_with(2, &[&apply[..], &["--prune"]].concat());
    assert!(daemon.run(&prune(&["--dry-run"])).contains("deleted (dry run)"));
    assert!(daemon.fails_with(2, &prune(&[])).contains("along with volume \"db-root\""));
    assert_eq!(names(&daemon, "vm"), ["db", "other", "web"]);

    daemon.run(&prune(&["--yes"]));
    assert_eq!(names(&daemon, "vm"), ["other", "web"]);
    assert_eq!(names(&daemon, "group"), [""; 0]);
    daemon.run(&["--project", "staging", "show", "db"]);
}

#[test]
fn an_object_that_an_earlier_deletion_has_changed_is_deleted_too() {
    const ATTACHED: &str = "---\nkind: vm\nmeta: {name: db, labels: {app: shop}}
spec: {nics: [{network: app}]}
---\nkind: floating-ip\nmeta: {name: front, labels: {app: shop}}\nspec: {pool: lan, vm: db}\n";
    let daemon = simulated();
    daemon.run(&["network", "create", "app", "--subnet", "10.10.0.0/24"]);
    let file = daemon.data().join("shop.yaml");
    let apply = ["apply", "-f", file.to_str().unwrap()];
    let pool = "---\nkind: address-pool\nmeta: {name: lan}
spec: {ranges: [{first: 192.0.2.100, last: 192.0.2.110}]}\n";
    fs::write(&file, [KEPT, pool, ATTACHED].concat()).unwrap();
    daemon.run(&apply);
    fs::write(&file, KEPT).unwrap();
    daemon.run(&[&apply[..], &["--prune", "--selector", "app=shop", "--yes"]].concat());
    assert_eq!(names(&daemon, "vm"), ["web"]);
    assert_eq!(names(&daemon, "floating-ip"), [""; 0]);
}
