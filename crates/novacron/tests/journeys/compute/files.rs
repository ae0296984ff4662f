//! `file push` and `file pull` keep a file's mode, and never expose its content.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use crate::support::daemon::{Daemon, eventually};

#[test]
fn files_keep_their_mode_and_a_guest_without_a_shell_gives_a_warning() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB"]);
    daemon.sh("web", "echo old > /tmp/existing; chmod 666 /tmp/existing");
    let guest_mode = |path: &str| daemon.run(&["exec", "web", "--", "stat", "-c", "%a", path]);
    let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
    let (source, copy) = (source.to_str().unwrap(), copy.to_str().unwrap());
    let local_mode = || fs::metadata(copy).unwrap().permissions().mode() & 0o7777;
    fs::write(source, "secret").unwrap();

    for (mode, path) in [(0o600, "/tmp/a b'$(c)"), (0o755, "/tmp/run"), (0o640, "/tmp/existing")] {
        fs::set_permissions(source, Permissions::from_mode(mode)).unwrap();
        let pushed = daemon.cli(&["file", "push", source, &format!("web:{path}")]);
        assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
        assert_eq!(guest_mode(path), format!("{mode:o}\n"));
        daemon.run(&["file", "pull", &format!("web:{path}"), copy]);
        assert_eq!((local_mode(), fs::read(copy).unwrap()), (mode, b"secret".to_vec()));
    }
    daemon.run(&["file", "push", source, "web:/tmp/open", "--mode", "666"]);
    daemon.run(&["file", "pull", "web:/tmp/open", copy]);
    assert_eq!(local_mode(), 0o664);
    daemon.run(&["file", "push", "-", "web:/tmp/from-stdin"]);
    assert_eq!(guest_mode("/tmp/from-stdin"), "644\n");

    // The mode is already restricted while the upload is under way.
    for path in ["/tmp/new", "/tmp/run"] {
        let mut push = daemon.command();
        push.args(["file", "push", "-", &format!("web:{path}"), "--mode", "600"]);
        let mut push = push.stdin(Stdio::piped()).spawn().unwrap();
        push.stdin.as_mut().unwrap().write_all(&vec![b'x'; 256 << 10]).unwrap();
        let has_content = ["exec", "web", "--", "grep", "-q", "xxx", path];
        eventually("the first part", || daemon.cli(&has_content).status.success());
        assert!(guest_mode(path).ends_with("00\n"));
        assert!(push.wait().unwrap().success());
    }

    daemon.sh("web", "rm /bin/sh");
    for args in [["push", source, "web:/tmp/plain"], ["pull", "web:/tmp/plain", copy]] {
        let output = daemon.cli(&[&["file"], &args[..]].concat());
        assert!(output.status.success() && output.stderr.starts_with(b"warning: "), "{output:?}");
    }
    assert_eq!((local_mode(), fs::read(copy).unwrap()), (0o600, b"secret".to_vec()));
}
