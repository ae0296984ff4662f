//! TLS on a worker, with an uploaded certificate and one that pebble issues and renews.

use std::fs::File;
use std::path::Path;
use std::process::Child;

use novacron_lab::Lab;
use serde_json::json;

use super::CREATE;
use crate::network::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::eventually;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _already_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Writes `NAME.pem` and `NAME.key`.
fn write_certificate(directory: &Path, name: &str) {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    std::fs::write(directory.join(format!("{name}.pem")), issued.cert.pem()).unwrap();
    let key = issued.signing_key.serialize_pem();
    std::fs::write(directory.join(format!("{name}.key")), key).unwrap();
}

/// Starts pebble on the worker's loopback, with a DNS server that resolves every name to it. Its
/// certificates are valid for 90 s.
fn start_pebble(lab: &Lab, directory: &Path) -> [Server; 2] {
    write_certificate(directory, "localhost");
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": "localhost.pem", "privateKey": "localhost.key",
        "domainBlocklist": ["refused.test"],
        "httpPort": 8080, "tlsPort": 1, "certificateValidityPeriod": 90,
    }});
    std::fs::write(directory.join("pebble.json"), config.to_string()).unwrap();
    let servers = [
        "pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6= -defaultIPv4 127.0.0.1",
        "env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 \
         pebble -dnsserver 127.0.0.1:8053 -config pebble.json",
    ];
    let servers = servers.map(|line| {
        let mut command = lab.exec("w").unwrap();
        let log = File::options().create(true).append(true).open(directory.join("pebble.log"));
        command.args(words(line)).current_dir(directory).stdout(log.unwrap());
        Server(command.spawn().unwrap())
    });
    let (path, url) = (directory.display(), "https://localhost:15000/roots/0");
    let curl = "curl -fs --noproxy '*' --cacert localhost.pem";
    let fetch_root = format!("cd {path}; {curl} {url} > root.pem");
    eventually("pebble", || lab.shell("w", &fetch_root).is_ok());
    servers
}

#[test]
fn a_worker_terminates_tls_with_uploaded_and_renewed_certificates() {
    let mut cluster = TestCluster::empty();
    cluster.lab().form(1).unwrap();
    let (api, directory) = (cluster.node("a"), cluster.dir.path().to_owned());
    let (lab, path) = (cluster.lab(), directory.display());
    lab.add("w").unwrap();
    let _servers = start_pebble(lab, &directory);
    let url = "https://localhost:14000/dir";
    let settings = format!("[acme]\ndirectory = \"{url}\"\nca_file = \"{path}/localhost.pem\"\n");
    std::fs::write(directory.join("w.toml"), settings).unwrap();
    let token = api.run(&words("cluster token create --role worker"));
    let arguments = ["--join", token.trim(), "--config", &format!("{path}/w.toml")];
    lab.start_with("w", &arguments.map(str::to_owned)).unwrap();
    eventually("the worker", || api.cli(&words("node show w")).status.success());
    write_certificate(&directory, "own.test");
    let tls = format!("--certificate {path}/own.test.pem --key {path}/own.test.key");
    let refused = "lb create refused --listen http:81 --target-label a=b --node w";
    api.run(&words(&format!("{refused} --acme refused.test")));
    api.until(&words("lb show refused"), "a refused order", |balancer| {
        balancer["status"]["proxy"]["acme_error"]
            .as_str()
            .is_some_and(|error| error.contains("next attempt"))
    });
    api.run(&words("lb delete refused --yes"));
    let acme = "--acme shop.test --acme-email ops@example.com";
    api.run(&words(&format!("{CREATE} --listen https:8443 --node w {tls} {acme}")));

    let request = |name: &str, root: &str| {
        let target = format!("--resolve {name}:8443:127.0.0.1 https://{name}:8443/");
        let output = "-o /dev/null -w '%{http_version} %{http_code} %{certs}'";
        lab.shell("w", &format!("curl -s --noproxy '*' --cacert {path}/{root} {output} {target}"))
    };
    assert!(request("own.test", "own.test.pem").unwrap().starts_with("2 503"));
    eventually("the issued certificate", || request("shop.test", "root.pem").is_ok());
    let first = request("shop.test", "root.pem").unwrap();
    eventually("its renewal", || request("shop.test", "root.pem").unwrap() != first);
    assert_eq!(api.run(&["events"]).matches("has a new certificate for shop.test").count(), 2);
    let log = std::fs::read_to_string(directory.join("pebble.log")).unwrap();
    assert_eq!(log.matches("accounts in memory").count(), 1, "{log}");
    let shown = ["lb show shop", "project show default"]
        .map(|line| api.json(&words(line)).to_string())
        .concat();
    assert!(!shown.contains("PRIVATE KEY") && !shown.contains("sealed"), "{shown}");
    assert!(api.json(&words("lb traffic shop"))["requests"].as_u64().unwrap() > 2);
}
