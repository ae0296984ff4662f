//! Translates a load balancer into the configuration of its proxy.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use novacron_model::compute::vm::Protocol;
use novacron_model::network::balancer::target::{Endpoint, Target, TargetMode};
use novacron_model::network::balancer::{Backend, BackendTls, DeniedSource, LoadBalancerSpec};
use novacron_model::{Error, Result};
use novacron_proxy::certificate::system_authorities;
use novacron_proxy::config::{self, Blocked, Certificate, Source};
use novacron_proxy::host::neighbours;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The reason of the sources that the spec blocks.
pub(super) const DENY_LIST: &str = "deny_list";

/// The parts of a configuration that are not in the spec.
pub(super) struct Inputs<'a> {
    pub address: IpAddr,
    pub targets: &'a [Target],
    pub certificates: Vec<Certificate>,
    pub challenges: BTreeMap<String, String>,
}

/// Builds the proxy's configuration. The proxy has its own types with the same JSON form as the
/// spec's, and `convert` copies a value through that form.
pub(super) fn build(spec: &LoadBalancerSpec, inputs: Inputs<'_>) -> Result<config::Config> {
    let mut backends = Vec::new();
    for backend in &spec.backends {
        let own = inputs.targets.iter().filter(|target| target.backend == backend.name);
        let targets = own.map(|target| target_config(backend, target)).collect();
        let tls = backend.tls.as_ref().map(target_tls);
        backends.push(config::Backend { targets, tls, ..convert(backend)? });
    }

    Ok(config::Config {
        address: inputs.address,
        floating: spec.floating_ip.is_some(),
        listeners: convert(&spec.listeners)?,
        backends,
        routes: convert(&spec.routes)?,
        certificates: inputs.certificates,
        challenges: inputs.challenges,
        protection: convert(&spec.protection)?,
        deny: spec.deny.iter().map(blocked).collect::<Result<_>>()?,
        allow: convert(&spec.allow)?,
        xff_trusted_cidrs: convert(&spec.xff_trusted_cidrs)?,
        access_log: spec.access_log,
        threads: spec.threads.unwrap_or(1),
    })
}

/// Converts between two types that have the same JSON form.
fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T> {
    let converted = serde_json::to_value(value).and_then(serde_json::from_value);
    converted.map_err(|error| Error::internal(format!("the proxy rejects the spec: {error}")))
}

fn target_tls(tls: &BackendTls) -> config::BackendTls {
    // A public authority issues certificates to anyone, so it proves nothing without a name.
    let trusts_system = tls.server_name.is_some() && !tls.insecure_skip_verify;
    let system = || trusts_system.then(|| system_authorities().to_owned());
    config::BackendTls {
        server_name: tls.server_name.clone(),
        ca_certificate: tls.ca_certificate.clone().or_else(system).unwrap_or_default(),
        insecure_skip_verify: tls.insecure_skip_verify,
    }
}

fn blocked(denied: &DeniedSource) -> Result<Blocked> {
    let source = Source::try_from(denied.source.clone()).map_err(Error::internal)?;
    Ok(Blocked { source, until: denied.until.map(|until| until.0), reason: DENY_LIST.to_owned() })
}

/// Describes a target to the proxy. It has no endpoint until its guest's address is known.
fn target_config(backend: &Backend, target: &Target) -> config::Target {
    let mode = match target.mode {
        TargetMode::Active => config::TargetMode::Active,
        // While its VM migrates, a target is used only if no active one is healthy.
        TargetMode::Migrating => config::TargetMode::Standby,
        // During the migration's switchover, requests wait for it if there is no other target.
        TargetMode::Switching => config::TargetMode::Paused,
        TargetMode::Starting | TargetMode::Draining => config::TargetMode::Disabled,
    };

    // The first port is for traffic, and the second for health checks. The proxy checks only over
    // TCP, and does not check a target without a `check_port`.
    let [_, (check_protocol, _)] = backend.guest_ports();
    let endpoint = target.endpoint.as_ref().and_then(|endpoint| {
        Some(config::Endpoint {
            address: SocketAddr::new(address_of(endpoint)?, endpoint.port),
            check_port: (check_protocol == Protocol::Tcp).then_some(endpoint.check_port),
            device: endpoint.device.clone(),
        })
    });

    config::Target {
        id: target.id.clone(),
        // The proxy derives hashes and cookies from the key, so it must not change.
        key: target.uid.to_string(),
        name: target.vm.clone(),
        weight: target.weight,
        mode,
        endpoint,
    }
}

fn address_of(endpoint: &Endpoint) -> Option<IpAddr> {
    let Some(mac) = &endpoint.mac else { return endpoint.addresses.first().copied() };
    // A missing bridge is reported by its network, and the target shows that it has no address.
    neighbours::resolve(endpoint.device.as_ref()?, mac, &endpoint.addresses).ok().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_option_of_the_spec_reaches_the_proxy() {
        let spec: LoadBalancerSpec = serde_json::from_value(json!({
            "listeners": [{"protocol": "tls_passthrough", "port": 1, "trusted_proxies": ["::1"]}],
            "backends": [{
                "name": "web", "labels": {"a": "b"}, "port": 80, "algorithm": "consistent_hash",
                "sticky_cookie": "id", "proxy_protocol": "v2", "slow_start": "1m",
                "health": {"host": "a.test"},
                "tls": {"server_name": "a.test", "ca_certificate": "text"},
            }],
            "xff_trusted_cidrs": ["192.0.2.0/24"],
            "routes": [{"host": "a.test", "redirect": {"location": "/b"}}],
            "deny": [{"source": "192.0.2.7/24", "until": "1970-01-01T00:00:01Z"}],
        }))
        .unwrap();
        let (address, challenges) = (IpAddr::from([127, 0, 0, 1]), BTreeMap::new());
        let inputs = Inputs { address, targets: &[], certificates: Vec::new(), challenges };
        let config = serde_json::to_value(build(&spec, inputs).unwrap()).unwrap();
        let spec = serde_json::to_value(spec).unwrap();
        assert_eq!(config["protection"], spec["protection"]);
        assert_eq!(config["xff_trusted_cidrs"], spec["xff_trusted_cidrs"]);
        for (field, value) in spec["backends"][0].as_object().unwrap() {
            let is_for_the_planner = ["labels", "port"].contains(&field.as_str());
            assert!(is_for_the_planner || config["backends"][0][field] == *value, "{field}");
        }
        let denied = json!([{"source": "192.0.2.0/24", "until": 1000, "reason": "deny_list"}]);
        assert_eq!(config["deny"], denied);
    }
}
