//! The checks for replicated pools. They appear on hosts that have DRBD's tools or a copy.

use std::path::Path;

use novacron_driver_qemu::doctor::{Finding, Verdict};
use novacron_model::storage::replication::PORTS;
use novacron_network::firewall::Firewall;
use novacron_storage::drbd;

pub async fn findings(data_dir: &Path) -> Vec<Finding> {
    let Some(problems) = drbd::diagnose(&data_dir.join(drbd::DIRECTORY)).await else {
        return Vec::new();
    };

    let finding =
        |verdict, sentence, todo| Finding { check: "replication", verdict, sentence, todo };
    let mut findings: Vec<Finding> = problems
        .into_iter()
        .map(|error| finding(Verdict::Warn, error.message, error.hint))
        .collect();
    if findings.is_empty() {
        findings.push(finding(Verdict::Ok, "replicated pools are available".to_owned(), None));
    }

    for firewall in Firewall::active() {
        let sentence = format!(
            "{} is active; it must let other nodes reach the replication ports",
            firewall.name()
        );
        findings.push(finding(Verdict::Ok, sentence, Some(firewall.open_ports_command(&PORTS))));
    }
    findings
}
