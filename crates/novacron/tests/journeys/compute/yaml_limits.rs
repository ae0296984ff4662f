//! YAML that is too deep or expands too far is refused before it is stored.

use std::fs;

use crate::support::daemon::Daemon;

#[test]
fn oversized_yaml_is_refused_with_the_name_of_its_field() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    daemon.run(&["vm", "create", "web"]);
    let path = dir.path().join("input.yaml");
    let path = path.to_str().unwrap();
    let aliases = format!("a: &a [{}]\nb: [{}]", "x,".repeat(15_000), "*a,".repeat(10_000));
    let deep = format!("a: {}{}", "[".repeat(30_000), "]".repeat(30_000));
    for (text, limit) in [(aliases, "more than 100000 values"), (deep, "more than 64 levels")] {
        fs::write(path, format!("#cloud-config\n{text}")).unwrap();
        for (flag, field) in [
            ("--network-config", "network_config"),
            ("--meta-data", "meta_data"),
            ("--cloud-init", "user_data"),
        ] {
            let message = daemon.fails_with(2, &["vm", "create", "other", flag, path]);
            assert!(message.contains(field) && message.contains(limit), "{message}");
        }
        let mut edit = daemon.command();
        edit.env("VISUAL", format!("cp {path}")).env("TMPDIR", dir.path());
        let output = edit.args(["edit", "web"]).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(limit), "{output:?}");
    }
    assert_eq!(daemon.json(&["vm", "list"]).as_array().unwrap().len(), 1);
}
