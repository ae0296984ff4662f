//! The TLS settings for a hypervisor.

use novacron_http::tls::{self, ServerTrust};
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::{Error, Result};
use rustls::ClientConfig;

/// Accepts the certificates that the spec trusts.
pub fn client_config(spec: &HypervisorSpec) -> Result<ClientConfig> {
    let trust = ServerTrust {
        fingerprint: spec.fingerprint.as_deref(),
        ca: spec.ca.as_deref(),
        flag_prefix: "--",
    };
    tls::client_config(&trust).map_err(|message| Error::invalid("spec.ca", message))
}
