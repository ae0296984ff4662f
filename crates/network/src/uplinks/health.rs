//! Assesses whether an uplink's links carry traffic.

use novacron_model::Error;
use novacron_model::network::uplink::{BondMode, UplinkLink, UplinkMode};
use novacron_model::status_reason::LACP_UNANSWERED;

use super::inventory::{HostLink, Inventory};
use super::layout::{Layout, LinkNames};

/// The partner's address in a bond whose switch sends no LACP frames.
const NO_PARTNER: &str = "00:00:00:00:00:00";

/// The state of the links, and what is wrong with them. `failure` is that of their last repair.
pub(super) fn assess(
    uplink: &str,
    layout: &Layout,
    inventory: &Inventory,
    failure: Option<Error>,
) -> (UplinkLink, Option<String>) {
    let names = LinkNames::new(uplink);
    let Some(trunk) = layout.trunk(&names) else { return (UplinkLink::Unused, None) };

    let master = (layout.mode == UplinkMode::Bridge).then(|| layout.master(&names));
    let nic_problem = |name: &String| match inventory.get(name) {
        None => Some(format!("NIC {name} does not exist")),
        Some(nic) if nic.master != master => Some(format!("NIC {name} is used by other software")),
        Some(nic) if !nic.has_carrier() => Some(format!("NIC {name} has no link")),
        Some(_) => None,
    };
    let mut problems: Vec<String> = layout.settings.nics.iter().filter_map(nic_problem).collect();
    let working = layout.settings.nics.len() - problems.len();

    let trunk = inventory.get(&trunk).filter(|trunk| trunk.has_carrier());
    let is_up = working > 0 && trunk.is_some() && inventory.get(&names.segment(None)).is_some();
    if is_up && layout.bond() == Some(BondMode::Lacp) {
        problems.extend(trunk.and_then(|bond| lacp_problem(bond, working)));
    }
    problems.extend(failure.map(|error| error.message));

    match (is_up, problems.is_empty()) {
        (true, true) => (UplinkLink::Up, None),
        (true, false) => (UplinkLink::Degraded, Some(problems.join("; "))),
        (false, true) => (UplinkLink::Down, Some("the bond has no link".to_owned())),
        (false, false) => (UplinkLink::Down, Some(problems.join("; "))),
    }
}

fn lacp_problem(bond: &HostLink, working: usize) -> Option<String> {
    let aggregator = &bond.details()["ad_info"];
    if aggregator["partner_mac"].as_str().is_none_or(|partner| partner == NO_PARTNER) {
        return Some(LACP_UNANSWERED.to_owned());
    }

    let ports = aggregator["num_ports"].as_u64()?;
    (ports < working as u64)
        .then(|| format!("only {ports} of {working} NICs are in the switch's LACP group"))
}
