//! Images are downloaded over HTTPS only from servers that the node's system trusts.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

use crate::support::daemon::{Daemon, guest, list_dir, run_on_host};
use crate::support::web_server::{Authority, serve};

/// A daemon with the catalogue at this URL, which trusts the authorities in the file.
fn daemon(dir: &Path, catalogue: &str, trusted: &Path) -> Daemon {
    let settings = dir.join("novacron.toml");
    fs::write(&settings, format!("[images]\ncatalogue = \"{catalogue}\"\n")).unwrap();
    let args = ["--config", settings.to_str().unwrap()];
    let none = dir.join("none");
    fs::create_dir(&none).unwrap();
    Daemon::stopped(&dir.join("data"), &args)
        .env("SSL_CERT_FILE", trusted.to_str().unwrap())
        .env("SSL_CERT_DIR", none.to_str().unwrap())
}

#[test]
fn an_https_image_is_downloaded_only_from_a_trusted_server() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let url = |path: &str| format!("https://{address}{path}");
    let micro = guest("micro");
    let sums = run_on_host("sha256sum", &[micro.to_str().unwrap()]);
    let (image, sums_at) = (url("/micro.tar"), url("/SUMS"));
    let entry =
        format!("name = \"tiny/1\"\nos = \"Tiny\"\nurl = \"{image}\"\nsums = \"{sums_at}\"\n");
    let file = |path: &str, bytes: Vec<u8>| (path.to_owned(), bytes);
    let files = BTreeMap::from([
        file("/micro.tar", fs::read(&micro).unwrap()),
        file("/SUMS", format!("{}  micro.tar\n", &sums[..64]).into_bytes()),
        file("/catalogue.toml", format!("format = 1\n[[image]]\n{entry}").into_bytes()),
    ]);
    let (right, other) = (Authority::new("right"), Authority::new("other"));
    serve(listener, Some(right.server_config("127.0.0.1")), move |path| files.get(path).cloned());
    let trusted = dir.path().join("trusted.pem");
    fs::write(&trusted, other.pem()).unwrap();
    let mut daemon = daemon(dir.path(), &url("/catalogue.toml"), &trusted);
    daemon.up();

    // Every command distinguishes an untrusted certificate from an unreachable server.
    let import = ["image", "import", &image, "--name", "micro"];
    for (code, command) in [
        (1, &import[..]),
        (6, &["image", "catalogue"]),
        (1, &["launch", "tiny/1", "early", "--memory", "256MiB"]),
    ] {
        let message = daemon.fails_with(code, command);
        let expected = "does not trust the certificate of 127.0.0.1 (UnknownIssuer)";
        assert!(
            message.contains(expected) && message.contains("update-ca-certificates"),
            "{message}"
        );
    }
    fs::write(&trusted, "").unwrap();
    let message = daemon.fails_with(1, &import);
    assert!(message.contains("apt install ca-certificates"), "{message}");

    // The trust store is reloaded for each download.
    fs::write(&trusted, other.pem() + &right.pem()).unwrap();
    let elsewhere = image.replace("127.0.0.1", "localhost");
    let message = daemon.fails_with(1, &["image", "import", &elsewhere, "--name", "micro"]);
    assert!(
        message.contains("the certificate of localhost") && message.contains("name"),
        "{message}"
    );
    daemon.run(&import);
    daemon.run(&["delete", "early", "--yes"]);
    daemon.run(&["launch", "tiny/1", "web", "--memory", "256MiB"]);
    assert_eq!(daemon.json(&["image", "show", "tiny-1"])["spec"]["source"]["catalogue"], "tiny/1");
    daemon.wait_for_serial("web", "guest is up", 1);
    daemon.run(&["delete", "web", "--yes", "--force"]);
    daemon.run(&["image", "delete", "micro", "tiny-1", "--yes"]);
    let pool = daemon.data().join("pools/default");
    assert_eq!(
        [list_dir(&pool.join("images")), list_dir(&pool.join("incoming"))].concat(),
        [""; 0]
    );
}
