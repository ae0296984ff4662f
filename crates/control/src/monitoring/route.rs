//! Admission of alert routes.

use std::net::Ipv6Addr;

use novacron_model::monitoring::alert_route::{AlertReceiver, AlertRouteSpec, AlertRouteStatus};
use novacron_model::request::Draft;
use novacron_model::text::excerpt;
use novacron_model::{AlertRoute, Error, Object, Result, Secret, Time, key};
use novacron_store::{Txn, object};

use super::validate;
use crate::admission::{Admitted, Request, Resource, check_immutable, require_unchanged};

/// Per project.
const ROUTES_MAX: usize = 20;
const RECIPIENTS_MAX: usize = 20;
const WEEK_SECONDS: u64 = 7 * 86_400;

impl Resource for AlertRoute {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        validate::scope(request, draft.spec.scope)?;

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        validate::count::<Self>(request, ROUTES_MAX)?;

        let status = AlertRouteStatus::default();
        let mut route = Object::<Self> { meta, spec: draft.spec, status };
        admit(request, &mut txn, &mut route, None)?;
        request.put_new(&mut txn, &route, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        admit(request, &mut txn, &mut new, Some(old))?;
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }
}

/// Requests a test notification.
pub fn test(request: &mut Request<'_>, route: &Object<AlertRoute>) -> Result<Admitted> {
    let scope = request.scope::<AlertRoute>();
    let mut txn = Txn::new();
    require_unchanged(&mut txn, scope, route);

    // A test is identified by its time, which must differ from the last one whatever the clock
    // says.
    let earliest = Time(route.status.test.map_or(0, |previous| previous.0 + 1));
    let time = request.now.max(earliest);
    let route_key = key::object::<AlertRoute>(scope, route.name());
    object::put_section(&mut txn, request.state, &route_key, "test", &time, Vec::new())?;
    Ok(Admitted::done(txn))
}

/// Validates a route, encrypts its secrets and records its endpoint: the scheme, host and port of
/// its URL, which is otherwise secret.
fn admit(
    request: &Request<'_>,
    txn: &mut Txn,
    route: &mut Object<AlertRoute>,
    old: Option<&Object<AlertRoute>>,
) -> Result<()> {
    let route_key = key::object::<AlertRoute>(request.scope::<AlertRoute>(), route.name());
    let spec = &mut route.spec;
    check(spec)?;

    // A URL that is not given in plain text is the stored one, so its endpoint stays.
    let old_endpoint = old.map_or("", |old| old.status.endpoint.as_str());
    let url = if let Secret::Plain(url) = &spec.url { url.as_str() } else { old_endpoint };
    let endpoint = endpoint(url, spec.receiver)?;
    if endpoint != old_endpoint {
        // A stored password does not carry over to a new endpoint. Otherwise anyone who may edit
        // the route could have it sent to their own server.
        if spec.password.as_ref().is_some_and(|password| !matches!(password, Secret::Plain(_))) {
            let message = "give the password again when the URL's host changes";
            return Err(Error::invalid("spec.password", message));
        }
        object::put_section(txn, request.state, &route_key, "endpoint", &endpoint, Vec::new())?;
    }

    let stored_url = old.map(|old| old.spec.url.clone());
    let url = request.secret("spec.url", Some(spec.url.clone()), stored_url)?;
    spec.url = url.ok_or_else(|| Error::invalid("spec.url", "an alert route needs a URL"))?;

    let stored_password = old.and_then(|old| old.spec.password.clone());
    spec.password = request.secret("spec.password", spec.password.take(), stored_password)?;
    Ok(())
}

/// The scheme, host and port of a receiver's URL. Errors do not quote the URL, which is a secret.
fn endpoint(url: &str, receiver: AlertReceiver) -> Result<String> {
    let schemes: &[&str] = match receiver {
        AlertReceiver::Email => &["smtp", "smtps", "smtp+plain"],
        _ => &["https", "http"],
    };

    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        return Err(Error::invalid("spec.url", "the URL must not contain a user or password")
            .hint("use the fields username and password"));
    }

    // A colon within the brackets of an IPv6 address does not begin a port.
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    let is_valid = schemes.contains(&scheme.as_str())
        && is_host(host)
        && port.is_none_or(|port| port.parse::<u16>().is_ok())
        && !url.contains(|c: char| c.is_whitespace() || c.is_control());
    if !is_valid {
        let hint = format!("write SCHEME://HOST[:PORT] with one of: {}", schemes.join(", "));
        return Err(Error::invalid("spec.url", "the receiver's URL is not valid").hint(hint));
    }

    Ok(format!("{scheme}://{authority}"))
}

/// Whether the text is a name, an IPv4 address, or an IPv6 address in brackets.
fn is_host(text: &str) -> bool {
    if let Some(address) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }

    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Validates the fields of a route other than its URL.
fn check(spec: &AlertRouteSpec) -> Result<()> {
    validate::labels("spec.matchers", &spec.matchers)?;
    validate::label_names("spec.group_by", spec.group_by.iter())?;
    validate::duration("spec.group_wait", spec.group_wait, 0..=1800)?;
    validate::duration("spec.group_interval", spec.group_interval, 1..=1800)?;
    validate::duration("spec.repeat_interval", spec.repeat_interval, 60..=WEEK_SECONDS)?;
    let username = spec.username.as_deref().unwrap_or_default();
    validate::line("spec.username", username, validate::LABEL_BYTES_MAX)?;

    if spec.receiver == AlertReceiver::Email {
        return check_email_fields(spec);
    }
    if spec.from.is_some() || !spec.to.is_empty() {
        return Err(Error::invalid("spec.to", "only an e-mail route has `to` and `from`"));
    }
    Ok(())
}

fn check_email_fields(spec: &AlertRouteSpec) -> Result<()> {
    if !(1..=RECIPIENTS_MAX).contains(&spec.to.len()) {
        let message = format!("an e-mail route needs 1 to {RECIPIENTS_MAX} recipients");
        return Err(Error::invalid("spec.to", message));
    }
    if spec.username.is_some() != spec.password.is_some() {
        let message = "SMTP authentication needs both a user name and a password";
        return Err(Error::invalid("spec.username", message));
    }

    for address in &spec.to {
        check_mailbox("spec.to", address)?;
    }

    let Some(sender) = &spec.from else {
        return Err(Error::invalid("spec.from", "an e-mail route needs a sender"));
    };
    check_mailbox("spec.from", sender)
}

fn check_mailbox(field: &str, address: &str) -> Result<()> {
    let is_plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_alphanumeric() || "-_.+='".contains(c))
    };
    match address.split_once('@') {
        Some((user, domain)) if is_plain(user) && is_plain(domain) && address.len() < 255 => Ok(()),
        _ => Err(Error::invalid(field, format!("\"{}\" is not an address", excerpt(address)))
            .hint("write USER@DOMAIN, without a display name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_host_needs_both_brackets() {
        assert!(endpoint("http://[fd00::1]/hook", AlertReceiver::Webhook).is_ok());
        for bad in ["http://[fd00::1/a", "http://fd00::1:9093", "http://[name]", "http://:80"] {
            assert!(endpoint(bad, AlertReceiver::Webhook).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_endpoint_omits_the_secret_parts_of_a_url() {
        let of = |url| endpoint(url, AlertReceiver::Webhook).ok();
        assert_eq!(of("HTTPS://hooks.example/T0/x?y").unwrap(), "https://hooks.example");
        assert_eq!(of("http://[::1]:9093").unwrap(), "http://[::1]:9093");
        for bad in ["", "example.org", "file:///a", "smtp://a", "http://u:p@a", "http://a:x"] {
            assert_eq!(of(bad), None, "{bad}");
        }
        assert_eq!(of("http://a\\b.example/"), None);
    }
}
