//! Applies a configuration. Listeners, backends and targets that stay the same keep their state.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use super::Server;
use super::accept::Listener;
use super::backend::Backend;
use super::target_state::TargetState;
use super::threads::Message;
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
        let builder =
            builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let tcp = builder.with_no_client_auth().with_cert_resolver(resolver);

        let mut http = tcp.clone();
        http.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

        let certificates = config.certificates.clone();
        Ok(Self { certificates, http: Arc::new(http).into(), tcp: Arc::new(tcp).into() })
    }
}

/// A checked configuration, with the parts that all threads share.
pub(super) struct Update {
    config: Config,
    inherited_bans: Vec<Blocked>,
    tls: Tls,
    /// The position of each listener's backend.
    default_backends: Vec<usize>,
    /// For each backend, the state of each target.
    target_states: Vec<Vec<Arc<TargetState>>>,
}

fn backend_index(config: &Config, name: Option<&String>) -> Result<usize, String> {
    let mut backends = config.backends.iter();
    let index = backends.position(|backend| name.is_none_or(|name| backend.name == *name));
    index.ok_or_else(|| format!("there is no backend {name:?}"))
}

/// Configures all threads. `descriptors` has one socket per listener; it is empty for a retired
/// process.
pub(super) async fn configure(
    server: &Rc<Server>,
    config: Config,
    descriptors: Vec<OwnedFd>,
    inherited_bans: Vec<Blocked>,
) -> Result<(), String> {
    // Every step that can fail comes first, so that a refusal leaves the old settings in effect.
    let old = server.settings();
    let tls = Tls::new(&config, old.tls.as_ref())?;
    let names = config.listeners.iter().map(|listener| listener.backend.as_ref());
    let default_backends =
        names.map(|name| backend_index(&config, name)).collect::<Result<_, _>>()?;
    if !server.retired.get() && descriptors.len() != config.listeners.len() {
        return Err("the proxy has received too few sockets".to_owned());
    }

    let states = |wanted: &crate::config::Backend| {
        let backend = old.backend(&wanted.name);
        let state = |target| backend.map_or_else(Arc::default, |backend| backend.state_for(target));
        wanted.targets.iter().map(state).collect()
    };
    let target_states = config.backends.iter().map(states).collect();

    let started = server.start_threads(config.threads);
    started.map_err(|error| format!("the proxy cannot start its threads: {error}"))?;

    let update = Arc::new(Update { config, inherited_bans, tls, default_backends, target_states });
    // The main thread is last, because it accepts for new listeners and resets removed targets.
    for thread in server.threads() {
        thread.call(|done| Message::Configure(update.clone(), done)).await;
    }
    apply(server, &update, descriptors).await;
    Ok(())
}

/// Configures this thread.
pub(super) async fn apply(server: &Rc<Server>, update: &Update, descriptors: Vec<OwnedFd>) {
    let old = server.settings();
    let config = &update.config;
    let backends = update_backends(server, &old, update);

    let mut listeners = Vec::new();
    let mut descriptors = descriptors.into_iter();
    for (wanted, default) in config.listeners.iter().zip(&update.default_backends) {
        let id = config.socket_id(wanted);
        let backend = backends[*default].clone();
        let descriptor = descriptors.next().filter(|_| !server.retired.get());
        if let Some(listener) = old.listeners.iter().find(|listener| listener.id == id) {
            listener.update(wanted.clone(), backend);
            listeners.push(listener.clone());
            continue;
        }

        let listener = Listener::new(id, wanted.clone(), backend);
        if let Some(descriptor) = descriptor {
            listener.accept_from(server.clone(), descriptor);
        }
        listeners.push(listener);
    }

    let with_backend = |route: &Route| {
        let index = route.backend.as_ref().and_then(|name| backend_index(config, Some(name)).ok());
        (route.clone(), index.map(|index| backends[index].clone()))
    };
    let https =
        config.listeners.iter().find(|listener| listener.protocol == ListenerProtocol::Https);
    let new = Rc::new(Settings {
        listeners,
        routes: config.routes.iter().map(with_backend).collect(),
        backends,
        challenges: config.challenges.clone(),
        protection: config.protection,
        xff_trusted_cidrs: config.xff_trusted_cidrs.clone(),
        access_log: config.access_log,
        https_port: https.map(|listener| listener.port),
        tls: Some(update.tls.clone()),
    });

    server.settings.replace(new.clone());
    server.limiter.configure(config, &update.inherited_bans);
    server.connections.close_blocked(server);
    server.shared.targets_changed.notify_waiters();
    if !server.retired.get() {
        server.exit_at.set(None);
    }

    for removed in
        old.listeners.iter().filter(|old| new.listeners.iter().all(|kept| kept.id != old.id))
    {
        removed.close().await;
    }
}

fn update_backends(server: &Rc<Server>, old: &Settings, update: &Update) -> Vec<Rc<Backend>> {
    let config = &update.config;
    for backend in &old.backends {
        if config.backends.iter().all(|wanted| wanted.name != backend.config().name) {
            backend.clear();
        }
    }

    let mut backends = Vec::new();
    for (wanted, states) in config.backends.iter().zip(&update.target_states) {
        let existing = old.backend(&wanted.name).cloned();
        let backend = existing.unwrap_or_else(|| Rc::new(Backend::new(wanted)));
        backend.update(server, wanted, states);
        backends.push(backend);
    }
    backends
}

impl Settings {
    fn backend(&self, name: &str) -> Option<&Rc<Backend>> {
        self.backends.iter().find(|backend| backend.config().name == name)
    }

    /// The backend for a TLS connection with this server name, if a route names one.
    pub fn backend_for_server_name(&self, name: &str) -> Option<Rc<Backend>> {
        let by_host = self
            .routes
            .iter()
            .filter(|(route, _)| route.path.is_none() && route.headers.is_empty());
        by_host
            .filter(|(route, _)| route.host.as_ref().is_some_and(|host| host_matches(host, name)))
            .find_map(|(_, backend)| backend.clone())
    }
}

/// `pattern` is a host name, or `*.DOMAIN` for the direct subdomains.
pub(super) fn host_matches(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match pattern.strip_prefix("*.") {
        Some(domain) => {
            host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
        }
        None => host.eq_ignore_ascii_case(pattern),
    }
}
