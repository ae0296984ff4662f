//! The symptoms of networks, uplinks, floating IPs and load balancers.

use novacron_model::monitoring::problem::ProblemReason::{Blocked, Degraded, Failed};
use novacron_model::network::NetworkState;
use novacron_model::network::balancer::LoadBalancerState;
use novacron_model::network::uplink::UplinkState;
use novacron_model::{FloatingIp, LoadBalancer, Network, Object, SecurityGroup, Uplink};

use super::symptom::Symptom;
use crate::network::balancer::alerts::{DEGRADED, UNAVAILABLE};

pub(super) fn network(network: &Object<Network>) -> Option<Symptom> {
    let symptom = match network.status.state {
        NetworkState::Failed => Symptom::critical(Failed, "has failed"),
        NetworkState::Degraded => Symptom::warning(Degraded, "is degraded"),
        NetworkState::Pending | NetworkState::Ready => return None,
    };
    Some(symptom.because(network.status.reason.as_deref()))
}

pub(super) fn security_group(group: &Object<SecurityGroup>) -> Option<Symptom> {
    let failure = group.status.failure(group.meta.generation)?;
    Some(Symptom::critical(Failed, format!("is not in effect: {failure}")))
}

pub(super) fn uplink(uplink: &Object<Uplink>) -> Option<Symptom> {
    let symptom = match uplink.status.state {
        UplinkState::Failed => Symptom::critical(Failed, "has failed"),
        UplinkState::Degraded => Symptom::warning(Degraded, "is degraded"),
        UplinkState::Changing | UplinkState::Ready => return None,
    };
    Some(symptom.because(uplink.status.reason.as_deref()))
}

pub(super) fn floating_ip(address: &Object<FloatingIp>) -> Option<Symptom> {
    let reason = address.status.reason.as_deref()?;
    Some(Symptom::warning(Blocked, format!("carries no traffic: {reason}")))
}

pub(super) fn load_balancer(balancer: &Object<LoadBalancer>) -> Option<Symptom> {
    let labels = [("load_balancer", balancer.name())];
    let symptom = match balancer.status.state {
        LoadBalancerState::Failed | LoadBalancerState::Unavailable => {
            Symptom::critical(Failed, "is unavailable").alerted_by(&UNAVAILABLE, &labels)
        }
        LoadBalancerState::Degraded => {
            Symptom::warning(Degraded, "is degraded").alerted_by(&DEGRADED, &labels)
        }
        LoadBalancerState::Pending | LoadBalancerState::Ready => return None,
    };
    Some(symptom.because(balancer.status.reason.as_deref()))
}
