//! The live traffic and the metrics of this node's load balancers.

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::network::balancer::TargetState;
use novacron_model::network::balancer::traffic::{
    AccessLogEntry, BlockedSource, TargetTraffic, Traffic, TrafficQuery,
};
use novacron_model::{Error, LoadBalancer, Object, ProjectName, Result, Time, key};
use novacron_proxy::Status;
use novacron_proxy::config::Blocked;
use novacron_proxy::status::{Counters, DURATION_BUCKETS, LogEntry, LogQuery};
use novacron_store::object;

use super::config::DENY_LIST;
use crate::AgentHandle;

impl AgentHandle {
    /// The live traffic of a load balancer on this node.
    pub async fn traffic(
        &self,
        balancer: &Object<LoadBalancer>,
        query: TrafficQuery,
    ) -> Result<Traffic> {
        let unavailable = |reason: &dyn std::fmt::Display| {
            let name = balancer.name();
            Error::unavailable(format!("the proxy of load balancer \"{name}\" {reason}"))
                .hint(format!("see `novacron lb show {name}`"))
        };

        let status = if self.node.config.host.simulated {
            Status::default()
        } else {
            let proxy = self.node.proxies.lock().get(&balancer.meta.uid).cloned();
            let proxy = proxy.ok_or_else(|| unavailable(&"has not started"))?;
            let limit = usize::try_from(query.log_limit).unwrap_or_default();
            let status = proxy.status(LogQuery { after: query.log_after, limit }).await;
            status.map_err(|error| unavailable(&format!("does not respond: {error}")))?
        };
        Ok(traffic(balancer, status, self.node.now()))
    }

    /// Adds the series of the load balancers on this node.
    pub fn collect_load_balancers(&self, out: &mut Scrape) {
        let state = self.node.store.snapshot();
        for balancer in object::indexed::<LoadBalancer>(&state, key::NODE_INDEX, self.node.name()) {
            let project = balancer.meta.project.as_ref().map_or("", ProjectName::as_str);
            let labels = [("project", project), ("load_balancer", balancer.name())];

            let proxy = self.node.proxies.lock().get(&balancer.meta.uid).cloned();
            let status = proxy.and_then(|proxy| proxy.latest());
            let is_up = status.is_some() || self.node.config.host.simulated;
            out.record("novacron_lb_up", &labels, f64::from(is_up));
            collect_targets(out, &labels, &balancer);

            if let Some(status) = status {
                out.record("novacron_lb_connections", &labels, float(status.open_connections));
                out.record("novacron_lb_blocked_sources", &labels, float(status.bans.len() as u64));
                collect_counters(out, &labels, &status.counters);
            }
        }
    }
}

/// Converts a proxy's status to the form that the API returns.
fn traffic(balancer: &Object<LoadBalancer>, status: Status, now: Time) -> Traffic {
    let Status { counters, open_connections, targets, bans, log, .. } = status;

    // The proxy reports targets by id, and the planner's selection has their names. A target that
    // either of them lacks is left out.
    let planned = balancer.status.selection.iter().flat_map(|selection| &selection.targets);
    let targets = planned.filter_map(|target| {
        let live = targets.iter().find(|live| live.id == target.id)?;
        Some(TargetTraffic {
            vm: target.vm.clone(),
            backend: target.backend.to_string(),
            active: live.active,
            total: live.total,
            failures: live.failures,
        })
    });

    // A source is blocked by an unexpired rule of the spec, or by a ban of the proxy's own.
    let denied =
        balancer.spec.deny.iter().filter(|rule| rule.until.is_none_or(|until| until > now));
    let denied = denied.map(|rule| BlockedSource {
        source: rule.source.clone(),
        reason: DENY_LIST.to_owned(),
        until: rule.until,
    });
    let banned = bans.into_iter().map(|Blocked { source, until, reason }| BlockedSource {
        source: source.into(),
        reason,
        until: until.map(Time),
    });

    // Responses are counted by status class, from 1xx to 5xx.
    let [.., responses_5xx] = counters.responses;
    Traffic {
        time: now,
        open_connections,
        connections: counters.connections,
        requests: counters.responses.iter().sum(),
        errors: responses_5xx,
        retries: counters.retries,
        rejected: counters.rejected.values().sum(),
        received_bytes: counters.received_bytes,
        sent_bytes: counters.sent_bytes,
        targets: targets.collect(),
        blocked: denied.chain(banned).collect(),
        log: log.into_iter().map(log_entry).collect(),
    }
}

fn log_entry(entry: LogEntry) -> AccessLogEntry {
    let LogEntry { sequence, client, method, host, path, status, sent_bytes, .. } = entry;
    AccessLogEntry {
        sequence,
        time: Time(entry.time),
        client,
        method,
        host,
        path,
        status,
        vm: entry.target,
        sent_bytes,
        duration_us: entry.duration_micros,
        rejection_reason: entry.rejection_reason,
    }
}

type Labels<'a> = [(&'a str, &'a str); 2];

fn with_label<'a>(labels: &Labels<'a>, name: &'a str, value: &'a str) -> [(&'a str, &'a str); 3] {
    [labels[0], labels[1], (name, value)]
}

fn collect_targets(out: &mut Scrape, labels: &Labels<'_>, balancer: &Object<LoadBalancer>) {
    for backend in &balancer.spec.backends {
        let labels = with_label(labels, "backend", backend.name.as_str());
        let own = balancer.status.targets.iter().filter(|target| target.backend == backend.name);
        let healthy =
            own.clone().filter(|target| target.state == TargetState::Healthy).count() as u64;
        out.record("novacron_lb_targets", &labels, float(own.count() as u64));
        out.record("novacron_lb_healthy_targets", &labels, float(healthy));
    }

    if let Some(expiry) =
        balancer.status.current_report().and_then(|report| report.certificate_expiry)
    {
        let name = "novacron_lb_certificate_expiry_timestamp_seconds";
        let seconds = float(expiry.since(Time(0)) / 1000);
        out.record(name, labels, seconds);
    }
}

/// Writes a proxy's counters and its histogram of request durations.
fn collect_counters(out: &mut Scrape, labels: &Labels<'_>, counters: &Counters) {
    let requests = counters.responses.iter().sum();
    for (name, value) in [
        ("novacron_lb_connections_total", counters.connections),
        ("novacron_lb_retries_total", counters.retries),
        ("novacron_lb_received_bytes_total", counters.received_bytes),
        ("novacron_lb_sent_bytes_total", counters.sent_bytes),
        ("novacron_lb_request_duration_seconds_count", requests),
    ] {
        out.record(name, labels, float(value));
    }

    // `responses` has one counter for each status class, in this order.
    for (code, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counters.responses) {
        let labels = with_label(labels, "code", code);
        out.record("novacron_lb_requests_total", &labels, float(count));
    }
    for (reason, count) in &counters.rejected {
        let labels = with_label(labels, "reason", reason);
        out.record("novacron_lb_rejected_total", &labels, float(*count));
    }

    let seconds = float(counters.duration_micros) / 1e6;
    out.record("novacron_lb_request_duration_seconds_sum", labels, seconds);

    // `durations` has one count for each bound of `DURATION_BUCKETS`, which are in microseconds. A
    // Prometheus bucket also counts the requests of all buckets below it.
    let name = "novacron_lb_request_duration_seconds_bucket";
    let mut cumulative = 0;
    for (bound, count) in DURATION_BUCKETS.into_iter().zip(counters.durations) {
        cumulative += count;
        let bound = (float(bound) / 1e6).to_string();
        out.record(name, &with_label(labels, "le", &bound), float(cumulative));
    }
    out.record(name, &with_label(labels, "le", "+Inf"), float(requests));
}
