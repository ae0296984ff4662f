//! Decides what happens to a request: a backend, a redirect or a response of the proxy's own.

use std::rc::Rc;

use http::request::Parts;
use http::{Method, StatusCode};

use super::exchange::Exchange;
use super::headers::{host, path_and_query};
use crate::config::{BackendProtocol, Route};
use crate::server::backend::Backend;
use crate::server::settings::{Settings, host_matches};

const ACME_PATH: &str = "/.well-known/acme-challenge/";

pub(super) enum Action {
    Forward(Rc<Backend>),
    Redirect(StatusCode, String),
    Respond(StatusCode, String),
}

/// Chooses the first that applies: an ACME challenge, the redirect to HTTPS, a matching route, or
/// the listener's backend. `CONNECT` is refused.
pub(super) fn route(settings: &Settings, exchange: &Exchange, head: &Parts) -> Action {
    if head.method == Method::CONNECT {
        return Action::Respond(
            StatusCode::METHOD_NOT_ALLOWED,
            "CONNECT is not supported\n".into(),
        );
    }

    let token = head.uri.path().strip_prefix(ACME_PATH);
    if let Some(response) = token.and_then(|token| settings.challenges.get(token)) {
        return Action::Respond(StatusCode::OK, response.clone());
    }

    let listener = &exchange.session.connection.listener;
    let is_redirected = listener.config.borrow().redirect_https && !exchange.is_secure();
    if let Some(port) = settings.https_port.filter(|_| is_redirected) {
        let port = if port == 443 { String::new() } else { format!(":{port}") };
        let location =
            format!("https://{}{port}{}", host(&head.headers), path_and_query(&head.uri));
        return Action::Redirect(StatusCode::PERMANENT_REDIRECT, location);
    }

    for (route, backend) in settings.routes.iter().filter(|(route, _)| matches(route, head)) {
        match (backend, &route.redirect) {
            // Such a route is for TLS listeners.
            (Some(backend), _) if backend.config().protocol == BackendProtocol::Tcp => {}
            (Some(backend), _) => return Action::Forward(backend.clone()),
            (None, Some(redirect)) => {
                let status = StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::FOUND);
                // A location that starts with two slashes would name another host.
                let path =
                    format!("/{}", path_and_query(&head.uri).trim_start_matches(['/', '\\']));
                return Action::Redirect(status, redirect.location.replace("{path}", &path));
            }
            (None, None) => {}
        }
    }

    Action::Forward(listener.backend.borrow().clone())
}

fn matches(route: &Route, head: &Parts) -> bool {
    let has_header = |(name, value): (&String, &String)| {
        head.headers.get_all(name.as_str()).iter().any(|sent| sent == value)
    };
    route.host.as_ref().is_none_or(|pattern| host_matches(pattern, host(&head.headers)))
        && route.path.as_ref().is_none_or(|prefix| is_below(head.uri.path(), prefix))
        && route.headers.iter().all(has_header)
}

fn is_below(path: &str, prefix: &str) -> bool {
    let rest = path.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
