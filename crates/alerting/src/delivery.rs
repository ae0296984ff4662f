//! Sends the notifications of all routes, with retries. Routes do not wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_control::monitoring::evaluate;
use novacron_control::monitoring::notify::{self, Notification};
use novacron_model::monitoring::alert::AlertScope;
use novacron_model::monitoring::alert_route::AlertReceiver;
use novacron_model::{AlertRoute, Error, Object, Result};
use novacron_store::{Txn, object};
use reqwest::Url;
use tokio::time::{Instant, MissedTickBehavior};
use uuid::Uuid;

use crate::{Alerting, email, http, now};

const TICK: Duration = Duration::from_secs(1);
/// The delay before a retry starts at one tick and doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_mins(1);
/// A receiver can ask for a longer delay, up to this. Resolved alerts are kept for an hour.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(30);
/// Notifications per route and tick.
const BURST: usize = 10;

/// A route whose latest attempt failed.
#[derive(Clone, Copy)]
struct Backoff {
    /// A route that has been changed is tried again at once.
    generation: u64,
    since: Instant,
    delay: Duration,
}

#[derive(Debug)]
pub(crate) struct SendError {
    pub message: String,
    /// How long the receiver has asked to be left alone.
    pub retry_after: Option<Duration>,
}

impl From<Error> for SendError {
    fn from(error: Error) -> Self {
        Self { message: error.message, retry_after: None }
    }
}

/// Where and how one notification is sent.
pub(crate) struct Target<'a> {
    pub route: &'a Object<AlertRoute>,
    pub url: Url,
    pub password: Option<String>,
    /// For a project's route: the checked addresses of the URL's host, and the only ones to use.
    pub addresses: Option<Vec<std::net::IpAddr>>,
    pub console_url: Option<&'a str>,
}

/// Starts a delivery attempt at each tick for every route that is not busy or backing off.
pub(crate) async fn run(alerting: &Alerting) {
    let mut ticks = tokio::time::interval(TICK.min(alerting.interval));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut failing = BTreeMap::<Uuid, Backoff>::new();
    let mut busy = BTreeSet::<Uuid>::new();
    let mut attempts = FuturesUnordered::new();

    loop {
        tokio::select! {
            Some((uid, backoff)) = attempts.next() => {
                busy.remove(&uid);
                match backoff {
                    Some(backoff) => failing.insert(uid, backoff),
                    None => failing.remove(&uid),
                };
                continue;
            }
            _ = ticks.tick() => {}
        }

        if let Err(error) = alerting.commit(evaluate::maintain).await {
            tracing::debug!(%error, "cannot update the stored alerts");
        }

        let routes = object::list::<AlertRoute>(&alerting.store.snapshot(), None);
        failing.retain(|uid, backoff| {
            routes
                .iter()
                .any(|route| (route.meta.uid, route.meta.generation) == (*uid, backoff.generation))
        });

        for route in routes {
            let backoff = failing.get(&route.meta.uid).copied();
            let waits = backoff.is_some_and(|backoff| backoff.since.elapsed() < backoff.delay);
            // A requested test does not wait for the back-off.
            let has_test = route.status.test != route.status.delivery.tested;
            if (has_test || !waits) && busy.insert(route.meta.uid) {
                attempts.push(attempt(alerting, route, backoff));
            }
        }
    }
}

/// Sends what is due, and returns the route's uid and its next back-off.
async fn attempt(
    alerting: &Alerting,
    route: Object<AlertRoute>,
    backoff: Option<Backoff>,
) -> (Uuid, Option<Backoff>) {
    let Err(error) = Box::pin(send_due(alerting, &route)).await else {
        return (route.meta.uid, None);
    };

    if backoff.is_none() {
        tracing::warn!(
            route = route.name(),
            error = error.message,
            "cannot send a notification; retrying"
        );
    }

    let delay = backoff.map_or(TICK, |backoff| BACKOFF_MAX.min(backoff.delay * 2));
    let delay = delay.max(error.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
    let next = Backoff { generation: route.meta.generation, since: Instant::now(), delay };
    (route.meta.uid, Some(next))
}

/// Sends up to [`BURST`] due notifications of a route, and stores the outcome of each.
async fn send_due(alerting: &Alerting, route: &Object<AlertRoute>) -> Result<(), SendError> {
    let due = notify::due(&alerting.store.snapshot(), route, now())?;

    let mut result = Ok(());
    for notification in due.iter().take(BURST) {
        let limit = alerting.timeout;
        let sent = tokio::time::timeout(limit, send(alerting, route, notification)).await;
        let error = match &sent {
            Ok(outcome) => outcome.as_ref().err().map(|error| error.message.clone()),
            Err(_) => Some(format!("the receiver did not respond within {limit:?}")),
        };

        // The route may have been changed or deleted while the notification was sent.
        let recorded = alerting.commit(|state, time| {
            let routes = object::list::<AlertRoute>(state, None);
            match routes.iter().find(|current| current.meta.uid == route.meta.uid) {
                Some(current) => notify::record(state, current, notification, error.clone(), time),
                None => Ok(Txn::new()),
            }
        });
        recorded.await?;

        let retry_after =
            sent.as_ref().ok().and_then(|outcome| outcome.as_ref().err()?.retry_after);
        if let Some(message) = error {
            result = Err(SendError { message, retry_after });
        }

        // A receiver that rejects one group may accept the others, unless it hangs or is busy.
        if sent.is_err() || retry_after.is_some() {
            break;
        }
    }
    result
}

pub(crate) async fn send(
    alerting: &Alerting,
    route: &Object<AlertRoute>,
    notification: &Notification,
) -> Result<(), SendError> {
    let url = Url::parse(&alerting.keys.open(&route.spec.url)?);
    let url = url.map_err(|error| Error::invalid("spec.url", format!("invalid URL: {error}")))?;
    let password =
        route.spec.password.as_ref().map(|sealed| alerting.keys.open(sealed)).transpose()?;

    let addresses = match route.spec.scope {
        AlertScope::Cluster => None,
        AlertScope::Project => Some(alerting.guard.resolve(host(&url)).await?),
    };

    let console_url = alerting.console_url.as_deref();
    let target = Target { route, url, password, addresses, console_url };
    match route.spec.receiver {
        AlertReceiver::Email => Ok(Box::pin(email::send(&target, notification)).await?),
        _ => Box::pin(http::send(&target, notification)).await,
    }
}

/// The host of a URL, without the brackets of an IPv6 address.
pub(crate) fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}
