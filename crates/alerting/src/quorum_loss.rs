//! Reports the loss of quorum. Every replica does this, because there may be no leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use novacron_control::monitoring::notify::{ALERTMANAGER_INTERVAL, Notification};
use novacron_control::monitoring::quorum_loss;
use novacron_model::monitoring::alert_route::AlertReceiver;
use novacron_model::{AlertRoute, Object, Time};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{Alerting, delivery, now};

/// How long the end of the alert is offered to a receiver that fails.
const RESOLVE_LIMIT: Duration = Duration::from_hours(1);

type Message = (Object<AlertRoute>, Notification);

/// What a replica has reported about the current or the latest loss.
#[derive(Default)]
pub struct QuorumReporter {
    lost_since: Option<Time>,
    regained: Option<Instant>,
    /// The latest accepted message of each route, by the route's uid.
    sent: BTreeMap<Uuid, (Instant, Message)>,
}

impl QuorumReporter {
    /// Sends the notifications that are due. A failed one is repeated at the next call.
    pub async fn report(&mut self, alerting: &Alerting, node: &str, has_quorum: bool) {
        let due = if has_quorum { self.resolutions() } else { self.alerts(alerting, node) };
        let mut attempts = Vec::new();
        for message in due {
            attempts.push(attempt(alerting, message));
        }

        for message in join_all(attempts).await.into_iter().flatten() {
            let uid = message.0.meta.uid;
            if has_quorum {
                self.sent.remove(&uid);
            } else {
                self.sent.insert(uid, (Instant::now(), message));
            }
        }
    }

    fn alerts(&mut self, alerting: &Alerting, node: &str) -> Vec<Message> {
        self.regained = None;
        let since = *self.lost_since.get_or_insert_with(now);
        let mut due = quorum_loss::notifications(&alerting.store.snapshot(), node, since, now());

        due.retain(|(route, _)| {
            let repeat = match route.spec.receiver {
                AlertReceiver::Alertmanager => ALERTMANAGER_INTERVAL,
                _ => route.spec.repeat_interval,
            };
            let sent = self.sent.get(&route.meta.uid);
            sent.is_none_or(|(time, _)| time.elapsed().as_secs() >= repeat.0)
        });
        due
    }

    fn resolutions(&mut self) -> Vec<Message> {
        self.lost_since = None;
        let is_late = self.regained.get_or_insert_with(Instant::now).elapsed() > RESOLVE_LIMIT;
        self.sent.retain(|_, (_, (route, _))| !is_late && !route.spec.skip_resolved);

        let messages = self.sent.values().map(|(_, message)| message.clone());
        messages.map(|(route, firing)| (route, quorum_loss::resolved(firing, now()))).collect()
    }
}

/// Returns the message if its receiver accepted it.
async fn attempt(alerting: &Alerting, message: Message) -> Option<Message> {
    let sending = Box::pin(delivery::send(alerting, &message.0, &message.1));
    let outcome = tokio::time::timeout(alerting.timeout, sending).await;
    if !matches!(outcome, Ok(Ok(()))) {
        tracing::warn!(route = message.0.name(), ?outcome, "cannot report the state of the quorum");
        return None;
    }
    Some(message)
}
