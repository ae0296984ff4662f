//! Applies a configuration. Listeners, backends and targets that stay the same keep their state.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use super::Server;
use super::accept::Listener;
use super::backend::Backend;
use crate::certificate;
use crate::config::{Blocked, Config, ListenerProtocol, Protection, Route, Source};

/// The configuration in the form that requests use.
#[derive(Default)]
pub(super) struct Settings {
    pub listeners: Vec<Rc<Listener>>,
    pub backends: Vec<Rc<Backend>>,
    /// Each with its backend, unless it redirects.
    pub routes: Vec<(Route, Option<Rc<Backend>>)>,
    pub challenges: std::collections::BTreeMap<String, String>,
    pub protection: Protection,
    pub xff_trusted_cidrs: Vec<Source>,
    pub access_log: bool,
    /// The port that `redirect_https` leads to.
    pub https_port: Option<u16>,
    pub tls: Option<Tls>,
}

#[derive(Clone)]
pub(super) struct Tls {
    certificates: Vec<crate::config::Certificate>,
    /// Offers HTTP/2 and HTTP/1.1 with ALPN.
    pub http: TlsAcceptor,
    pub tcp: TlsAcceptor,
}

impl Tls {
    /// Keeps `old` if the certificates are the same, so that TLS sessions can still be resumed.
    fn new(config: &Config, old: Option<&Self>) -> Result<Self, String> {
        if let Some(old) = old.filter(|old| old.certificates == config.certificates) {
            return Ok(old.clone());
        }
        let resolver = Arc::new(certificate::load_all(&config.certificates)?);
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().map_err(|it| it.to_string())?;
        let tcp = builder.with_no_client_auth().with_cert_resolver(resolver);
        let mut http = tcp.clone();
        http.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let certificates = config.certificates.clone();
        Ok(Self { certificates, http: Arc::new(http).into(), tcp: Arc::new(tcp).into() })
    }
}

/// `descriptors` has one socket per listener; it is empty for a retired process.
pub(super) async fn apply(
    server: &Rc<Server>,
    config: Config,
    descriptors: Vec<OwnedFd>,
    bans: Vec<Blocked>,
) -> Result<(), String> {
    let old = server.settings();
    let tls = Tls::new(&config, old.tls.as_ref())?;
    let index_of = |name: Option<&String>| {
        let index = config.backends.iter().position(|it| name.is_none_or(|name| it.name == *name));
        index.ok_or_else(|| format!("there is no backend {name:?}"))
    };
    let defaults = config.listeners.iter().map(|listener| index_of(listener.backend.as_ref()));
    let defaults: Vec<usize> = defaults.collect::<Result<_, _>>()?;
    if !server.retired.get() && descriptors.len() != config.listeners.len() {
        return Err("the proxy has received too few sockets".to_owned());
    }
    let backends = update_backends(server, &old, &config);
    let (mut listeners, mut descriptors) = (Vec::new(), descriptors.into_iter());
    for (wanted, default) in config.listeners.iter().zip(defaults) {
        let (id, backend) = (config.socket_id(wanted), backends[default].clone());
        let descriptor = descriptors.next().filter(|_| !server.retired.get());
        if let Some(listener) = old.listeners.iter().find(|listener| listener.id == id) {
            listener.update(wanted.clone(), backend);
            listeners.push(listener.clone());
        } else if let Some(descriptor) = descriptor {
            listeners.push(Listener::start(server, id, wanted.clone(), backend, descriptor));
        }
    }
    let with_backend = |route: &Route| {
        let index = route.backend.as_ref().and_then(|name| index_of(Some(name)).ok());
        (route.clone(), index.map(|index| backends[index].clone()))
    };
    let https = config.listeners.iter().find(|it| it.protocol == ListenerProtocol::Https);
    let new = Rc::new(Settings {
        listeners,
        routes: config.routes.iter().map(with_backend).collect(),
        backends,
        challenges: config.challenges.clone(),
        protection: config.protection,
        xff_trusted_cidrs: config.xff_trusted_cidrs.clone(),
        access_log: config.access_log,
        https_port: https.map(|listener| listener.port),
        tls: Some(tls),
    });
    server.settings.replace(new.clone());
    server.limiter.configure(&config, bans);
    server.connections.close_blocked(server);
    server.targets_changed.notify_waiters();
    if !server.retired.get() {
        server.exit_at.set(None);
    }
    for removed in old.listeners.iter().filter(|old| new.listeners.iter().all(|it| it.id != old.id))
    {
        removed.close().await;
    }
    Ok(())
}

fn update_backends(server: &Rc<Server>, old: &Settings, config: &Config) -> Vec<Rc<Backend>> {
    for backend in &old.backends {
        if config.backends.iter().all(|wanted| wanted.name != backend.config().name) {
            backend.clear();
        }
    }
    let update = |wanted: &crate::config::Backend| {
        let existing = old.backends.iter().find(|it| it.config().name == wanted.name);
        let backend = existing.cloned().unwrap_or_else(|| Rc::new(Backend::new(wanted)));
        backend.update(server, wanted);
        backend
    };
    config.backends.iter().map(update).collect()
}

impl Settings {
    /// The backend for a TLS connection with this server name, if a route names one.
    pub fn backend_for_server_name(&self, name: &str) -> Option<Rc<Backend>> {
        let by_host =
            self.routes.iter().filter(|(it, _)| it.path.is_none() && it.headers.is_empty());
        by_host
            .filter(|(route, _)| route.host.as_ref().is_some_and(|host| host_matches(host, name)))
            .find_map(|(_, backend)| backend.clone())
    }
}

/// `pattern` is a host name, or `*.DOMAIN` for the direct subdomains.
pub(super) fn host_matches(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, it)| it.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(pattern),
    }
}
