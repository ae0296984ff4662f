//! Streamed `exec`, copies of directories, and the guest's clock.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::cluster::membership::{server, token};
use crate::support::daemon::{Daemon, eventually, is_running, pid_of};

fn running_guest() -> Daemon {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB"]);
    daemon.sh("web", "true");
    daemon
}

fn spawn(daemon: &Daemon, timeout: &str, script: &str) -> Child {
    let mut command = daemon.command();
    command.args(["exec", "web", "--timeout", timeout, "--", "sh", "-c", script]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn exec_streams_both_ways_and_passes_signals_on() {
    let daemon = running_guest();
    assert_eq!(daemon.sh("web", "head -c 17000000 /dev/zero").len(), 17_000_000);

    let mut count = spawn(&daemon, "5m", "wc -c");
    count.stdin.take().unwrap().write_all(&vec![7; 2_500_000]).unwrap();
    assert_eq!(count.wait_with_output().unwrap().stdout, b"2500000\n");

    let script = "trap 'echo caught; exit 9' INT; read a; echo got $a; while :; do sleep 1; done";
    let mut child = spawn(&daemon, "2m", script);
    child.stdin.as_mut().unwrap().write_all(b"line\n").unwrap();
    let (mut output, mut text) = (BufReader::new(child.stdout.take().unwrap()), String::new());
    output.read_line(&mut text).unwrap();
    let kill = Command::new("sh").args(["-c", &format!("kill -INT {}", child.id())]).status();
    assert!(kill.unwrap().success());
    output.read_to_string(&mut text).unwrap();
    assert_eq!((text.as_str(), child.wait().unwrap().code()), ("got line\ncaught\n", Some(9)));

    let mut child = spawn(&daemon, "1s", "cat");
    let _open = child.stdin.take();
    assert_eq!(child.wait().unwrap().code(), Some(124));

    let env = daemon.run(&["exec", "web", "--env", "A=b c", "--", "env"]);
    assert!(env.contains("A=b c\n") && env.contains("PATH="), "{env}");
    eventually("no spool directory", || daemon.sh("web", "ls /run | grep -c novacron-") == "1\n");
}

#[test]
fn directories_are_copied_in_both_directions() {
    let (daemon, dir) = (running_guest(), tempfile::tempdir().unwrap());
    let (site, back) = (dir.path().join("site"), dir.path().join("back"));
    let names = [".hidden", "sub/a b'$(c)", "sub/-n\nä"];
    fs::create_dir_all(site.join("sub/empty")).unwrap();
    for name in names {
        fs::write(site.join(name), name).unwrap();
    }
    let refused = daemon.fails_with(2, &["file", "push", site.to_str().unwrap(), "web:/tmp"]);
    assert!(refused.contains("-r"), "{refused}");
    daemon.run(&["file", "push", "-r", site.to_str().unwrap(), "web:/tmp"]);

    daemon.sh("web", "ln -s .. /tmp/site/sub/loop; mkfifo /tmp/site/pipe");
    let pull = ["file", "pull", "-r", "web:/tmp/site", back.to_str().unwrap()];
    let skipped = daemon.fails_with(1, &pull);
    assert!(skipped.contains("sub/loop") && skipped.contains("site/pipe"), "{skipped}");
    for name in names {
        assert_eq!(fs::read_to_string(back.join(name)).unwrap(), name);
    }
    assert!(back.join("sub/empty").is_dir());
}

#[test]
fn the_clock_is_set_after_a_pause() {
    let daemon = running_guest();
    daemon.run(&["pause", "web"]);
    std::thread::sleep(Duration::from_secs(6));
    daemon.run(&["resume", "web"]);
    wait_for_correct_clock(&daemon);
}

#[test]
fn the_clock_is_set_after_each_thaw() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    a.import_micro();
    a.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB", "--ha", "restart"]);
    let mut b = server(dir.path(), "b", &["--join", &token(&a, &[])]);
    b.up();
    let pid = pid_of(&a.vm_until("web", "a lease", |vm| vm["status"]["runtime"]["leased"] == true));

    for _ in 0..2 {
        a.sh("web", "date -s '2020-01-01 00:00:00'");
        a.kill();
        eventually("the freeze", || !is_running(pid));
        a.up();
        eventually("the thaw", || is_running(pid));
        wait_for_correct_clock(&a);
    }
}

#[test]
fn a_guest_is_paused_through_qemu_before_its_freeze() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    a.import_micro();
    a.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB", "--ha", "restart"]);
    a.run(&["cluster", "set", "--ha-timeout", "5s"]);
    let mut others = ["b", "c"].map(|name| server(dir.path(), name, &["--join", &token(&a, &[])]));
    others.iter_mut().for_each(Daemon::up);
    a.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    let pid = pid_of(&a.vm_until("web", "a lease", |vm| vm["status"]["runtime"]["leased"] == true));

    // The guest's clocks stand still while QEMU has paused it, but not while it is only frozen.
    let uptime = || a.sh("web", "cut -d. -f1 /proc/uptime").trim().parse::<u64>().unwrap();
    for _ in 0..2 {
        let (uptime_before, started) = (uptime(), Instant::now());
        others.iter_mut().for_each(Daemon::kill);
        eventually("the freeze", || !is_running(pid));
        std::thread::sleep(Duration::from_secs(5));

        // With only one of the others, this node's vote is needed, so its VM cannot fail over.
        others[0].up();
        eventually("the thaw", || is_running(pid));
        let guest_seconds = uptime() - uptime_before;
        assert!(guest_seconds + 3 < started.elapsed().as_secs(), "{guest_seconds}");
        assert_eq!(pid_of(&a.vm("web")), pid);
        others[1].up();
    }
}

fn wait_for_correct_clock(daemon: &Daemon) {
    eventually("the guest's clock", || {
        let before = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        daemon.sh("web", "date +%s").trim().parse::<u64>().unwrap() + 1 >= before
    });
}

#[test]
fn a_guest_that_migrated_to_a_worker_has_the_correct_time_and_streams_through_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let mut voter = server(dir.path(), "voter", &[]);
    voter.up();
    voter.import_micro();
    voter.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB"]);
    let join = token(&voter, &["--role", "worker"]);
    let mut worker = server(dir.path(), "worker", &["--join", &join]);
    worker.up();
    voter.sh("web", "date -s '2020-01-01 00:00:00'");
    voter.run(&["migrate", "web", "--to", "worker"]);
    wait_for_correct_clock(&voter);

    let mut count = spawn(&voter, "5m", "wc -c");
    count.stdin.take().unwrap().write_all(&vec![7; 2_500_000]).unwrap();
    assert_eq!(count.wait_with_output().unwrap().stdout, b"2500000\n");
}
