//! `novacron explain`: the scheduler's reasons for a VM's placement, or for not placing it.

use serde_json::Value;

use super::NOUN;
use crate::failure::Result;
use crate::output;
use crate::session::Session;
use crate::table::{NONE, one_line, text};

pub async fn explain(session: &Session, name: &str) -> Result<()> {
    let path = format!("{}/explain", NOUN.path(&session.project, name));
    let explanation = session.client.get(&path).await?;
    output::value(session.format, &explanation, || format_explanation(&explanation))
}

/// Formats the summary, then each node with its score or with one line per reason for rejecting it.
fn format_explanation(explanation: &Value) -> String {
    let nodes = explanation["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let widest = nodes.iter().map(|node| text(node, "/node").len()).max().unwrap_or(0);
    let mut lines = vec![text(explanation, "/summary"), String::new()];
    for node in nodes {
        let score = text(node, "/score");
        let facts = if score == NONE { reasons(node) } else { vec![points(node)] };
        let head = format!("{:widest$}  {score:>5}", text(node, "/node"));
        let blank = " ".repeat(head.len());
        let heads = std::iter::once(&head).chain(std::iter::repeat(&blank));
        lines.extend(heads.zip(facts).map(|(head, fact)| format!("{head}  {fact}")));
    }
    lines.join("\n")
}

fn reasons(node: &Value) -> Vec<String> {
    let reasons = node["reasons"].as_array().into_iter().flatten();
    reasons.map(|reason| one_line(reason.as_str().unwrap_or_default())).collect()
}

/// Formats a node's scores, omitting zeros: `room 750 of 1000, balance 200 of 250`.
fn points(node: &Value) -> String {
    let scores = node["scores"].as_array().into_iter().flatten();
    let given = scores.filter(|score| score["points"] != 0);
    let said = given.map(|score| {
        let [name, points, most] = ["/name", "/points", "/most"].map(|part| text(score, part));
        format!("{name} {points} of {most}")
    });
    said.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_node_says_what_speaks_for_or_against_it() {
        let explanation = json!({
            "summary": "it is on node \"n10\", which suits it best",
            "nodes": [
                {"node": "n10", "reasons": [], "score": 950, "scores": [
                    {"name": "room", "points": 750, "most": 1000},
                    {"name": "balance", "points": 200, "most": 250},
                    {"name": "preference", "points": 0, "most": 2000}]},
                {"node": "n2", "reasons": ["volume \"data\" is on node \"n10\"", "it is not ready"],
                    "scores": []},
            ],
        });
        expect![[r#"
            it is on node "n10", which suits it best

            n10    950  room 750 of 1000, balance 200 of 250
            n2       -  volume "data" is on node "n10"
                        it is not ready"#]]
        .assert_eq(&format_explanation(&explanation));
    }
}
