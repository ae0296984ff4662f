//! `file pull -r` does not trust the names that a guest lists.

use serde_json::json;

use crate::program::run;
use crate::server::{Reply, Server, ok};

#[tokio::test]
async fn a_pull_writes_only_below_its_target() {
    let server = Server::start(|request| {
        if request.path.contains("/files?") {
            return Reply::Bytes(b"content".to_vec());
        }
        let names = ["../outside", "..", "", "a/b", "link", "good"];
        let entries = names.map(|name| json!({"name": name, "kind": "file"}));
        ok(json!({"kind": "directory", "real_path": "/tree", "entries": entries}))
    });
    let tree = server.home().join("tree");
    let outside = server.home().join("outside");
    std::fs::create_dir(&tree).unwrap();
    std::os::unix::fs::symlink(&outside, tree.join("link")).unwrap();
    let result = run(&server, "file pull -r web:/tree").await;
    assert_eq!(result.code, 1, "{result:?}");
    assert!(!outside.exists());
    assert_eq!(std::fs::read(tree.join("good")).unwrap(), b"content");
    assert_eq!(std::fs::read_dir(&tree).unwrap().count(), 2);
}
