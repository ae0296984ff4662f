//! Judges the measurements of the members' clocks, disks and links, and reads each BMC.

use novacron_client::ApiRequest;
use novacron_client::failure::Result;
use novacron_model::cluster::measurement::{LinkMeasurement, LinkNetwork, MemberMeasurements};
use novacron_model::{Bmc, Member, Object};
use serde_json::json;

use crate::api::{CLUSTER, decode, path};
use crate::report::{Report, list_names};
use crate::{Validator, is_selected};

/// The same limit as that of the alert `clock-skew`.
const CLOCK_SKEW_MAX_MS: u64 = 1000;
/// Every write to the cluster waits for a sync. etcd's guidance for its Raft log is the same.
const SYNC_MEDIAN_MAX_US: u64 = 10_000;
/// Between the rates of Fast Ethernet and Gigabit Ethernet.
const BANDWIDTH_MIN_MBPS: u64 = 200;

/// A member's name, and its measurements.
type Measured = (String, MemberMeasurements);

pub async fn check(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    let mut members = validator.api.list::<Member>(CLUSTER).await?;
    members.retain(|member| is_selected(&validator.spec().nodes, member.name()));

    // One at a time, so that no two measurements share a link.
    let mut measured = Vec::new();
    for member in &members {
        let name = member.name();
        let request = ApiRequest::get(format!("{}/measurements", path::<Member>(CLUSTER, name)));
        match validator.api.send(request).await {
            Ok(response) => measured.push((name.to_owned(), decode(&response.value)?)),
            Err(failure) => {
                let remedy = "check its daemon, and the MTU of its link to the other nodes";
                report.fail_with("links", format!("\"{name}\" was not measured"), &failure, remedy);
            }
        }
    }

    judge_clocks(&measured, report);
    judge_syncs(&measured, report);
    for network in [LinkNetwork::Cluster, LinkNetwork::Data] {
        judge_links(&measured, network, report);
    }
    check_bmcs(validator, &members, report).await
}

fn judge_clocks(measured: &[Measured], report: &mut Report<'_>) {
    let mut offsets: Vec<_> = measured.iter().map(|(_, member)| member.clock_offset_ms).collect();
    if offsets.len() < 2 {
        return report.skip("clocks", "there is no other clock to compare with", "test two nodes");
    }

    // The offsets are relative to this node's clock, which may be the wrong one.
    offsets.sort_unstable();
    let median = offsets[offsets.len() / 2];

    let mut largest_skew = 0;
    for (name, member) in measured {
        let skew = member.clock_offset_ms.abs_diff(median);
        largest_skew = largest_skew.max(skew);
        if skew > CLOCK_SKEW_MAX_MS {
            let direction = if member.clock_offset_ms > median { "ahead of" } else { "behind" };
            let seconds = (skew + 500) / 1000;
            let message = format!("the clock of \"{name}\" is {seconds} s {direction} the others");
            report.fail("clocks", message, "synchronize all hosts with the same NTP servers");
        }
    }

    if largest_skew <= CLOCK_SKEW_MAX_MS {
        report.pass("clocks", format!("all clocks are within {largest_skew} ms of their median"));
    }
}

fn judge_syncs(measured: &[Measured], report: &mut Report<'_>) {
    for (name, member) in measured {
        let Some(sync) = member.store_sync else { continue };
        let message = format!(
            "the store of \"{name}\" syncs in {}, and in {} at worst",
            milliseconds(sync.median_us),
            milliseconds(sync.max_us)
        );

        if sync.median_us > SYNC_MEDIAN_MAX_US {
            report.warn(
                "store",
                message,
                "put its data directory on an SSD that guests do not use",
            );
        } else {
            report.pass("store", message);
        }
    }
}

fn judge_links(measured: &[Measured], network: LinkNetwork, report: &mut Report<'_>) {
    let mut working = Vec::new();
    let mut has_fault = false;
    for (name, member) in measured {
        for link in member.links.iter().filter(|link| link.network == network) {
            has_fault |= !judge_link(name, link, report);
            if link.error.is_none() {
                working.push((name, link));
            }
        }
    }

    let Some(largest_mtu) = working.iter().filter_map(|(_, link)| link.mtu).max() else { return };
    let smaller = working.iter().filter(|(_, link)| link.mtu.is_some_and(|mtu| mtu < largest_mtu));
    let mut smaller: Vec<_> = smaller.map(|(name, _)| name).collect();
    smaller.dedup();

    let network = network.as_str();
    if !smaller.is_empty() {
        let message = format!(
            "the MTU of {} on the {network} network is below the others' {largest_mtu}",
            list_names(&smaller)
        );
        report.warn("links", message, "give all hosts on one network the same MTU");
    } else if !has_fault {
        let slowest = working.iter().filter_map(|(_, link)| link.bandwidth_mbps).min();
        let longest = working.iter().filter_map(|(_, link)| link.round_trip_us).max();
        let message = format!(
            "the {network} network carries at least {} Mbit/s with an MTU of {largest_mtu}, and \
             round trips take at most {}",
            slowest.unwrap_or_default(),
            milliseconds(longest.unwrap_or_default())
        );
        report.pass("links", message);
    }
}

/// Reports the link's fault, and returns whether it has none.
fn judge_link(node: &str, link: &LinkMeasurement, report: &mut Report<'_>) -> bool {
    let ends = format!("\"{node}\" and \"{}\" on the {} network", link.peer, link.network.as_str());

    match (link.round_trip_us, link.bandwidth_mbps, &link.error) {
        (None, _, Some(error)) => {
            let message = format!("there is no connection between {ends}: {error}");
            report.fail("links", message, "check the cables, the VLANs and the firewalls");
        }
        (Some(_), _, Some(error)) => {
            let message =
                format!("small packets pass between {ends}, but a download fails: {error}");
            let remedy = "raise the MTU of the switch ports on that path, or lower the hosts' MTU";
            report.fail("links", message, remedy);
        }
        (_, Some(mbps), None) if mbps < BANDWIDTH_MIN_MBPS => {
            let message = format!("only {mbps} Mbit/s pass between {ends}");
            report.warn("links", message, "check the NICs' negotiated speed, and the hosts' load");
        }
        (_, _, None) => return true,
    }
    false
}

fn milliseconds(microseconds: u64) -> String {
    let tenths = microseconds.div_ceil(100);
    format!("{}.{} ms", tenths / 10, tenths % 10)
}

async fn check_bmcs(
    validator: &Validator,
    members: &[Object<Member>],
    report: &mut Report<'_>,
) -> Result<()> {
    let bmcs = validator.api.list::<Bmc>(CLUSTER).await?;
    let mut readable = Vec::new();
    let mut without_bmc = Vec::new();

    for name in members.iter().map(Object::name) {
        if !bmcs.iter().any(|bmc| bmc.name() == name) {
            without_bmc.push(name);
            continue;
        }

        match validator.api.verb::<Bmc>(CLUSTER, name, "check", &json!({})).await {
            Ok(()) => readable.push(name),
            Err(failure) => {
                let attempt = format!("the BMC of \"{name}\" cannot be read");
                let remedy =
                    "check its address, user and password, and that every voter reaches it";
                report.fail_with("bmc", attempt, &failure, remedy);
            }
        }
    }

    if !readable.is_empty() {
        report.pass("bmc", format!("every voter reads the BMC of {}", list_names(&readable)));
    }
    if !without_bmc.is_empty() {
        let message = format!("no BMC is set for {}", list_names(&without_bmc));
        report.skip("bmc", message, "set one for power fencing (CLI: `novacron node set --help`)");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use novacron_model::cluster::validation::CheckResult;

    use super::*;
    use crate::report::tests::empty_report;

    #[test]
    fn the_measuring_node_is_blamed_for_its_own_wrong_clock() {
        let member = |name: &str, clock_offset_ms| {
            (name.to_owned(), MemberMeasurements { clock_offset_ms, ..Default::default() })
        };
        let mut report = empty_report();
        judge_clocks(&[member("a", 0), member("b", -30_010), member("c", -29_990)], &mut report);

        let [check] = &report.run.checks[..] else { panic!("{:?}", report.run.checks) };
        assert_eq!(check.result, CheckResult::Failed);
        assert_eq!(check.message, "the clock of \"a\" is 30 s ahead of the others");
    }

    #[test]
    fn a_host_with_a_smaller_mtu_is_named() {
        let member = |name: &str, mtu| {
            let link = LinkMeasurement {
                peer: "z".to_owned(),
                network: LinkNetwork::Data,
                round_trip_us: Some(100),
                mtu: Some(mtu),
                bandwidth_mbps: Some(9000),
                error: None,
            };
            (name.to_owned(), MemberMeasurements { links: vec![link], ..Default::default() })
        };
        let mut report = empty_report();
        judge_links(&[member("a", 9000), member("b", 1500)], LinkNetwork::Data, &mut report);

        let [check] = &report.run.checks[..] else { panic!("{:?}", report.run.checks) };
        assert!(check.message.starts_with("the MTU of \"b\" on the data network"), "{check:?}");
    }
}
