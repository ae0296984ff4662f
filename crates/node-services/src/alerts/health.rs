//! The sources of the built-in rules on disks, arrays and clocks, and the series of clocks.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_alerting::{AlertSource, Finding};
use novacron_host::raid::ArrayHealth;
use novacron_host::smart::DiskHealth;
use novacron_model::Result;
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};

use super::HostDirectory;

const SKEW_MAX_MS: u64 = 1000;

pub struct FailingDisks(pub Arc<HostDirectory>);

#[async_trait]
impl AlertSource for FailingDisks {
    async fn findings(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for (node, facts) in self.0.current().await {
            findings.extend(facts.disks.iter().filter_map(|disk| disk_finding(&node, disk)));
        }
        Ok(findings)
    }
}

fn disk_finding(node: &str, disk: &DiskHealth) -> Option<Finding> {
    let problem = match disk.wear_percent {
        _ if !disk.is_healthy => "fails its SMART health check",
        Some(100..) => "has used its rated endurance",
        _ => return None,
    };
    let serial = disk.serial.as_deref().unwrap_or("unknown");
    let summary = format!("disk {} (serial {serial}) of node \"{node}\" {problem}", disk.device);
    Some(Finding::new(summary).label("node", node).label("device", &disk.device))
}

pub struct UnavailableDisks(pub Arc<HostDirectory>);

#[async_trait]
impl AlertSource for UnavailableDisks {
    async fn findings(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for (node, facts) in self.0.current().await {
            for disk in facts.disks.iter().filter(|disk| disk.is_unreadable) {
                findings.push(unavailable_finding(&node, disk, "cannot be read by smartctl"));
            }
            for disk in &facts.missing_disks {
                findings.push(unavailable_finding(&node, disk, "has vanished"));
            }
        }
        Ok(findings)
    }
}

fn unavailable_finding(node: &str, disk: &DiskHealth, problem: &str) -> Finding {
    let device = &disk.device;
    let serial = disk.serial.as_deref().unwrap_or("unknown");
    let summary = format!(
        "disk {device} (serial {serial}) of node \"{node}\" {problem}; if that is intended, run \
         `novacron node forget-disks {node}`"
    );
    Finding::new(summary).label("node", node).label("device", device).label("serial", serial)
}

pub struct DegradedArrays(pub Arc<HostDirectory>);

#[async_trait]
impl AlertSource for DegradedArrays {
    async fn findings(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for (node, facts) in self.0.current().await {
            for ArrayHealth { name, problem } in facts.arrays {
                let Some(problem) = problem else { continue };
                let summary = format!("array {name} of node \"{node}\" {problem}");
                findings.push(Finding::new(summary).label("node", &node).label("array", name));
            }
        }
        Ok(findings)
    }
}

pub struct ClockSkew(pub Arc<HostDirectory>);

#[async_trait]
impl AlertSource for ClockSkew {
    async fn findings(&self) -> Result<Vec<Finding>> {
        // Asking for the facts also measures the clocks.
        self.0.current().await;

        let finding = |(node, offset): (String, i64)| {
            let direction = if offset > 0 { "ahead of" } else { "behind" };
            let seconds = seconds(offset).abs();
            let summary = format!(
                "the clock of node \"{node}\" is {seconds:.0} s {direction} the others; check NTP"
            );
            Finding::new(summary).label("node", node)
        };

        let offsets = from_median(self.0.clock_offsets()).into_iter();
        Ok(offsets.filter(|(_, offset)| offset.unsigned_abs() > SKEW_MAX_MS).map(finding).collect())
    }
}

#[async_trait]
impl MetricSource for ClockSkew {
    async fn collect(&self, out: &mut Scrape) {
        for (node, offset) in from_median(self.0.clock_offsets()) {
            out.record("novacron_node_clock_offset_seconds", &[("node", &node)], seconds(offset));
        }
    }
}

fn seconds(millis: i64) -> f64 {
    let size = float(millis.unsigned_abs()) / 1000.0;
    if millis < 0 { -size } else { size }
}

/// Makes offsets from this node's clock relative to the median, since this clock may be the wrong
/// one. Of two middle values, the one nearer to this clock counts.
fn from_median(mut offsets: Vec<(String, i64)>) -> Vec<(String, i64)> {
    offsets.sort_by_key(|(_, offset)| *offset);
    let middle = [offsets.len().saturating_sub(1) / 2, offsets.len() / 2];
    let candidates = middle.into_iter().filter_map(|index| Some(offsets.get(index)?.1));
    let median = candidates.min_by_key(|offset| offset.unsigned_abs()).unwrap_or(0);

    offsets.into_iter().map(|(node, offset)| (node, offset.saturating_sub(median))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measuring_node_is_blamed_if_the_others_agree() {
        let offsets =
            |list: &[(&str, i64)]| list.iter().map(|&(node, ms)| (node.into(), ms)).collect();
        let three = from_median(offsets(&[("own", 0), ("b", -5000), ("c", -5010)]));
        assert_eq!(three, offsets(&[("c", -10), ("b", 0), ("own", 5000)]));
        let two = offsets(&[("b", -5000), ("own", 0)]);
        assert_eq!(from_median(two.clone()), two);
    }
}
