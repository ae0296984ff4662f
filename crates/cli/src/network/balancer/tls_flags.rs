//! The flags for a load balancer's own certificates, and for TLS to its targets.

use std::path::PathBuf;

use clap::Args;
use novacron_model::Secret;
use novacron_model::network::balancer::{Backend, Certificate};

use crate::certificate_file::{CertificateFile, Password};
use crate::failure::{Failure, Result};
use crate::input::display_name;
use crate::partial::{Partial, field};

#[derive(Debug, Clone, Args)]
pub(super) struct CertificateFlags {
    /// Certificate in PEM, DER, PKCS #7 or PKCS #12 (PFX); may be repeated, and replaces all
    /// uploaded certificates
    #[arg(long, value_name = "FILE")]
    certificate: Vec<PathBuf>,
    /// Private key, one for each --certificate [default: the key in that file]
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Vec<PathBuf>,
    /// Intermediate certificates to add to each --certificate; may be repeated
    #[arg(long, value_name = "FILE", requires = "certificate")]
    chain: Vec<PathBuf>,
    /// Read the password of PKCS #12 files from stdin
    #[arg(long, requires = "certificate")]
    password_stdin: bool,
}

impl CertificateFlags {
    /// The value of `spec.certificates`; empty if the flags do not set it.
    pub fn read(&self) -> Result<Vec<Certificate>> {
        if self.certificate.is_empty() {
            return Ok(Vec::new());
        }
        if !self.key.is_empty() && self.certificate.len() != self.key.len() {
            return Err(Failure::usage("give one --key for each --certificate"));
        }

        let mut password = Password::new(self.password_stdin)?;
        let mut intermediates = String::new();
        for path in &self.chain {
            intermediates += CertificateFile::read(path, &mut password)?.certificates(path)?;
        }

        let mut entries = Vec::new();
        for (index, path) in self.certificate.iter().enumerate() {
            let file = CertificateFile::read(path, &mut password)?;
            let chain = format!("{}{intermediates}", file.certificates(path)?);

            let key_path = self.key.get(index).unwrap_or(path);
            let key_file = if key_path == path {
                file
            } else {
                CertificateFile::read(key_path, &mut password)?
            };
            if key_file.key.is_empty() {
                let message = format!("{} has no private key", display_name(key_path));
                return Err(Failure::usage(message).hint("give the key's file with --key"));
            }
            entries.push(Certificate { chain, key: Secret::Plain(key_file.key) });
        }
        Ok(entries)
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct TargetTlsFlags {
    /// Connect to the targets with TLS; each of the next three flags implies it
    #[arg(long = "target-tls", id = "target_tls", value_name = "true|false")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    enabled: Option<bool>,
    /// Name that the targets' certificates must have; "" removes it
    #[arg(long = "target-server-name", value_name = "NAME")]
    server_name: Option<String>,
    /// Authority of the targets' certificates, or those certificates; "" for the node's authorities
    #[arg(long = "target-ca", value_name = "FILE")]
    ca: Option<String>,
    /// Accept any certificate from the targets
    #[arg(long = "target-tls-skip-verify", value_name = "true|false")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    skip_verify: Option<bool>,
}

impl TargetTlsFlags {
    /// Turns TLS to the targets on or off. Any of its options turns it on.
    pub fn apply(&self, backend: &mut Partial<Backend>) -> Result<()> {
        let has_options =
            self.server_name.is_some() || self.ca.is_some() || self.skip_verify.is_some();
        match self.enabled {
            None if !has_options => return Ok(()),
            Some(false) if has_options => {
                return Err(Failure::usage("--target-tls=false allows no other TLS flag"));
            }
            Some(false) => {
                backend.clear(field!(tls));
                return Ok(());
            }
            _ => {}
        }

        let mut tls = backend.nested(field!(tls?));
        tls.set_clearable(field!(server_name), self.server_name.as_deref());
        tls.set_some(field!(insecure_skip_verify), self.skip_verify);
        match self.ca.as_deref() {
            None => {}
            Some("") => tls.clear(field!(ca_certificate)),
            Some(path) => {
                let file = CertificateFile::read(path.as_ref(), &mut Password::new(false)?)?;
                tls.set(field!(ca_certificate), file.certificates(path.as_ref())?);
            }
        }
        backend.set(field!(tls), tls);
        Ok(())
    }
}
