//! Requests that one node forwards to another.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use super::membership::{server, token};
use crate::identity::tenants::split_args;

/// Python's `urllib` sends `Connection: close`, and so do many reverse proxies.
#[test]
fn a_client_without_keep_alive_receives_a_whole_download() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let mut b = server(dir.path(), "b", &["--join", &token(&a, &[])]);
    b.up();
    a.until(&split_args("node show b"), "ready", |node| node["status"]["state"] == "ready");
    a.run(&split_args("create web --memory 64MiB --disk 8MiB --no-ssh-key --node b"));

    let path = "/v1/projects/default/volumes/web-root/export?format=raw";
    for version in ["HTTP/1.0", "HTTP/1.1"] {
        let mut socket = UnixStream::connect(a.data().join("api.sock")).unwrap();
        write!(socket, "GET {path} {version}\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = Vec::new();
        socket.read_to_end(&mut response).unwrap();

        let head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
        assert_eq!(response.len() - head, 8 << 20, "{version}");
    }
}
