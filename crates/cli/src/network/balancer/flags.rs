//! The flags of `lb create` and `lb set`, and how they change a spec.

use std::net::IpAddr;

use clap::Args;
use novacron_model::Seconds;
use serde_json::{Map, Value, json};

use super::tls_flags::{CertificateFlags, TargetTlsFlags};
use crate::args::{put, typed};
use crate::failure::Result;

const PROTOCOLS: [&str; 6] = ["http", "https", "tcp", "tls", "tls-passthrough", "udp"];
const ALGORITHMS: [&str; 6] =
    ["round-robin", "least-connections", "random", "source-hash", "url-hash", "consistent-hash"];

#[derive(Debug, Clone, Args)]
pub struct SpecFlags {
    /// Listener: http, https, tcp, tls, tls-passthrough or udp, a port, and optionally a backend;
    /// may be repeated, and replaces all listeners
    #[arg(long, value_name = "PROTOCOL:PORT[:BACKEND]", value_parser = listener)]
    listen: Vec<Value>,
    /// Backend that the target flags add or change [default: the first, named "default"]
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// Label of the target VMs; may be repeated, and a VM must have all
    #[arg(long, visible_alias = "selector", value_name = "KEY=VALUE", value_parser = pair)]
    target_label: Vec<(String, String)>,
    /// Port in the guests [default: the first listener's port]
    #[arg(long, value_name = "PORT")]
    target_port: Option<u16>,
    /// Protocol of the targets; gRPC needs http2 [default: from the first listener]
    #[arg(long, value_name = "PROTOCOL", value_parser = ["http", "http2", "tcp", "udp"])]
    target_protocol: Option<String>,
    /// Network over which targets are reached [default: that of their first NIC]
    #[arg(long, value_name = "NETWORK")]
    target_network: Option<String>,
    #[arg(help = "Health check: http:/PATH, http://HOST/PATH, tcp, auto or none [default: auto]")]
    #[arg(long, value_name = "CHECK", value_parser = health_check)]
    health: Option<Value>,
    /// How to choose a target; a VM's label lb-weight sets its weight [default: round-robin]
    #[arg(long, value_parser = ALGORITHMS)]
    algorithm: Option<String>,
    /// Keep each client on one target with this cookie; an empty name turns it off
    #[arg(long, value_name = "NAME")]
    sticky_cookie: Option<String>,
    /// Time over which a target that became healthy reaches its full weight (30s)
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    slow_start: Option<Seconds>,
    /// Send the client's address to the targets with the PROXY protocol
    #[arg(long, value_name = "VERSION", value_parser = ["v1", "v2", "none"])]
    proxy_protocol: Option<String>,
    #[command(flatten)]
    target_tls: TargetTlsFlags,
    /// Address or prefix of an HTTP proxy whose X-Forwarded-For header names the client; may be
    /// repeated, and replaces the list; "" clears it
    #[arg(long, value_name = "CIDR")]
    xff_trusted_cidr: Vec<String>,
    #[command(flatten)]
    certificates: CertificateFlags,
    /// Obtain and renew a certificate for this domain with ACME; may be repeated
    #[arg(long, value_name = "DOMAIN")]
    acme: Vec<String>,
    /// Contact address of the ACME account
    #[arg(long, value_name = "EMAIL", requires = "acme")]
    acme_email: Option<String>,
    /// Redirect the http listeners to the first https listener
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    redirect_https: Option<bool>,
    /// Node that runs the proxy; "" unpins it [default: the one with the fewest load balancers]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Address of the node to listen on [default: all IPv4 addresses]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Floating IP to listen on; it moves with the proxy when their node fails, and "" releases it
    #[arg(long, value_name = "NAME", conflicts_with = "address")]
    floating_ip: Option<String>,
    /// How long a target's stop, restart or migration waits for its requests [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    drain_timeout: Option<Seconds>,
    /// Number of threads that serve TCP connections, up to 16 [default: 1]
    #[arg(long, value_name = "N")]
    threads: Option<u32>,
    /// Set a limit of spec.protection (request-rate-per-address=100); 0 disables it; may be
    /// repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    limit: Vec<(String, String)>,
}

impl SpecFlags {
    pub(super) fn apply(&self, spec: &mut Value) -> Result<()> {
        if !self.listen.is_empty() {
            let old = spec["listeners"].as_array().cloned().unwrap_or_default();
            spec["listeners"] = self.listen.iter().map(|new| keep_options(new, &old)).collect();
        }
        if let Some(redirect) = self.redirect_https {
            let listeners = spec["listeners"].as_array_mut().into_iter().flatten();
            for listener in listeners.filter(|listener| listener["protocol"] == "http") {
                listener["redirect_https"] = redirect.into();
            }
        }
        self.apply_to_backend(spec)?;
        put(spec, "certificates", self.certificates.read()?);
        if !self.xff_trusted_cidr.is_empty() {
            let cidrs = self.xff_trusted_cidr.iter().filter(|cidr| !cidr.is_empty());
            spec["xff_trusted_cidrs"] = cidrs.cloned().collect();
        }
        if !self.acme.is_empty() {
            spec["acme"]["domains"] = json!(self.acme);
            put(&mut spec["acme"], "email", self.acme_email.as_deref());
        }
        put(spec, "threads", self.threads);
        put(spec, "node", self.node.as_deref().map(name_or_null));
        if self.address.is_some() || self.floating_ip.is_some() {
            spec["address"] = json!(self.address);
            spec["floating_ip"] = self.floating_ip.as_deref().map_or(Value::Null, name_or_null);
        }
        put(spec, "drain_timeout", self.drain_timeout.map(|timeout| timeout.0));
        for (name, value) in &self.limit {
            let value = value.parse::<u64>().map_or_else(|_| json!(value), Value::from);
            spec["protection"][name.replace('-', "_")] = value;
        }
        Ok(())
    }

    fn apply_to_backend(&self, spec: &mut Value) -> Result<()> {
        let listener = spec["listeners"][0].clone();
        let Some(backends) = spec["backends"].as_array_mut() else { return Ok(()) };
        let name = self.backend.as_deref();
        let found = backends.iter().position(|it| name.is_none_or(|name| it["name"] == name));
        let index = found.unwrap_or_else(|| {
            let protocol = match listener["protocol"].as_str() {
                Some("http" | "https") => "http",
                Some("udp") => "udp",
                _ => "tcp",
            };
            let (name, port) = (name.unwrap_or("default"), &listener["port"]);
            backends.push(json!({"name": name, "labels": {}, "port": port, "protocol": protocol}));
            backends.len() - 1
        });
        let backend = &mut backends[index];
        if !self.target_label.is_empty() {
            let labels = self.target_label.iter().map(|(key, value)| (key.clone(), json!(value)));
            backend["labels"] = labels.collect::<Map<_, _>>().into();
        }
        put(backend, "port", self.target_port);
        put(backend, "protocol", self.target_protocol.as_deref());
        put(backend, "network", self.target_network.as_deref());
        put(backend, "algorithm", self.algorithm.as_ref().map(|name| name.replace('-', "_")));
        put(backend, "slow_start", self.slow_start.map(|time| time.0));
        put(backend, "proxy_protocol", self.proxy_protocol.as_deref());
        put(backend, "sticky_cookie", self.sticky_cookie.as_deref().map(name_or_null));
        for (field, value) in self.health.iter().filter_map(Value::as_object).flatten() {
            backend["health"][field] = value.clone();
        }
        // A node of an earlier release rejects a field that it does not know, even if it is null.
        if let Some(health) = backend.get_mut("health").and_then(Value::as_object_mut) {
            health.retain(|_, value| !value.is_null());
        }
        self.target_tls.apply(backend)
    }
}

/// An empty name removes the field.
pub(super) fn name_or_null(name: &str) -> Value {
    if name.is_empty() { Value::Null } else { name.into() }
}

/// A listener keeps its other options if its protocol and port stay the same.
fn keep_options(new: &Value, old: &[Value]) -> Value {
    let is_same = |old: &&Value| old["protocol"] == new["protocol"] && old["port"] == new["port"];
    let mut listener = old.iter().find(is_same).unwrap_or(new).clone();
    put(&mut listener, "backend", new.get("backend").cloned());
    listener
}

fn listener(text: &str) -> Result<Value, String> {
    let mut parts = text.splitn(3, ':');
    let protocol = parts.next().filter(|protocol| PROTOCOLS.contains(protocol));
    let port = parts.next().and_then(|port| port.parse::<u16>().ok());
    let (Some(protocol), Some(port)) = (protocol, port) else {
        let protocols = PROTOCOLS.join(", ");
        return Err(format!("write PROTOCOL:PORT, such as http:8080; protocols: {protocols}"));
    };
    let mut listener = json!({"protocol": protocol.replace('-', "_"), "port": port});
    put(&mut listener, "backend", parts.next());
    Ok(listener)
}

fn health_check(text: &str) -> Result<Value, String> {
    match text.split_once(':') {
        Some(("http", rest)) if rest.starts_with("//") => health_url(text),
        Some(("http", path)) if path.starts_with('/') => {
            Ok(json!({"kind": "http", "path": path, "host": null}))
        }
        Some(("https", _)) => {
            Err("write http://HOST/PATH; a check uses TLS if --target-tls is on".to_owned())
        }
        None if ["http", "tcp", "auto", "none"].contains(&text) => Ok(json!({"kind": text})),
        _ => Err("write http:/PATH, http://HOST/PATH, tcp, auto or none".to_owned()),
    }
}

fn health_url(text: &str) -> Result<Value, String> {
    let invalid = || "write http://HOST/PATH or http://HOST:PORT/PATH".to_owned();
    let url: http::Uri = text.parse().map_err(|_| invalid())?;
    let host = url.authority().ok_or_else(invalid)?.as_str();
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    let path = format!("{}{query}", url.path());
    Ok(json!({"kind": "http", "host": host, "port": url.port_u16(), "path": path}))
}

pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("write KEY=VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use novacron_model::network::balancer::{CheckKind, LoadBalancerSpec};

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        spec: SpecFlags,
    }

    fn apply(spec: &mut Value, line: &str) -> LoadBalancerSpec {
        Flags::parse_from(line.split(' ')).spec.apply(spec).unwrap();
        let spec: LoadBalancerSpec = novacron_model::strict::decode(spec).unwrap();
        spec.check().unwrap();
        spec
    }

    #[test]
    fn a_health_url_sets_the_host_the_port_and_the_path() {
        let mut spec = json!({"backends": []});
        let line = "create --listen http:80 --target-label a=b --health http://a.test:81/up?full=1";
        let health = apply(&mut spec, line).backends.remove(0).health;
        assert_eq!(health.host.as_deref(), Some("a.test:81"));
        assert_eq!((health.port, health.path.as_str()), (Some(81), "/up?full=1"));
        let health = apply(&mut spec, "set --health http://a.test").backends.remove(0).health;
        assert_eq!((health.port, health.path.as_str()), (None, "/"));
        apply(&mut spec, "set --health http:/up");
        assert_eq!(spec["backends"][0]["health"], json!({"kind": "http", "path": "/up"}));
    }

    #[test]
    fn a_verification_flag_turns_on_tls_to_the_targets() {
        let mut spec = json!({"backends": []});
        let mut tls = |line| apply(&mut spec, line).backends.remove(0).tls;
        assert_eq!(tls("create --listen http:80 --target-label a=b"), None);
        assert!(tls("set --target-tls-skip-verify").unwrap().insecure_skip_verify);
        let verified = tls("set --target-server-name a.test --target-tls-skip-verify=false");
        assert_eq!(verified.unwrap().server_name.as_deref(), Some("a.test"));
        assert_eq!(tls("set --target-tls=false"), None);
    }

    #[test]
    fn an_empty_name_unpins_the_node_and_releases_the_floating_ip() {
        let mut spec = json!({"backends": []});
        let line = "create --listen http:80 --target-label tier=web --node a --floating-ip front";
        assert!(apply(&mut spec, line).node.is_some());
        let unpinned = apply(&mut spec, "set --node=");
        assert!(unpinned.node.is_none() && unpinned.floating_ip.is_some());
        assert!(apply(&mut spec, "set --floating-ip=").floating_ip.is_none());
    }

    #[test]
    fn flags_create_a_spec_and_change_only_what_they_name() {
        let mut spec = json!({"backends": []});
        let line = "create --listen http:8080 --target-label tier=web --target-port 80 \
                    --health http:/healthz";
        let first = apply(&mut spec, line).backends.remove(0);
        assert_eq!((first.port, first.health.kind), (80, CheckKind::Http));
        let line = "set --backend api --target-label tier=api --limit header-timeout=1m";
        let changed = apply(&mut spec, line);
        assert_eq!(changed.backends[0], first);
        assert_eq!(changed.backends[1].port, 8080);
        assert_eq!(changed.protection.header_timeout, Seconds(60));
    }
}
