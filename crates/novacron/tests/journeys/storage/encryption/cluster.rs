//! Encrypted volumes in a cluster: on workers, in migrations, and with an encrypted overlay.

use serde_json::json;

use super::{MARKER, assert_guest_reads, files_with, launch, run};
use crate::backup::fixture::{MIB, ShadowDisk, device};
use crate::cluster::membership::{server, three_voters, token};
use crate::identity::ldap::server::{DirectoryServer, map_group};
use crate::identity::tenants::{run_with_stdin, split_args};
use crate::network::encryption::{Capture, contains, encrypt};
use crate::network::fixture::{SUBNET, Site};
use crate::storage::writer::create_pool;
use crate::support::daemon::novacron;

#[test]
fn a_volume_migrates_to_a_worker_which_gets_no_key_on_disk() {
    let (dir, [a, _b, _c]) = three_voters();
    let mut worker = server(dir.path(), "w", &["--join", &token(&a, &["--role", "worker"])]);
    worker.up();
    let mut disk = launch(&a);
    a.wait_for_node_state("w", "ready");
    run(&a, "migrate web --to w");
    disk.write(&a, 600, 64, Some(MARKER));
    run(&a, "snapshot create web early");
    run(&a, "volume rotate-key data");
    run(&a, "set web --add-disk 8MiB");
    run(&a, "volume clone data copy --snapshot early");
    for key in super::stolen_keys(&a, "data") {
        assert_eq!(files_with(&key, &[dir.path()]), "");
    }
    assert!(!worker.data().join("data.key").exists());

    run(&a, "migrate web --to b");
    assert_guest_reads(&a, &disk);
    run(&a, "stop web");
    run(&a, "migrate web --to w");
    run(&a, "start web");
    assert_guest_reads(&a, &disk);
    assert_eq!(files_with(MARKER, &[dir.path()]), "");
}

#[test]
fn a_hot_plugged_volume_in_a_shared_pool_migrates_after_each_rotation() {
    let (dir, [a, _b, _c]) = three_voters();
    let shared = dir.path().join("shared");
    std::fs::create_dir(&shared).unwrap();
    create_pool(&a, "nfs", &["--shared", "--path", shared.to_str().unwrap()]);
    a.import_micro();
    run(&a, "volume create data --size 32MiB --pool nfs --encrypted");
    run(&a, "launch micro web --cpus 1 --memory 192MiB --node a");
    a.sh("web", "true");
    run(&a, "volume attach data web");
    // The shadow disk and its check use this name.
    a.sh("web", &format!("ln -sf {} /dev/vda", device(&a, "data")));
    let mut disk = ShadowDisk(vec![0; 32 * MIB]);
    for (block, command) in [(0, "migrate web --to b --mode post-copy"), (64, "node drain b")] {
        disk.write(&a, block, 64, Some(MARKER));
        run(&a, "volume rotate-key data");
        run(&a, command);
        assert_guest_reads(&a, &disk);
    }
    assert_eq!(files_with(MARKER, &[dir.path()]), "");
}

#[test]
fn the_marker_of_a_directory_user_is_in_no_file_and_in_no_packet() {
    let mut site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    site.run("project set default --encrypt-volumes true");
    encrypt(&site);
    site.api.import_micro();
    // The directory and the user are in the namespace of node `a`.
    let (api, lab) = (&site.api, &*site.cluster.lab());
    let directory = lab.enter("a", || Ok(DirectoryServer::slapd())).unwrap();
    directory.connect(api, "corp", &directory.ldaps, &[]);
    map_group(api, "corp", "Engineering");
    let (home, ca) = (tempfile::tempdir().unwrap(), api.json(&["cluster", "ca"]));
    let client = |args: &[&str]| {
        let mut command = novacron();
        command.env("XDG_CONFIG_HOME", home.path()).args(args);
        command
    };
    let mut login = client(&split_args("login https://10.89.0.1:7600 --user ana --fingerprint"));
    login.arg(ca["fingerprint"].as_str().unwrap());
    let sign_in = || {
        run_with_stdin(&mut login, "ana-secret");
        Ok(())
    };
    lab.enter("a", sign_in).unwrap();
    let as_ana = |args: &[&str]| {
        let mut command = client(args);
        let output = lab.enter("a", || command.output()).unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let captures = ["a", "b"].map(|node| Capture::start(lab, node));
    for (vm, node, host) in [("one", "a", 5), ("two", "b", 6)] {
        let place = format!("--node-label host={node} --network app --ip 10.10.0.{host}");
        as_ana(&split_args(&format!("volume create {vm} --size 8MiB")));
        as_ana(&split_args(&format!("launch micro {vm} --memory 192MiB --volume {vm} {place}")));
        api.sh(vm, "true");
        assert_eq!(api.vm(vm)["meta"]["owner"], json!("ana"));
    }

    // The guests compose the marker, so that no request contains it.
    let (start, end) = MARKER.split_at(7);
    let serve = format!(
        "yes {start}$(echo {end}) | head -c 262144 | tee /tmp/page > /dev/vda; sync
         httpd -p 8000 -h /tmp"
    );
    as_ana(&["exec", "one", "--", "sh", "-c", &serve]);
    let fetch =
        "wget -qO /dev/vda http://10.10.0.5:8000/page; sync; echo 3 > /proc/sys/vm/drop_caches
                 head -c 262144 /dev/vda | grep -c marker-";
    assert_eq!(as_ana(&["exec", "two", "--", "sh", "-c", fetch]).trim(), "16384");
    for packets in captures.map(Capture::finish) {
        assert!(packets.len() > 262_144 && !contains(&packets, MARKER));
    }
    assert_eq!(files_with(MARKER, &[site.cluster.dir.path()]), "");
}
