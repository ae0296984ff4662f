//! The daemon sends its downloads and S3 requests through the proxy of its environment.

use std::io::Write;
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use crate::support::daemon::{Daemon, eventually};
use crate::support::web_server::serve;

#[test]
fn images_and_s3_go_through_the_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    serve(listener, None, move |target| {
        seen.lock().unwrap().push(target.to_owned());
        (target == "http://images.test/disk.raw").then(|| vec![1; 1 << 20])
    });
    let dir = tempfile::tempdir().unwrap();
    let daemon = Daemon::stopped(&dir.path().join("data"), &[]);
    let mut daemon =
        daemon.env("HTTP_PROXY", &proxy).env("HTTPS_PROXY", &proxy).env("NO_PROXY", "");
    daemon.up();

    daemon.run(&["image", "import", "http://images.test/disk.raw", "--name", "disk"]);
    let mut create = daemon.command();
    create.args([
        "repository",
        "create",
        "vault",
        "--s3",
        "https://s3.test/bucket",
        "--access-key-id",
        "id",
    ]);
    let mut create = create.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    create.stdin.take().unwrap().write_all(b"secret\n").unwrap();
    eventually("a tunnel to S3", || requests.lock().unwrap().contains(&"s3.test:443".to_owned()));
    create.kill().unwrap();
    create.wait().unwrap();
}
