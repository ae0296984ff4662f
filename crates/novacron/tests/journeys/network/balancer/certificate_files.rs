//! Certificate files in the forms in which vendors and Windows deliver them. OpenSSL writes them.

use std::fs::File;
use std::process::Output;

use tempfile::TempDir;

use crate::network::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, run_on_host};

const WRITE_FILES: &str = r#"
issue() { openssl req -x509 -nodes -keyout $1.key -out $1.pem -subj /CN=$1 "${@:2}"; }
curve='-newkey ec -pkeyopt ec_paramgen_curve:prime256v1'
issue root $curve
issue middle $curve -CA root.pem -CAkey root.key
issue shop -newkey rsa:2048 -CA middle.pem -CAkey middle.key \
    -addext subjectAltName=DNS:shop.test -addext basicConstraints=CA:FALSE
cat middle.pem root.pem > bundle.pem
cat root.pem shop.pem middle.pem > shuffled.pem
for part in root.pem shop.key middle.pem shop.pem; do head -c -1 $part; done > joined.pem
sed 's/^/  /; s/$/\r/' shuffled.pem | iconv -t UTF-16 > pasted.pem
openssl x509 -in shop.pem -outform der -out shop.cer
openssl pkey -in shop.key -outform der -out key.der
openssl crl2pkcs7 -nocrl -certfile shuffled.pem -out text.p7b
openssl pkcs7 -in text.p7b -outform der -out binary.p7b
export_pfx() { openssl pkcs12 -export -in shop.pem -inkey shop.key -certfile bundle.pem "$@"; }
export_pfx -out open.pfx -passout pass:
export_pfx -out locked.pfx -passout pass:secret
export_pfx -out legacy.pfx -passout pass:secret -legacy
head -c 600 open.pfx > cut.pfx
echo secret > password
faketime 2020-01-01 openssl req -x509 -key shop.key -out expired.pem -subj /CN=old -days 10
"#;

struct Files {
    api: Daemon,
    cluster: TestCluster,
    directory: TempDir,
}

impl Files {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let script = format!("cd {}\n{WRITE_FILES}", directory.path().display());
        run_on_host("bash", &["-ec", &script]);
        let mut cluster = TestCluster::empty();
        cluster.lab().form(1).unwrap();
        Self { api: cluster.node("a"), cluster, directory }
    }

    /// Deletes the load balancer and creates it again, with the password on stdin.
    fn upload(&self, flags: &str) -> (Output, String) {
        self.api.cli(&words("lb delete shop --yes"));
        let line = format!("lb create shop --listen https:8443 --target-label a=b {flags}");
        let mut command = self.api.command();
        command.args(words(&line)).current_dir(&self.directory);
        command.stdin(File::open(self.directory.path().join("password")).unwrap());
        let output = command.output().unwrap();
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        (output, messages)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap()
    }
}

#[test]
fn every_form_of_a_certificate_gives_the_same_chain() {
    let mut files = Files::start();
    let expected = files.read("shop.pem") + &files.read("bundle.pem");
    let root = files.directory.path().join("root.pem");
    let target = "--resolve shop.test:8443:127.0.0.1 https://shop.test:8443/";
    let request = format!("curl -sS --noproxy '*' --cacert {} {target}", root.display());
    for flags in [
        "shop.pem --key shop.key --chain bundle.pem",
        "shop.cer --key key.der --chain root.pem --chain middle.pem",
        "shuffled.pem --key shop.key",
        "pasted.pem --key shop.key",
        "joined.pem",
        "joined.pem --key joined.pem",
        "text.p7b --key shop.key",
        "binary.p7b --key shop.key",
        "open.pfx",
        "locked.pfx --password-stdin",
        "legacy.pfx --password-stdin",
    ] {
        let (output, messages) = files.upload(&format!("--certificate {flags}"));
        assert!(output.status.success() && !messages.contains("warning"), "{flags}: {messages}");
        let balancer = files.api.json(&words("lb show shop"));
        assert_eq!(balancer["spec"]["certificates"][0]["chain"], expected, "{flags}");
        assert!(files.cluster.lab().shell("a", &request).unwrap().starts_with("503"), "{flags}");
    }
}

#[test]
fn a_problem_with_a_certificate_is_named() {
    let files = Files::start();
    for (flags, code, expected) in [
        ("shop.pem --key shop.key", 0, "warning: the chain of certificate \"shop\" is incomplete"),
        ("expired.pem --key shop.key", 0, "warning: certificate \"old\" expired on 2020-01-1"),
        ("shop.pem --key root.key", 2, "does not belong"),
        ("shop.pem", 2, "shop.pem has no private key"),
        ("shop.key --key shop.pem", 2, "shop.key has no certificate"),
        ("locked.pfx", 2, "locked.pfx needs a password"),
        ("open.pfx --password-stdin", 2, "the password of open.pfx is wrong"),
        ("cut.pfx", 2, "cut.pfx has no certificate"),
    ] {
        let (output, messages) = files.upload(&format!("--certificate {flags}"));
        assert!(messages.contains(expected), "{flags}: {messages}");
        assert_eq!(output.status.code(), Some(code), "{flags}: {messages}");
    }
}
