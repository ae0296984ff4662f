//! The operator's signed package repository, built with the scripts in `packaging/`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::release::package::build_packages;
use crate::support::daemon::{checkout, guest};

pub struct Repository(TempDir);

impl Repository {
    /// A repository with the test guest and this version of NovaCron.
    pub fn create(version: &str) -> Self {
        let repository = Self(tempfile::tempdir().unwrap());
        repository.run(
            "mkdir -m 0700 gnupg
             gpg --batch --passphrase '' --quick-generate-key $SIGNING_KEY ed25519 sign never
             \"$PACKAGING/guest-package\"",
        );
        repository.publish(version);
        repository
    }

    pub fn publish(&self, version: &str) {
        build_packages(&self.0.path().join("dist"), version);
        self.run("\"$PACKAGING/apt-repository\"");
    }

    /// The directory to serve.
    pub fn root(&self) -> PathBuf {
        self.0.path().join("dist/apt")
    }

    pub fn public_key(&self) -> String {
        fs::read_to_string(self.root().join("novacron.asc")).unwrap()
    }

    fn run(&self, script: &str) {
        let dir = self.0.path();
        let mut bash = Command::new("bash");
        bash.arg("-ec").arg(format!("trap 'gpgconf --kill gpg-agent' EXIT; {script}"));
        bash.env("PACKAGING", checkout().join("packaging")).env("GUEST", guest("micro"));
        bash.env("DIST", dir.join("dist")).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
        bash.env("GNUPGHOME", dir.join("gnupg")).env("SIGNING_KEY", "operator@example.invalid");

        let output = bash.current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }
}
