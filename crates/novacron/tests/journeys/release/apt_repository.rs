//! `packaging/apt-repository`, read by Debian's `apt-get` with sources and state of its own.

use std::fs;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::support::daemon::checkout;

/// Shell functions for the tests' scripts.
const FUNCTIONS: &str = r#"set -euo pipefail
new_key() { gpg --batch --quiet --passphrase '' --quick-generate-key "$1" ed25519 sign never; }
control() {
    printf 'Package: %s\nVersion: %s\nArchitecture: %s\n' "$1" "$2" "$3"
    printf 'Maintainer: Test <test@example.invalid>\nDescription: %s\n' "${4:-a test}"
}
package() {
    install -d -m 0755 tree/DEBIAN
    control "$@" > tree/DEBIAN/control
    dpkg-deb --root-owner-group --build tree "dist/$1_$2_$3.deb" > /dev/null
}
checksums() { find repository -type f -exec sha256sum {} + | sort; }
"#;

/// apt reads `APT_CONFIG` first, so `Dir` also keeps it from the machine's settings and hooks.
const SETUP: &str = r#"mkdir -m 0700 gnupg
mkdir -p dist host/etc/apt/{apt.conf.d,preferences.d,sources.list.d} host/var/lib/{apt,dpkg}
mkdir -p host/var/cache/apt
touch host/var/lib/dpkg/status
cat > apt.conf << END
Dir "$PWD/host";
Dir::State::status "$PWD/host/var/lib/dpkg/status";
APT::Get::Download-Only "true";
APT::Sandbox::User "$(id -un)";
END
echo "deb [signed-by=$PWD/repository/novacron.asc] copy:$PWD/repository stable main" \
    > host/etc/apt/sources.list
new_key operator@example.invalid"#;

/// An operator's key, `dist` and `repository`, and the apt directories of one host.
struct Fixture(TempDir);

impl Fixture {
    fn new() -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        fixture.run(SETUP);
        fixture
    }

    fn try_run(&self, script: &str) -> Output {
        let dir = self.0.path();
        let mut bash = Command::new("bash");
        bash.arg("-c").arg(format!("{FUNCTIONS}{script}")).current_dir(dir);
        bash.env("PUBLISH", checkout().join("packaging/apt-repository"));
        bash.env("DIST", "dist").env("APT_REPOSITORY", "repository");
        bash.env("GNUPGHOME", dir.join("gnupg")).env("SIGNING_KEY", "operator@example.invalid");
        bash.env("APT_CONFIG", dir.join("apt.conf")).env("LC_ALL", "C");
        bash.output().unwrap()
    }

    fn run(&self, script: &str) -> String {
        let output = self.try_run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn assert_fails(&self, script: &str, message: &str) {
        let output = self.try_run(script);
        assert!(!output.status.success(), "{script}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{script}: {output:?}");
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.try_run("gpgconf --kill gpg-agent");
    }
}

/// The `update_command` of the package's settings file.
fn default_update_command() -> String {
    let text = fs::read_to_string(checkout().join("packaging/novacron.toml")).unwrap();
    let settings: toml::Value = toml::from_str(&text).unwrap();
    settings["host"]["update_command"].as_str().unwrap().to_owned()
}

#[test]
fn the_update_command_fetches_a_new_version_and_the_old_one_stays() {
    let fixture = Fixture::new();
    fixture
        .run("package novacron 1.0.0~rc.1 amd64; package novacron-guest 1.0.0 all; \"$PUBLISH\"");
    fixture.run("apt-get update --error-on=any; apt-get download novacron novacron-guest");
    fixture.run("cmp {.,dist}/novacron_1.0.0~rc.1_amd64.deb; rm ./*.deb");
    fixture.run("control novacron 1.0.0~rc.1 amd64 > host/var/lib/dpkg/status");
    fixture.run("echo 'Status: install ok installed' >> host/var/lib/dpkg/status");

    // apt compares the times of two indexes in whole seconds.
    fixture.run("sleep 1; rm dist/*; package novacron 1.0.0 amd64; \"$PUBLISH\"");
    fixture.run(&default_update_command());
    fixture.run("cmp {dist,host/var/cache/apt/archives}/novacron_1.0.0_amd64.deb");
    fixture.run("apt-get download novacron=1.0.0~rc.1 novacron-guest");

    fixture.run("sleep 1; rm repository/pool/*rc.1*; \"$PUBLISH\"; apt-get update --error-on=any");
    assert!(!fixture.run("apt-cache madison novacron").contains("rc.1"));
}

#[test]
fn the_old_index_works_until_the_new_signature_is_in_place() {
    let fixture = Fixture::new();
    fixture
        .run("package novacron 1.0.0 amd64; \"$PUBLISH\"; cp repository/dists/stable/InRelease .");
    fixture
        .run("package novacron 1.1.0 amd64; \"$PUBLISH\"; cp InRelease repository/dists/stable/");
    fixture.run("apt-get update --error-on=any; apt-get download novacron");
    fixture.run("cmp {.,dist}/novacron_1.0.0_amd64.deb");
}

#[test]
fn apt_refuses_a_changed_index_or_package() {
    let fixture = Fixture::new();
    fixture.run("package novacron 1.0.0 amd64; \"$PUBLISH\"; cp -a repository original");
    let restore = "rm -r repository host/var/lib/apt/lists; cp -a original repository";
    // With `copy:`, the apt of Debian 13 reports a wrong hash only as an "Undetermined Error".
    fixture.run("sed -i s/copy:/file:/ host/etc/apt/sources.list");

    fixture.run("sed -i 's/^Label: .*/Label: Other/' repository/dists/stable/InRelease");
    fixture.assert_fails("apt-get update --error-on=any", "is not signed");
    fixture.run(restore);

    fixture.run("find repository/dists/stable/main -type f -exec shred --exact {} +");
    fixture.assert_fails("apt-get update --error-on=any", "Hash Sum mismatch");
    fixture.run(restore);

    fixture.run("shred --exact repository/pool/*; apt-get update --error-on=any");
    fixture.assert_fails("apt-get download novacron", "Hash Sum mismatch");
    fixture.assert_fails("\"$PUBLISH\"", "has changed since it was published");
}

#[test]
fn a_refused_run_leaves_the_repository_unchanged() {
    let fixture = Fixture::new();
    fixture.assert_fails("\"$PUBLISH\"", "has no .deb files");
    fixture.run("package novacron 1.0.0 amd64; \"$PUBLISH\"; new_key other@example.invalid");
    let before = fixture.run("checksums");

    // Each attempt also has a valid new package, which must not be published either.
    for (attempt, message) in [
        ("SIGNING_KEY=", "Set SIGNING_KEY"),
        ("SIGNING_KEY=nobody", "has no secret key"),
        ("SIGNING_KEY=example.invalid", "matches several keys"),
        ("SIGNING_KEY=other@example.invalid", "To change the key"),
        ("package novacron 1.0.0 amd64 changed;", "has the same version"),
        ("package novacron 1.0.0 all;", "has the same version"),
        ("package novacron 1.1.0 arm64;", "serves only amd64"),
        ("head -c -20 dist/novacron_0.9.0_amd64.deb > dist/cut.deb;", "not a valid Debian package"),
        ("flock repository", "Another run is writing"),
    ] {
        fixture.run("rm dist/*; package novacron 0.9.0 amd64");
        fixture.assert_fails(&format!("{attempt} \"$PUBLISH\""), message);
        assert_eq!(fixture.run("checksums"), before, "{attempt}");
    }
}
