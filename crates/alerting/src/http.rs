//! Sends a notification to a webhook, Slack or Alertmanager.

use std::time::SystemTime;

use novacron_control::monitoring::notify::Notification;
use novacron_http::{
    Addresses, Policy, Proxy, Redirects, Timeouts, Trust, parse_retry_after, root_cause,
};
use novacron_model::monitoring::alert_route::AlertReceiver;
use novacron_model::{Error, Result};
use reqwest::Client;
use reqwest::header::RETRY_AFTER;

use crate::delivery::{SendError, Target, host};
use crate::{message, now};

const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// Posts the notification in the format of the route's receiver.
pub(crate) async fn send(
    target: &Target<'_>,
    notification: &Notification,
) -> Result<(), SendError> {
    let spec = &target.route.spec;
    let mut url = target.url.clone();
    let body = match spec.receiver {
        AlertReceiver::Slack => message::slack(target, notification),
        AlertReceiver::Alertmanager => {
            let prefix = url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH);
            let path = format!("{prefix}{ALERTMANAGER_PATH}");
            url.set_path(&path);
            message::alertmanager(target, notification, now())
        }
        AlertReceiver::Webhook | AlertReceiver::Email => message::webhook(target, notification),
    };

    let request = client(target).await?.post(url).json(&body);
    let request = match (&spec.username, &target.password) {
        (Some(user), password) => request.basic_auth(user, password.as_ref()),
        (None, Some(token)) => request.bearer_auth(token),
        (None, None) => request,
    };

    // The response's body is never read, so a route cannot be used to fetch data.
    let response = request.send().await.map_err(failed)?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }

    let note = if status.is_redirection() { "; redirects are not followed" } else { "" };
    let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    // With another status, the receiver refuses this notification, and may accept the others.
    let is_busy = matches!(status.as_u16(), 429 | 503);
    let parse = |text| parse_retry_after(text, SystemTime::now());
    Err(SendError {
        message: format!("the receiver returned {status}{note}"),
        retry_after: header.filter(|_| is_busy).and_then(parse),
    })
}

async fn client(target: &Target<'_>) -> Result<Client> {
    let (proxy, addresses) = match target.addresses.clone() {
        Some(addresses) => {
            (Proxy::None, Addresses::Pinned { host: host(&target.url).to_owned(), addresses })
        }
        None => (Proxy::Environment, Addresses::Any),
    };

    let policy = Policy {
        trust: Trust::System,
        proxy,
        addresses,
        redirects: Redirects::None,
        // The caller limits the time of the whole delivery.
        timeouts: Timeouts::default(),
    };

    // Building a client reads the host's CA certificates from disk.
    let built = tokio::task::spawn_blocking(move || policy.client()).await;
    built.map_err(|error| Error::internal(error.to_string()))?.map_err(failed)
}

fn failed(error: reqwest::Error) -> Error {
    Error::unavailable(format!("cannot reach the receiver: {}", root_cause(error)))
}
