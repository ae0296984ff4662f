//! The events that follow from a proxy's state.

use std::time::Duration;

use novacron_model::monitoring::event::Level;
use novacron_model::network::balancer::{ProxyReport, TargetState};
use novacron_model::{LoadBalancer, Object};
use novacron_proxy::config::Blocked;
use tokio::time::Instant;

/// The shortest time between two ban events, so that a flood cannot flood the event log.
const BAN_EVENT_INTERVAL: Duration = Duration::from_secs(10);

/// The level, kind and text of an event.
pub(super) type EventDraft = (Level, &'static str, String);

/// The events for the difference between the proxy's stored report and a new one. A node's first
/// report causes none, nor does a target that only one of the reports has.
pub(super) fn for_new_report(
    balancer: &Object<LoadBalancer>,
    new: &ProxyReport,
) -> Vec<EventDraft> {
    let Some(old) = balancer.status.current_report() else { return Vec::new() };
    let mut events = Vec::new();

    if old.pid.is_some() && new.pid != old.pid {
        let text = "a new proxy process has taken over".to_owned();
        events.push((Level::Info, "load-balancer.restarted", text));
    }
    if let Some(error) = &new.acme_error
        && new.acme_error != old.acme_error
    {
        events.push((Level::Warning, "load-balancer.certificate_failed", error.clone()));
    }

    for target in balancer.status.selection.iter().flat_map(|selection| &selection.targets) {
        let Some(before) = old.targets.iter().find(|report| report.id == target.id) else {
            continue;
        };
        let Some(after) = new.targets.iter().find(|report| report.id == target.id) else {
            continue;
        };
        if before.health == after.health {
            continue;
        }

        match (before.health, after.health) {
            (_, TargetState::Unhealthy) => {
                let reason = after.reason.as_deref().unwrap_or_default();
                let text = format!("VM \"{}\" is unhealthy: {reason}", target.vm);
                events.push((Level::Warning, "load-balancer.target_unhealthy", text));
            }
            (TargetState::Unhealthy, TargetState::Healthy) => {
                let text = format!("VM \"{}\" is healthy again", target.vm);
                events.push((Level::Info, "load-balancer.target_healthy", text));
            }
            _ => {}
        }
    }
    events
}

/// Summarizes new bans.
#[derive(Default)]
pub(super) struct BanEvents {
    /// The bans at the last event; `None` before the first observation.
    known: Option<Vec<Blocked>>,
    last: Option<Instant>,
}

impl BanEvents {
    /// The event for the bans that are new since the last one. `bans` is sorted by expiry.
    pub fn announce(&mut self, bans: &[Blocked]) -> Option<EventDraft> {
        if self.last.is_some_and(|last| last.elapsed() < BAN_EVENT_INTERVAL) {
            return None;
        }

        let known = self.known.replace(bans.to_vec())?;
        let order = |ban: &Blocked| (ban.until, ban.source.0);
        let mut new =
            bans.iter().filter(|ban| known.binary_search_by_key(&order(ban), order).is_err());
        let first = new.next()?;
        self.last = Some(Instant::now());

        let source = String::from(first.source);
        let reason = first.reason.replace('_', " ");
        let text = match new.count() {
            0 => format!("banned {source} for too many violations ({reason})"),
            more => format!("banned {source} ({reason}) and {more} more sources"),
        };
        Some((Level::Warning, "load-balancer.source_banned", text))
    }
}
