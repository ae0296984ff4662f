//! The source of the built-in rule `quorum-at-risk`.

use async_trait::async_trait;
use novacron_alerting::{AlertSource, Finding};
use novacron_api::Cluster;
use novacron_cluster::ReplicaClusterApi;
use novacron_model::{ClusterView, Result};

pub struct QuorumAtRisk(pub ReplicaClusterApi);

#[async_trait]
impl AlertSource for QuorumAtRisk {
    async fn findings(&self) -> Result<Vec<Finding>> {
        Ok(quorum_findings(&self.0.view().await))
    }

    /// The heartbeats of a new leader show which voters it reaches. A warm-up would keep the pending
    /// alert for its predecessor, long after that one has restarted.
    fn needs_warm_up(&self) -> bool {
        false
    }
}

/// One finding for each unreachable voter, if the quorum tolerates no further failure. With a shared
/// one, the short restarts of a rolling update would look like one long outage.
fn quorum_findings(view: &ClusterView) -> Vec<Finding> {
    if view.tolerates > 0 {
        return Vec::new();
    }

    let voters = view.members.iter().filter(|member| member.voter);
    let unreachable = voters.filter(|voter| voter.reachable == Some(false));
    let finding = |name: &str| {
        let summary =
            format!("node \"{name}\" cannot be reached; losing another voter stops the cluster");
        // Not `node`, because a silence for one node must not hide a risk to the whole cluster.
        Finding::new(summary).label("voter", name)
    };
    unreachable.map(|voter| finding(&voter.name)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The `voter` label of each finding. The cluster also has the worker `w`.
    fn reported_nodes(voters: &[&str], unreachable: &[&str]) -> Vec<String> {
        let member = |(name, number): (&&str, u64)| {
            let member = json!({
                "name": name, "number": number, "role": "auto", "voter": voters.contains(name),
                "leader": number == 1, "reachable": !unreachable.contains(name),
            });
            serde_json::from_value(member).unwrap()
        };
        let members = voters.iter().chain(&["w"]).zip(1..).map(member).collect();

        let findings = quorum_findings(&ClusterView::of(None, 1, members));
        findings.iter().map(|finding| finding.labels["voter"].clone()).collect()
    }

    #[test]
    fn each_unreachable_voter_has_its_own_alert() {
        assert_eq!(reported_nodes(&["a", "b", "c"], &["b"]), ["b"]);
        assert_eq!(reported_nodes(&["a", "b", "c"], &["c", "w"]), ["c"]);
        assert_eq!(reported_nodes(&["a", "b", "c", "d", "e"], &["d", "e"]), ["d", "e"]);
    }

    #[test]
    fn only_the_last_tolerated_failure_of_a_voter_is_reported() {
        assert!(reported_nodes(&["a", "b", "c", "d", "e"], &["e"]).is_empty());
        assert!(reported_nodes(&["a", "b"], &["w"]).is_empty());
    }
}
