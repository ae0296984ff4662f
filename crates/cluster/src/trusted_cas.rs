//! `cluster/trust.json`: the CAs that this member trusts since a rotation, and its part in one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use novacron_model::error::display_chain;
use novacron_model::{Error, Result};
use novacron_pki::{Trust, parse_certificate};
use novacron_raft::transport::{Body, full, refuse};
use serde::{Deserialize, Serialize};

use crate::error::internal;
use crate::membership;

/// The endpoint that takes a [`RotationStep`] from a replica, and returns a [`MemberReport`].
pub const CA: &str = "/member/ca";
/// Enough for the keys of 10,000 members.
const STEP_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationStep {
    /// Changes nothing.
    Report,
    /// Trusts this CA too.
    Trust { serial: u64, ca: String },
    /// Presents a certificate of this CA. A replica gets the CA's key, and a worker asks a replica.
    Switch { serial: u64, ca: String, key: Option<String> },
    /// Trusts only this CA. `members` are the numbers and key fingerprints of all members.
    Retire { serial: u64, ca: String, members: BTreeSet<(u64, String)> },
}

#[derive(Serialize, Deserialize)]
pub struct MemberReport {
    /// The highest rotation number that the member has seen.
    pub serial: u64,
    pub key_fingerprint: String,
    /// It runs without a replica, although the store may already give it one.
    pub is_worker: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    serial: u64,
    /// As PEM. The CA of this member's own certificate is always among them.
    authorities: Vec<String>,
}

pub struct TrustedCas {
    path: PathBuf,
    stored: Stored,
    trust: Arc<Trust>,
}

pub fn file(data: &Path) -> PathBuf {
    membership::cluster_dir(data).join("trust.json")
}

impl TrustedCas {
    /// Applies the file to `trust`. Without one, the member trusts the CA of its own certificate.
    pub fn load(data: &Path, own_ca: &str, trust: Arc<Trust>) -> Result<Self> {
        let path = file(data);
        let first = || Stored { serial: 0, authorities: vec![own_ca.to_owned()] };
        let stored = membership::read(&path)?.unwrap_or_else(first);
        trust.set_authorities(&parse_all(&stored.authorities)?)?;
        Ok(Self { path, stored, trust })
    }

    pub fn serial(&self) -> u64 {
        self.stored.serial
    }

    /// Applies a step to the trusted CAs. For a switch it only checks that the step is due; the
    /// caller replaces the certificate.
    pub fn apply(&mut self, step: &RotationStep) -> Result<()> {
        match step {
            RotationStep::Report => Ok(()),
            RotationStep::Trust { serial, ca } if *serial > self.stored.serial => {
                let mut authorities = self.stored.authorities.clone();
                authorities.push(ca.clone());
                self.store(Stored { serial: *serial, authorities })?;
                tracing::info!(serial, "trusting a new cluster CA");
                Ok(())
            }
            RotationStep::Switch { serial, ca, .. } if self.is_current(*serial, ca) => Ok(()),
            RotationStep::Retire { serial, ca, members } if self.is_current(*serial, ca) => {
                self.store(Stored { serial: *serial, authorities: vec![ca.clone()] })?;
                self.trust.end_untrusted_connections(members.clone());
                tracing::info!(serial, "no longer trusting the old cluster CAs");
                Ok(())
            }
            _ => Err(Error::conflict("another rotation has started")),
        }
    }

    fn is_current(&self, serial: u64, ca: &String) -> bool {
        serial == self.stored.serial && self.stored.authorities.last() == Some(ca)
    }

    fn store(&mut self, stored: Stored) -> Result<()> {
        // They are parsed first, because a malformed CA in the file would fail the next start.
        let authorities = parse_all(&stored.authorities)?;
        membership::write(&self.path, &stored)?;
        self.stored = stored;
        self.trust.set_authorities(&authorities)
    }
}

fn parse_all(authorities: &[String]) -> Result<Vec<rustls::pki_types::CertificateDer<'static>>> {
    authorities.iter().map(|pem| parse_certificate(pem)).collect()
}

/// Serves [`CA`] with the function that takes a step on this member.
pub async fn serve<F: Future<Output = Result<MemberReport>>>(
    is_from_replica: bool,
    body: Incoming,
    take: impl FnOnce(RotationStep) -> F,
) -> Response<Body> {
    if !is_from_replica {
        return refuse(StatusCode::FORBIDDEN, "only a replica may rotate the CA");
    }

    let taken = async {
        let body = Limited::new(body, STEP_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Error::unavailable(display_chain(&*error)))?.to_bytes();
        let step = novacron_model::json::from_bytes(&body).map_err(internal)?;
        let report = take(step).await?;
        serde_json::to_vec(&report).map_err(internal)
    };
    match taken.await {
        Ok(report) => Response::new(full(report)),
        Err(error) => refuse(StatusCode::CONFLICT, error.message),
    }
}

#[cfg(test)]
mod tests {
    use novacron_pki::{Authority, Identity, MemberKey, Purpose};

    use super::*;

    #[test]
    fn the_steps_of_an_overtaken_rotation_are_refused_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let old = Authority::load_or_create(dir.path()).unwrap();
        let key = MemberKey::load_or_create(&dir.path().join("key")).unwrap();
        let signed = old.issue(&key.public(), Vec::new(), Purpose::Member).unwrap();
        let identity = Identity::new(old.certificate().clone(), &key, signed).unwrap();
        let load = || TrustedCas::load(dir.path(), old.pem(), identity.trust().clone()).unwrap();
        let [first, second] = [1, 2].map(|serial| {
            let ca = old.successor().unwrap().pem().to_owned();
            [
                RotationStep::Trust { serial, ca: ca.clone() },
                RotationStep::Switch { serial, ca: ca.clone(), key: None },
                RotationStep::Retire { serial, ca, members: BTreeSet::new() },
            ]
        });
        assert!(load().apply(&first[1]).is_err());
        load().apply(&first[0]).unwrap();
        load().apply(&second[0]).unwrap();
        assert_eq!(load().stored.authorities.len(), 3);
        assert!(first.iter().all(|step| load().apply(step).is_err()));
        load().apply(&second[2]).unwrap();
        assert_eq!(load().stored.authorities.len(), 1);
    }
}
