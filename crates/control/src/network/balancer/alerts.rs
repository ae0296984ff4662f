//! The built-in alert rules for load balancers.

use novacron_model::monitoring::alert::Severity;
use novacron_model::network::balancer::LoadBalancerState;
use novacron_model::{LoadBalancer, Object, ProjectName, Seconds, Time};
use novacron_store::{Snapshot, object};

use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

/// A certificate of 90 days is renewed 30 days before it expires.
const EXPIRY_WARNING: Seconds = Seconds(14 * 86_400);

pub(crate) const UNAVAILABLE: BuiltIn = BuiltIn {
    name: "lb-unavailable",
    description: "A load balancer has failed, or has a backend without a healthy target.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::State(|state, _| {
        in_state(state, &[LoadBalancerState::Unavailable, LoadBalancerState::Failed])
    }),
};

pub(crate) const DEGRADED: BuiltIn = BuiltIn {
    name: "lb-degraded",
    description: "A load balancer has an unhealthy target, a lost node or a failed ACME order.",
    severity: Severity::Warning,
    pending: Seconds(300),
    check: Check::State(|state, _| in_state(state, &[LoadBalancerState::Degraded])),
};

pub(crate) const CERTIFICATE_EXPIRY: BuiltIn = BuiltIn {
    name: "lb-certificate-expiry",
    description: "A certificate of a load balancer expires within 14 days.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::State(expiring_certificates),
};

pub(crate) const ERROR_RATE: BuiltIn = BuiltIn {
    name: "lb-error-rate",
    description: "More than 5 % of a load balancer's responses have a 5xx status.",
    severity: Severity::Warning,
    pending: Seconds(300),
    check: Check::Query {
        expr: "sum by (project, load_balancer) \
               (rate(novacron_lb_requests_total{code=\"5xx\"}[5m])) \
               / sum by (project, load_balancer) (rate(novacron_lb_requests_total[5m])) > 0.05",
        summary: "more than 5 % of the responses of load balancer {{ $labels.load_balancer }} fail",
    },
};

pub(crate) const FLOOD: BuiltIn = BuiltIn {
    name: "lb-flood",
    description: "A load balancer rejects more than 100 connections or requests per second.",
    severity: Severity::Warning,
    pending: Seconds(60),
    check: Check::Query {
        expr: "sum by (project, load_balancer) (rate(novacron_lb_rejected_total[2m])) > 100",
        summary: "load balancer {{ $labels.load_balancer }} is rejecting a flood",
    },
};

fn finding(balancer: &Object<LoadBalancer>, problem: &str) -> Finding {
    let project = balancer.meta.project.as_ref().map_or("", ProjectName::as_str);
    let finding = Finding::new(format!("load balancer \"{}\": {problem}", balancer.name()));
    finding.label("load_balancer", balancer.name()).in_project(project)
}

fn in_state(state: &Snapshot, states: &[LoadBalancerState]) -> Vec<Finding> {
    let all = object::list::<LoadBalancer>(state, None);
    let affected = all.iter().filter(|balancer| states.contains(&balancer.status.state));
    affected
        .map(|balancer| finding(balancer, balancer.status.reason.as_deref().unwrap_or_default()))
        .collect()
}

fn expiring_certificates(state: &Snapshot, now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for balancer in object::list::<LoadBalancer>(state, None) {
        if let Some(report) = balancer.status.current_report()
            && let Some(expiry) = report.certificate_expiry
            && expiry < now.plus(EXPIRY_WARNING)
        {
            findings.push(finding(&balancer, &format!("a certificate expires at {expiry}")));
        }
    }
    findings
}
