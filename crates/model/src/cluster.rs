//! Cluster status: members, leader, quorum and failure tolerance.

pub mod bmc;
pub mod ca;
pub mod condition;
pub mod ha;
pub mod host;
pub mod join_string;
pub mod join_token;
pub mod keyring;
pub mod lease;
pub mod measurement;
pub mod member;
pub mod node;
pub mod settings;
pub mod shutdown;
pub mod update;
pub mod validation;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::cluster::member::MemberRole;

/// Response of `GET /v1/cluster`: the cluster as the responding node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    /// Immutable cluster id; absent until one is assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Uuid>,
    /// The leader node; absent if there is none or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The Raft term; increases with every election.
    pub term: u64,
    /// Sorted by member number.
    pub members: Vec<MemberView>,
    /// Number of voters.
    pub voters: u64,
    /// Number of further voter failures that the cluster tolerates without losing quorum.
    pub tolerates: u64,
    /// One sentence on quorum health and the recommended action.
    pub summary: String,
    /// Absent if this node does not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<ClusterVersion>,
}

/// The cluster version: the format of stored data and of messages between members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterVersion {
    /// The version in use. A binary that does not support it cannot participate.
    pub active: u32,
    /// The newest version that any member supports.
    pub newest: u32,
    /// Members that must be upgraded before `newest` can be activated.
    pub behind: Vec<String>,
    /// One-sentence summary.
    pub summary: String,
}

impl ClusterVersion {
    pub fn of(active: u32, newest: u32, behind: Vec<String>) -> Self {
        let next = match behind.as_slice() {
            _ if newest == active => String::new(),
            [] => format!("; every member is ready for version {newest}"),
            [one] => format!("; version {newest} waits for node \"{one}\""),
            [one, more @ ..] => {
                format!("; version {newest} waits for node \"{one}\" and {} more", more.len())
            }
        };
        Self { active, newest, behind, summary: format!("version {active} is active{next}") }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// The name of the member's node.
    pub name: String,
    /// The member's Raft ID, which is never reused.
    pub number: u64,
    /// `HOST:PORT` at which other nodes reach the member; may be empty in a single-node cluster.
    #[serde(default)]
    pub address: String,
    /// The member's configured role. `voter` shows whether it votes now.
    pub role: MemberRole,
    /// Whether the member currently votes.
    pub voter: bool,
    /// Whether the member is the Raft leader.
    pub leader: bool,
    /// Absent if this node does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reachable: Option<bool>,
    /// Number of log entries that the member has yet to receive. Only the leader knows it, once
    /// the member has answered it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The member has not rejoined since the cluster was recovered, which blocks all VM starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaited: bool,
    /// The disk of the member's store is full, so it accepts only deletions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
}

impl ClusterView {
    /// Builds the view, deriving leader, quorum and summary from the members.
    pub fn of(id: Option<Uuid>, term: u64, mut members: Vec<MemberView>) -> Self {
        members.sort_by_key(|member| member.number);
        let quorum = Quorum::of(&members);
        Self {
            id,
            leader: members.iter().find(|member| member.leader).map(|leader| leader.name.clone()),
            term,
            voters: quorum.voters.len() as u64,
            tolerates: quorum.tolerated().unwrap_or(0) as u64,
            summary: after_recovery(&members, summary(&members)),
            members,
            version: None,
        }
    }
}

/// Prefixes the summary with the members that block VM starts after a recovery.
fn after_recovery(members: &[MemberView], summary: String) -> String {
    let awaited = members.iter().filter(|member| member.awaited);
    let awaited: Vec<&str> = awaited.map(|member| member.name.as_str()).collect();
    match awaited.as_slice() {
        [] => summary,
        names => format!(
            "the cluster was recovered: no VM starts until {} came back or was fenced; {summary}",
            nodes(names, "and")
        ),
    }
}

/// The voters, and those of them that are unreachable.
struct Quorum<'a> {
    voters: Vec<&'a str>,
    lost: Vec<&'a str>,
}

impl<'a> Quorum<'a> {
    fn of(members: &'a [MemberView]) -> Self {
        let voters = members.iter().filter(|member| member.voter);
        let lost = voters.clone().filter(|member| member.reachable == Some(false));
        Self {
            lost: lost.map(|member| member.name.as_str()).collect(),
            voters: voters.map(|member| member.name.as_str()).collect(),
        }
    }

    fn reachable(&self) -> usize {
        self.voters.len() - self.lost.len()
    }

    fn needed(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Number of further failures tolerated; `None` if quorum is lost.
    fn tolerated(&self) -> Option<usize> {
        self.reachable().checked_sub(self.needed())
    }
}

/// Describes quorum health and the recommended action.
pub fn summary(members: &[MemberView]) -> String {
    let quorum = Quorum::of(members);
    let Some(tolerated) = quorum.tolerated() else { return no_quorum_summary(&quorum) };
    if let Some(summary) = full_disk_summary(members) {
        return summary;
    }
    if let [_] = members {
        return "one node; add two more (or one and a witness) to survive the loss of one".into();
    }

    let text = match (quorum.lost.as_slice(), tolerated) {
        ([], 0) => no_tolerance_summary(&quorum.voters, members.len()),
        ([], tolerated) => format!(
            "quorum is healthy: tolerates the failure of {} of {} voters",
            spell_number(tolerated),
            quorum.voters.len()
        ),
        (lost, 0) => format!(
            "{} cannot be reached; losing another voter stops the cluster",
            nodes(lost, "and")
        ),
        (lost, tolerated) => format!(
            "{} cannot be reached; quorum tolerates the failure of {} of the other {} voters",
            nodes(lost, "and"),
            spell_number(tolerated),
            quorum.reachable(),
        ),
    };

    let unreachable =
        members.iter().filter(|member| !member.voter && member.reachable == Some(false));
    let unreachable: Vec<&str> = unreachable.map(|member| member.name.as_str()).collect();
    match unreachable.as_slice() {
        [] => text,
        unreachable => {
            format!("{text}; non-voting {} cannot be reached", nodes(unreachable, "and"))
        }
    }
}

/// The summary while a voter's disk is full.
fn full_disk_summary(members: &[MemberView]) -> Option<String> {
    let full = members.iter().filter(|member| member.voter && member.disk_full);
    let names: Vec<&str> = full.clone().map(|member| member.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    let effect = if full.clone().any(|member| member.leader) {
        "the cluster accepts only deletions, and no VM fails over"
    } else {
        "a voter stops once its reserve is used up"
    };
    Some(format!(
        "the data directory is full on {}: {effect}; free space there",
        nodes(&names, "and")
    ))
}

/// The summary when quorum is lost.
fn no_quorum_summary(quorum: &Quorum<'_>) -> String {
    let reachable = quorum.reachable();
    let all = quorum.voters.len();
    let needed = quorum.needed();
    if all == 0 {
        return "no quorum: the cluster has no voters, so nothing can be changed".into();
    }

    let back = match needed - reachable {
        1 => format!("{} is back", nodes(&quorum.lost, "or")),
        more => format!("{} of {} are back", spell_number(more), nodes(&quorum.lost, "and")),
    };
    format!(
        "only {reachable} of {all} voters can be reached and {needed} are needed: nothing can be \
         changed until {back}"
    )
}

/// The summary when no voter failure is tolerated.
fn no_tolerance_summary(voters: &[&str], members: usize) -> String {
    let advice = match (voters.len(), members) {
        (_, ..=2) => "add a third node or a witness",
        (1, _) => "promote two more nodes to voters",
        _ => "promote a third node to voter",
    };
    format!("losing {} stops the cluster; {advice}", nodes(voters, "or"))
}

/// `node "a"`, `node "a" or "b"`, `nodes "a", "b" and "c"`.
fn nodes(names: &[&str], last: &str) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("\"{name}\"")).collect();
    match quoted.split_last() {
        None => String::new(),
        Some((only, [])) => format!("node {only}"),
        Some((end, rest)) => {
            let noun = if last == "and" { "nodes" } else { "node" };
            format!("{noun} {} {last} {end}", rest.join(", "))
        }
    }
}

fn spell_number(number: usize) -> String {
    match number {
        1 => "one".to_owned(),
        2 => "two".to_owned(),
        3 => "three".to_owned(),
        more => more.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `A` is a voter, `a` a non-voter; a trailing `!` marks it unreachable.
    fn members(text: &str) -> Vec<MemberView> {
        let mut members: Vec<MemberView> = Vec::new();
        for letter in text.chars() {
            if letter == '!' {
                let last = members.last_mut().unwrap();
                last.reachable = Some(false);
                continue;
            }
            let name = letter.to_ascii_lowercase().to_string();
            let (number, voter) = (members.len() as u64 + 1, letter.is_ascii_uppercase());
            members.push(MemberView { name, number, voter, ..MemberView::default() });
        }
        members
    }

    #[test]
    fn summary_describes_failure_tolerance() {
        for (cluster, expected) in [
            ("A", "one node; add two more (or one and a witness) to survive the loss of one"),
            ("AB", r#"losing node "a" or "b" stops the cluster; add a third node or a witness"#),
            ("Ab", r#"losing node "a" stops the cluster; add a third node or a witness"#),
            ("Abc", r#"losing node "a" stops the cluster; promote two more nodes to voters"#),
            ("ABc", r#"losing node "a" or "b" stops the cluster; promote a third node to voter"#),
            ("ABC", "quorum is healthy: tolerates the failure of one of 3 voters"),
            ("ABCD", "quorum is healthy: tolerates the failure of one of 4 voters"),
            ("ABCDEf", "quorum is healthy: tolerates the failure of two of 5 voters"),
            ("ABCDEFG", "quorum is healthy: tolerates the failure of three of 7 voters"),
            ("ABC!", r#"node "c" cannot be reached; losing another voter stops the cluster"#),
            (
                "ABCD!E!",
                r#"nodes "d" and "e" cannot be reached; losing another voter stops the cluster"#,
            ),
            (
                "ABCDE!",
                r#"node "e" cannot be reached; quorum tolerates the failure of one of the other 4 voters"#,
            ),
            (
                "ABCd!",
                r#"quorum is healthy: tolerates the failure of one of 3 voters; non-voting node "d" cannot be reached"#,
            ),
            (
                "AB!",
                r#"only 1 of 2 voters can be reached and 2 are needed: nothing can be changed until node "b" is back"#,
            ),
            (
                "AB!C!",
                r#"only 1 of 3 voters can be reached and 2 are needed: nothing can be changed until node "b" or "c" is back"#,
            ),
            (
                "A!B!C!",
                r#"only 0 of 3 voters can be reached and 2 are needed: nothing can be changed until two of nodes "a", "b" and "c" are back"#,
            ),
            ("", "no quorum: the cluster has no voters, so nothing can be changed"),
        ] {
            assert_eq!(summary(&members(cluster)), expected, "{cluster}");
        }
    }

    #[test]
    fn a_cluster_with_a_full_voter_is_not_called_healthy() {
        let mut three = members("ABC");
        three[0].disk_full = true;
        assert!(summary(&three).starts_with(r#"the data directory is full on node "a": a voter"#));
        three[0].leader = true;
        assert!(summary(&three).contains("no VM fails over"));
    }

    #[test]
    fn view_is_derived_from_members() {
        for (cluster, voters, tolerates) in
            [("A", 1, 0), ("ABC", 3, 1), ("ABC!", 3, 0), ("ABCDEf", 5, 2), ("AB!C!", 3, 0)]
        {
            let view = ClusterView::of(None, 1, members(cluster));
            assert_eq!((view.voters, view.tolerates), (voters, tolerates), "{cluster}");
        }
        let mut two = members("AB");
        two[1].leader = true;
        two.reverse();
        let view = ClusterView::of(None, 7, two);
        assert_eq!((view.leader.as_deref(), view.members[0].name.as_str()), (Some("b"), "a"));
        let mut recovered = members("Ab");
        recovered[1].awaited = true;
        let text = ClusterView::of(None, 7, recovered).summary;
        assert!(
            text.contains(r#"no VM starts until node "b" came back or was fenced; "#),
            "{text}"
        );
    }
}
