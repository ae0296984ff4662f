//! The flags for a load balancer's own certificates, and for TLS to its targets.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::flags::name_or_null;
use crate::args::put;
use crate::certificate_file::{CertificateFile, Password};
use crate::failure::{Failure, Result};
use crate::input::display_name;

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
    /// The value of `spec.certificates`, if the flags set it.
    pub fn read(&self) -> Result<Option<Value>> {
        if self.certificate.is_empty() {
            return Ok(None);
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
            entries.push(json!({"chain": chain, "key": key_file.key}));
        }
        Ok(Some(entries.into()))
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
    pub fn apply(&self, backend: &mut Value) -> Result<()> {
        let has_options =
            self.server_name.is_some() || self.ca.is_some() || self.skip_verify.is_some();
        match self.enabled {
            None if !has_options => return Ok(()),
            Some(false) if has_options => {
                return Err(Failure::usage("--target-tls=false allows no other TLS flag"));
            }
            Some(false) => {
                backend["tls"] = Value::Null;
                return Ok(());
            }
            _ => {}
        }
        let tls = &mut backend["tls"];
        if tls.is_null() {
            *tls = json!({});
        }
        put(tls, "server_name", self.server_name.as_deref().map(name_or_null));
        put(tls, "insecure_skip_verify", self.skip_verify);
        match self.ca.as_deref() {
            None => {}
            Some("") => tls["ca_certificate"] = Value::Null,
            Some(path) => {
                let file = CertificateFile::read(path.as_ref(), &mut Password::new(false)?)?;
                tls["ca_certificate"] = file.certificates(path.as_ref())?.into();
            }
        }
        Ok(())
    }
}
