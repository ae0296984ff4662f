//! What this node reports about a network that NICs can be plugged into.

use novacron_model::network::addressing::VXLAN_OVERHEAD;
use novacron_model::network::{NetworkNode, NetworkSpec};
use novacron_model::{Name, Network, Object};
use novacron_network::driver::Inspection;

/// The report on a managed network, from the inspection of its node.
pub(super) fn managed_report(
    node: &Name,
    network: &Object<Network>,
    inspection: &Inspection,
) -> NetworkNode {
    let mtu = network.status.effective_mtu(&network.spec);
    // The network's MTU is about to follow this report, if it can.
    let lowest = network.spec.mtu.unwrap_or_else(|| network.spec.min_mtu());
    let too_large = inspection
        .underlay_mtu
        .filter(|link| lowest + VXLAN_OVERHEAD > *link)
        .map(|link| mtu_problem(mtu, link));
    let problem = inspection.problem.clone().or(too_large);

    NetworkNode {
        reason: problem.map(|problem| format!("on node \"{node}\", {problem}")),
        max_mtu: max_mtu(inspection),
        warnings: warnings(node, &network.spec, inspection),
        ..NetworkNode::ready(node.clone())
    }
}

/// Like [`managed_report`], without the fields that cluster version 4 lacks. The MTU is then fixed.
pub(super) fn managed_report_before_version_5(
    node: &Name,
    network: &Object<Network>,
    inspection: &Inspection,
) -> NetworkNode {
    let mut fixed = network.clone();
    fixed.spec.mtu = Some(network.status.effective_mtu(&network.spec));
    NetworkNode {
        reason: managed_report(node, &fixed, inspection).reason,
        ..NetworkNode::ready(node.clone())
    }
}

fn mtu_problem(mtu: u32, link: u32) -> String {
    let fitting = link.saturating_sub(VXLAN_OVERHEAD);
    format!(
        "large packets are lost: the link to the other nodes has MTU {link}, which allows \
         {fitting} and not {mtu}"
    )
}

/// A single node leaves room for VXLAN too, so that the MTU stays the same when others join.
fn max_mtu(inspection: &Inspection) -> Option<u32> {
    let underlay =
        inspection.underlay_mtu.or(inspection.default_route_mtu)?.saturating_sub(VXLAN_OVERHEAD);
    Some(inspection.default_route_mtu.map_or(underlay, |outbound| outbound.min(underlay)))
}

/// Tenants read these, so they do not name the node's networks.
fn warnings(node: &Name, spec: &NetworkSpec, inspection: &Inspection) -> Vec<String> {
    let subnets = spec.subnet.iter().chain(&spec.subnet6);
    let overlapping = subnets
        .filter(|subnet| inspection.host_networks.iter().any(|other| subnet.overlaps(*other)));
    let mut warnings: Vec<String> = overlapping
        .map(|subnet| {
            format!(
                "{subnet} overlaps a network of node \"{node}\", whose hosts guests cannot reach"
            )
        })
        .collect();

    if inspection.default_route_mtu.is_none() {
        warnings.push(format!("node \"{node}\" has no default route"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn network(spec: &Value) -> Object<Network> {
        let meta = json!({"name": "app", "uid": uuid::Uuid::nil(), "owner": "", "revision": 1,
            "generation": 1, "created": "2026-01-01T00:00:00Z"});
        serde_json::from_value(json!({"meta": meta, "spec": spec, "status": {}})).unwrap()
    }

    #[test]
    fn a_small_link_lowers_the_mtu_or_is_reported() {
        let node = Name::new("a").unwrap();
        let inspection = Inspection {
            default_route_mtu: Some(1500),
            underlay_mtu: Some(1400),
            ..Inspection::default()
        };
        let derived = network(&json!({"kind": "managed", "subnet": "10.1.0.0/24"}));
        let report = managed_report(&node, &derived, &inspection);
        assert_eq!((report.max_mtu, report.reason), (Some(1350), None));
        let fixed = network(&json!({"kind": "managed", "subnet": "10.1.0.0/24", "mtu": 1450}));
        let old = managed_report_before_version_5(&node, &derived, &inspection);
        assert_eq!(old.max_mtu, None);
        for report in [managed_report(&node, &fixed, &inspection), old] {
            assert!(report.ready && report.reason.unwrap().ends_with("allows 1350 and not 1450"));
        }
    }
}
