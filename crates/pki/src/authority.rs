//! The cluster CA: created once and stored on voters. It issues time-limited certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use novacron_base::file::AtomicFile;
use novacron_model::{Error, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};

use crate::certificate_error;

/// The tolerated clock skew in a cluster: new certificates are backdated by this much.
const SKEW: Duration = Duration::from_hours(24);

/// The permitted use of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To serve browsers and the CLI.
    Server,
    /// To serve other members, and to call them.
    Member,
}

/// The cluster's own CA.
pub struct Authority {
    pem: String,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl Authority {
    /// Loads the CA from `ca.pem` and `ca.key` in a directory, or creates it on the first call.
    pub fn load_or_create(directory: &Path) -> Result<Self> {
        if let Some(existing) = Self::load(directory)? {
            return Ok(existing);
        }
        let key = KeyPair::generate().map_err(certificate_error)?;
        let pem = ca_params().self_signed(&key).map_err(certificate_error)?.pem();
        Self::store(directory, &pem, &key.serialize_pem())?;
        Self::new(pem, key)
    }

    /// The CA in a directory, if there is one.
    pub fn load(directory: &Path) -> Result<Option<Self>> {
        let (pem, key) = paths(directory);
        if !pem.exists() || !key.exists() {
            return Ok(None);
        }
        let failed = |error: &dyn std::fmt::Display| {
            Error::internal(format!("the cluster's CA in {}: {error}", directory.display()))
        };
        let pem = fs::read_to_string(&pem).map_err(|error| failed(&error))?;
        let key = fs::read_to_string(&key).map_err(|error| failed(&error))?;
        Self::new(pem, KeyPair::from_pem(&key).map_err(|error| failed(&error))?).map(Some)
    }

    /// Stores a CA that another member created. The key is written first, so that the certificate
    /// never exists without it.
    pub fn store(directory: &Path, pem: &str, key_pem: &str) -> Result<()> {
        let (pem_path, key_path) = paths(directory);
        fs::create_dir_all(directory)
            .and_then(|()| AtomicFile::new(&key_path).private().write(key_pem))
            .and_then(|()| AtomicFile::new(&pem_path).public().write(pem))
            .map_err(|error| {
                Error::internal(format!("the cluster's CA in {}: {error}", directory.display()))
            })
    }

    fn new(pem: String, key: KeyPair) -> Result<Self> {
        let certificate =
            CertificateDer::from_pem_slice(pem.as_bytes()).map_err(certificate_error)?;
        Ok(Self { pem, certificate, key })
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The private key, for transfer to another voter.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// SHA-256 of the certificate: `AB:CD:…`.
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.certificate)
    }

    /// Issues a certificate for the holder of a key, valid from now for `validity`.
    pub fn issue(
        &self,
        holder: &impl PublicKeyData,
        names: Vec<String>,
        purpose: Purpose,
        validity: Duration,
    ) -> Result<CertificateDer<'static>> {
        let mut params = CertificateParams::new(names).map_err(certificate_error)?;
        params.distinguished_name.push(DnType::CommonName, "NovaCron");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if purpose == Purpose::Member {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        params.use_authority_key_identifier_extension = true;
        let now =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_err(certificate_error)?;
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + now.saturating_sub(SKEW);
        params.not_after = epoch + now + validity;
        let issuer = Issuer::new(ca_params(), &self.key);
        let signed = params.signed_by(holder, &issuer).map_err(certificate_error)?;
        Ok(signed.der().clone())
    }
}

fn paths(directory: &Path) -> (PathBuf, PathBuf) {
    (directory.join("ca.pem"), directory.join("ca.key"))
}

/// The CA's parameters. They are constant, so that the issuer name matches the stored certificate.
fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "NovaCron cluster CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// SHA-256 of a certificate: `AB:CD:…`.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let digest = Sha256::digest(certificate);
    digest.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}
