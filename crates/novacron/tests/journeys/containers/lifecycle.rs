//! Containers through the command line: images, limits, volumes, privileges and adoption.

use novacron_lab::ContainerHost;
use serde_json::json;

use super::fixture::{Fixture, for_each_engine, web_server};
use crate::support::daemon::{alive, list_dir, pid_of, run_on_host, state_of};

for_each_engine! {
    a_container_changes_its_imported_image_and_keeps_its_volume
    a_container_goes_through_its_lifecycle
    a_missing_program_is_an_error_and_not_output
    a_private_image_needs_its_credentials_every_time
    a_renamed_container_gets_its_new_host_name_and_keeps_its_files
    a_short_program_runs_once
    a_template_changes_its_image_in_a_registry
    an_image_cannot_borrow_the_layers_of_another
    the_entry_point_user_and_shared_memory_are_replaced
    volumes_outlive_the_root_file_system
}

/// Reads a container's memory limit, with cgroup v1 or v2.
const MEMORY_LIMIT: &str =
    "cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes";

fn a_container_goes_through_its_lifecycle(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web one --port 8080:80 --env a.b=c");
    // This also needs the shared mount of the network namespace to have survived slirp4netns.
    lab.wait_for_page(8080, "one");
    lab.daemon.wait_for_serial("one", "guest is up", 1);
    let env = lab.run("exec one -- env");
    assert!(env.contains("a.b=c") && env.contains("FROM=image"), "{env}");
    assert_eq!(lab.sh("one", "id -u"), "1000");
    let status = lab.sh("one", "cat /proc/1/status");
    for line in ["NoNewPrivs:\t1", "Seccomp:\t2", "CapBnd:\t00000000000405fb"] {
        assert!(status.contains(line), "{line} in {status}");
    }
    lab.daemon.fails_with(7, &["exec", "one", "--", "sh", "-c", "exit 7"]);

    let pid = pid_of(&lab.daemon.vm("one"));
    lab.run("set one --cpus 2 --memory 100MiB");
    assert_eq!(lab.sh("one", MEMORY_LIMIT), (100 << 20).to_string());
    lab.run("pause one");
    lab.run("resume one");
    lab.restart_daemon(|host| assert!(host.get("http://127.0.0.1:8080/").is_ok()));
    lab.run("set one --port 8081:80");
    lab.wait_for_page(8081, "one");
    assert_eq!(pid_of(&lab.daemon.vm("one")), pid, "adopted, and changed live");

    let refused = lab.daemon.cli(&["clone", "one", "two"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("does not support cloning"));
    lab.sh("one", "echo kept > /tmp/file");
    lab.run("stop one");
    assert!(!alive(pid));
    lab.run("start one");
    assert_eq!(lab.sh("one", "cat /tmp/file"), "kept");
    lab.run("delete one --yes --force");
    for driver in ["containerd", "docker"] {
        assert!(list_dir(&lab.daemon.data().join(driver)).iter().all(|name| name == "images"));
    }
}

fn a_private_image_needs_its_credentials_every_time(lab: &mut Fixture) {
    lab.host.start_registry().unwrap();
    let image = lab.host.push_image("private", &web_server()).unwrap();
    let sign_in = "--restart never --registry-user alice --registry-password-stdin";
    let launched = lab.try_launch(&format!("{image} one {sign_in}"), ContainerHost::PASSWORD);
    assert!(launched.status.success(), "{launched:?}");
    assert_eq!(lab.daemon.vm("one")["spec"]["container"]["password"], json!({"set": true}));
    // The engine has the image now.
    for (args, password) in
        [("two --restart never".to_owned(), ""), (format!("three {sign_in}"), "x")]
    {
        let refused = lab.try_launch(&format!("{image} {args}"), password);
        assert!(String::from_utf8_lossy(&refused.stderr).contains("denied access"), "{refused:?}");
    }
    let launched = lab.try_launch(&format!("{image} four {sign_in}"), ContainerHost::PASSWORD);
    assert!(launched.status.success(), "{launched:?}");
    let requests = std::fs::read_to_string(lab.host.path("registry.log")).unwrap();
    let pulls = requests.matches("\"GET /v2/private/manifests/").count();
    assert_eq!(pulls, 1, "Docker Hub counts each as a pull");
}

fn a_short_program_runs_once(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web job -- echo done");
    lab.daemon.vm_until("job", "its end", |vm| vm["spec"]["run"] == "stopped");
    assert_eq!(lab.run("logs job").trim(), "done");
}

fn an_image_cannot_borrow_the_layers_of_another(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web one");
    // It has the configuration of the running image, but not its layer.
    let (dir, tar) = (lab.host.path("web"), lab.host.path("hollow.tar"));
    let manifest = json!([{"Config": "config", "Layers": ["empty"]}]);
    std::fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    std::fs::write(dir.join("empty"), [0; 1024]).unwrap();
    let [dir, tar] = [&dir, &tar].map(|path| path.to_str().unwrap());
    run_on_host("tar", &["-C", dir, "-cf", tar, "manifest.json", "config", "empty"]);
    let refused = lab.try_launch(&format!("{tar} two --restart never"), "");
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains("layer 1 does not match"), "{refused:?}");
}

fn volumes_outlive_the_root_file_system(lab: &mut Fixture) {
    lab.import_web_server();
    // As PID 1, `sleep` would ignore the stop signal.
    lab.launch("web db --mount data:/srv/data:32MiB -- sleep 1000");
    assert_eq!(lab.sh("db", "ls -A /srv/data"), "", "databases require an empty directory");
    lab.sh("db", "echo kept > /srv/data/file; echo lost > /tmp/file");
    lab.run("stop db --timeout 20s");
    lab.run("volume resize db-data 128MiB");
    lab.run("set db --env VERSION=2");
    lab.run("start db");
    assert_eq!(lab.sh("db", "cat /srv/data/file; ls /tmp; echo $VERSION"), "kept\n2");
    lab.sh("db", "head -c 50000000 /dev/zero > /srv/data/large");

    lab.run("set db -- false");
    lab.daemon.cli(&["restart", "db"]);
    let failed = lab.daemon.vm_until("db", "the failure", |vm| state_of(vm) == "failed");
    assert!(failed["status"]["reason"].as_str().unwrap().contains("status 1"), "{failed:#}");
    lab.run("delete db --yes --force");
}

fn a_missing_program_is_an_error_and_not_output(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web one");
    let refused = lab.daemon.cli(&["exec", "one", "--", "absent"]);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.stdout.is_empty() && message.contains("no executable program"), "{refused:?}");
    lab.daemon.fails_with(126, &["exec", "one", "--", "sh", "-c", "exit 126"]);
}

fn a_renamed_container_gets_its_new_host_name_and_keeps_its_files(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web one");
    lab.sh("one", "echo kept > /tmp/file");
    lab.run("rename one two");
    lab.run("restart two");
    assert_eq!(lab.sh("two", "hostname; cat /tmp/file"), "two\nkept");
}

fn a_container_changes_its_imported_image_and_keeps_its_volume(lab: &mut Fixture) {
    lab.import_web_server();
    let newer = json!({"Cmd": ["sleep", "1000"], "User": "app", "Env": ["FROM=newer"]});
    let tar = lab.host.build_image("newer", &newer).unwrap();
    lab.daemon.run(&["image", "import", tar.to_str().unwrap(), "--name", "newer"]);
    lab.launch("web db --mount data:/data:32MiB");
    assert_eq!(lab.sh("db", "stat -c '%u:%g %a' /data"), "1000:1000 700", "as in the image");
    lab.sh("db", "echo kept > /data/file");
    let message = lab.daemon.fails_with(4, &["set", "db", "--image", "newer"]);
    assert!(message.contains("must be stopped"), "{message}");
    lab.run("stop db");
    lab.run("set db --image newer");
    lab.run("image delete web --yes");
    lab.daemon.fails_with(4, &["image", "delete", "newer", "--yes"]);
    lab.run("start db");
    assert_eq!(lab.sh("db", "cat /data/file; echo $FROM"), "kept\nnewer");
}

fn the_entry_point_user_and_shared_memory_are_replaced(lab: &mut Fixture) {
    lab.import_web_server();
    lab.launch("web one --entrypoint sleep --user 7:8 --shm-size 100MiB -- 1000");
    assert_eq!(lab.sh("one", "xargs -0 < /proc/1/cmdline; id -u; id -g"), "sleep 1000\n7\n8");
    assert!(lab.sh("one", "grep /dev/shm /proc/mounts").contains("size=102400k"));
    assert_eq!(lab.run("exec one --user root -- id -u").trim(), "0");
    assert_eq!(lab.run("exec one --user app -- id -u").trim(), "1000");
    assert!(!lab.daemon.cli(&["exec", "one", "--user", "absent", "--", "id"]).status.success());
}

fn a_template_changes_its_image_in_a_registry(lab: &mut Fixture) {
    let driver = lab.driver;
    lab.run(&format!("template create app --driver {driver} --container-image a.test/app:1"));
    lab.run("template set app --container-image a.test/app:2");
    assert!(lab.run("template show app").contains("a.test/app:2"));
}
