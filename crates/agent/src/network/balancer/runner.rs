//! Reconciles one load balancer with its proxy, and reports health, draining and bans.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::monitoring::event::Level;
use novacron_model::network::balancer::target::{Target, TargetMode, TargetReport};
use novacron_model::network::balancer::{
    ACCEPTED, AcceptedSpec, LoadBalancerSpec, ProxyReport, TargetState,
};
use novacron_model::{Code, Error, LoadBalancer, Object, Result, Time};
use novacron_proxy::acme::Directory;
use novacron_proxy::certificate::{self, Validity};
use novacron_proxy::status::Health;
use novacron_proxy::{Config, Status};
use novacron_store::version::BALANCER_TARGET_TLS;
use novacron_store::{Key, Snapshot, object};
use tokio::time::Instant;

use super::certificates::Certificates;
use super::config::{self, Inputs};
use super::host::{Applied, Proxy};
use super::proxies::POLL_INTERVAL;
use super::{commit, events, report_txn};
use crate::node::Node;
use crate::report;

/// The polling interval while a VM or a client waits for the proxy.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the proxy may fail to respond before that is reported.
const FAILURES_MAX: u32 = 5;

/// The inputs of one pass.
pub(super) struct Context<'a> {
    pub node: &'a Node,
    pub state: &'a Snapshot,
    pub key: &'a Key,
    pub balancer: &'a Object<LoadBalancer>,
}

pub(super) struct Runner {
    proxy: Arc<Proxy>,
    certificates: Certificates,
    /// Since when each target that is not active has had its mode, by id.
    leaving: BTreeMap<String, (TargetMode, Instant)>,
    bans: events::BanEvents,
    /// Consecutive passes in which the proxy did not respond.
    failures: u32,
    /// In seconds.
    drain_timeout: u64,
    /// The report of the last pass if its spec was refused, even if storing that has failed.
    refusal: Option<ProxyReport>,
}

impl Runner {
    pub fn new(proxy: Arc<Proxy>, acme: Option<Directory>) -> Self {
        Self {
            proxy,
            certificates: Certificates::new(acme),
            leaving: BTreeMap::new(),
            bans: events::BanEvents::default(),
            failures: 0,
            drain_timeout: 30,
            refusal: None,
        }
    }

    pub fn remove(&self) -> impl Future<Output = std::io::Result<()>> + use<> {
        let (proxy, timeout) = (self.proxy.clone(), self.drain_timeout);
        async move { proxy.remove(timeout).await }
    }

    /// Returns the time until the next pass.
    pub async fn reconcile(
        &mut self,
        node: &Node,
        state: &Snapshot,
        key: &Key,
        balancer: &Object<LoadBalancer>,
    ) -> Result<Duration> {
        let context = Context { node, state, key, balancer };
        // Both are planned after the spec, and a stale address would make a new spec fail.
        let placement = balancer.status.placement.as_ref();
        let placement = placement.filter(|it| it.generation == balancer.meta.generation);
        let (Some(placement), Some(selection)) = (placement, &balancer.status.selection) else {
            return Ok(POLL_INTERVAL);
        };
        if let Some(refusal) = self.final_refusal(&context)? {
            store_report(&context, &refusal, events::between(balancer, &refusal)).await?;
            return Ok(POLL_INTERVAL);
        }
        self.refusal = None;
        self.drain_timeout = balancer.spec.drain_timeout.0;
        let address = placement.address.parse().map_err(|_| Error::internal("invalid address"))?;
        let certificates = self.certificates.load(&context).await?;
        let challenges = self.certificates.challenges.clone();
        let inputs = Inputs { address, targets: &selection.targets, certificates, challenges };
        let config = config::build(&balancer.spec, inputs)?;
        let mut report = self.base_report(&context, &config);
        let mut new_events = Vec::new();
        match self.proxy.apply(config.clone()).await {
            Ok(Applied { status, firewall_error }) => {
                self.failures = 0;
                report.targets = self.target_reports(&selection.targets, &config, &status);
                report.selection_version = selection.version;
                (report.pid, report.firewall_error) = (Some(status.pid), firewall_error);
                new_events.extend(self.bans.announce(&status.bans));
                Box::pin(self.certificates.advance(&context)).await;
            }
            Err(novacron_proxy::Error::Refused(reason)) => {
                let message = format!("{reason} (node \"{}\")", node.name());
                report.error =
                    Some(Error::conflict(message).hint("choose another port or address; once this one is usable, any change tries it again"));
                self.refusal = Some(report.clone());
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures < FAILURES_MAX {
                    return Ok(FAST_POLL_INTERVAL);
                }
                report.error = Some(Error::unavailable(error.to_string()));
            }
        }
        report.acme_error.clone_from(&self.certificates.error);
        new_events.extend(events::between(balancer, &report));
        store_report(&context, &report, new_events).await?;
        let is_busy = is_waiting(&selection.targets, &report) || self.certificates.is_ordering();
        Ok(if is_busy && report.error.is_none() { FAST_POLL_INTERVAL } else { POLL_INTERVAL })
    }

    /// The refusal of a spec that has never worked. Another attempt could take the port of a
    /// program that is just restarting.
    fn final_refusal(&self, context: &Context<'_>) -> Result<Option<ProxyReport>> {
        let balancer = context.balancer;
        let report = self.refusal.as_ref().or(balancer.status.current_report());
        let Some(report) = report.filter(|report| {
            report.observed_generation == balancer.meta.generation
                && report.error.as_ref().is_some_and(|error| error.code == Code::Conflict)
        }) else {
            return Ok(None);
        };
        let accepted =
            object::section::<AcceptedSpec>(context.state, context.key.as_str(), ACCEPTED)?;
        let has_worked = accepted.is_some_and(|accepted| {
            let ports = |spec: &LoadBalancerSpec| {
                (spec.listeners.clone(), spec.address, spec.floating_ip.clone(), spec.node.clone())
            };
            ports(&accepted.spec) == ports(&balancer.spec)
        });
        Ok((!has_worked).then(|| report.clone()))
    }

    /// The report if the configuration cannot be applied, apart from the error.
    fn base_report(&self, context: &Context<'_>, config: &Config) -> ProxyReport {
        let previous = context.balancer.status.current_report();
        let expiries = config.certificates.iter().filter_map(|it| Validity::of(&it.chain));
        ProxyReport {
            node: context.node.config.node.clone(),
            observed_generation: context.balancer.meta.generation,
            error: None,
            selection_version: previous.map_or(0, |it| it.selection_version),
            pid: previous.and_then(|it| it.pid),
            targets: previous.map(|it| it.targets.clone()).unwrap_or_default(),
            certificate_expiry: expiries.map(|validity| Time(validity.not_after)).min(),
            certificate_warnings: certificate_warnings(context.node, config),
            acme_error: self.certificates.error.clone(),
            firewall_error: None,
        }
    }

    fn target_reports(
        &mut self,
        targets: &[Target],
        config: &Config,
        status: &Status,
    ) -> Vec<TargetReport> {
        let is_unchanged =
            |id: &String, mode| targets.iter().any(|it| it.id == *id && it.mode == mode);
        self.leaving.retain(|id, (mode, _)| is_unchanged(id, *mode));
        let mut reports = Vec::new();
        for target in targets {
            let Some(live) = status.targets.iter().find(|it| it.id == target.id) else { continue };
            let mut configured = config.backends.iter().flat_map(|backend| &backend.targets);
            let endpoint =
                configured.find(|it| it.id == target.id).and_then(|it| it.endpoint.as_ref());
            let drained = target.mode != TargetMode::Active && {
                let since = self.leaving.entry(target.id.clone());
                let (_, since) = since.or_insert_with(|| (target.mode, Instant::now()));
                live.active == 0
                    || since.elapsed().as_secs() >= self.drain_timeout
                    || can_migrate_undrained(target, targets, status)
            };
            let unresolved = "the guest's address on its bridge is not known yet";
            let unresolved =
                (endpoint.is_none() && target.endpoint.is_some()).then_some(unresolved);
            reports.push(TargetReport {
                id: target.id.clone(),
                health: match live.health {
                    Health::Pending => TargetState::Pending,
                    Health::Healthy => TargetState::Healthy,
                    Health::Unhealthy => TargetState::Unhealthy,
                },
                address: endpoint.map(|endpoint| endpoint.address.to_string()),
                reason: unresolved.map(str::to_owned).or_else(|| live.reason.clone()),
                drained,
            });
        }
        reports
    }
}

fn certificate_warnings(node: &Node, config: &Config) -> Vec<String> {
    if !node.has_version(BALANCER_TARGET_TLS) {
        return Vec::new();
    }
    let chains = config.certificates.iter().map(|certificate| &certificate.chain);
    chains.flat_map(|chain| certificate::warnings(chain, node.now().0)).collect()
}

/// Whether a migration need not wait for a target's open connections: they survive it unless they
/// go through a port forward, and they never end if the target is its backend's last.
fn can_migrate_undrained(target: &Target, targets: &[Target], status: &Status) -> bool {
    let is_healthy = |other: &Target| {
        status.targets.iter().any(|it| it.id == other.id && it.health == Health::Healthy)
    };
    let is_alternative = |it: &Target| {
        it.backend == target.backend && it.mode == TargetMode::Active && is_healthy(it)
    };
    let is_forwarded = target.endpoint.as_ref().is_some_and(|it| it.network.is_none());
    target.mode == TargetMode::Migrating && !(is_forwarded && targets.iter().any(is_alternative))
}

/// Whether a target is about to be drained or to pass its first check.
fn is_waiting(targets: &[Target], report: &ProxyReport) -> bool {
    let is_open = |(target, report): (&Target, &TargetReport)| match target.mode {
        TargetMode::Active => report.health == TargetState::Pending && report.address.is_some(),
        _ => !report.drained,
    };
    targets.iter().zip(&report.targets).any(is_open)
}

async fn store_report(
    context: &Context<'_>,
    proxy: &ProxyReport,
    new_events: Vec<(Level, &'static str, String)>,
) -> Result<()> {
    let Context { node, state, key, balancer } = *context;
    if balancer.status.proxy.as_ref() == Some(proxy) && new_events.is_empty() {
        return Ok(());
    }
    let mut txn = report_txn(state, key, proxy)?;
    for (level, kind, text) in new_events {
        let text = format!("load balancer \"{}\": {text}", balancer.name());
        report::add_event(&mut txn, node, balancer, level, kind, text)?;
    }
    commit(node, txn).await
}
