//! Traces: the timed steps of one request across all nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The spans of one trace that the nodes still have in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Trace {
    /// The W3C trace id: 32 hex digits.
    pub id: String,
    /// Each span precedes its children, which are in order of their start.
    pub spans: Vec<TraceSpan>,
    /// The nodes that did not respond, and whose spans are therefore missing.
    pub missing_nodes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceSpan {
    /// 16 hex digits.
    pub id: String,
    /// The `id` of the parent span; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The number of its ancestors in the trace.
    #[serde(default)]
    pub depth: u32,
    /// The operation that the span measures.
    pub name: String,
    /// The node that recorded the span.
    pub node: String,
    /// Microseconds since the Unix epoch, by the node's clock.
    pub start_micros: u64,
    /// The span's duration, in microseconds.
    pub duration_micros: u64,
    /// Key-value pairs with details of the operation.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// Why the operation failed; absent if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Orders spans depth-first and sets their depths. With a `root`, keeps only that span and its
/// descendants, also if the root itself is missing.
pub fn arrange(mut spans: Vec<TraceSpan>, root: Option<&str>) -> Vec<TraceSpan> {
    spans.sort_by(|a, b| a.id.cmp(&b.id));
    spans.dedup_by(|a, b| a.id == b.id);
    let ids: Vec<String> = spans.iter().map(|span| span.id.clone()).collect();

    // Latest first, so that the stack yields siblings in the order in which they started.
    spans.sort_by_key(|span| std::cmp::Reverse(span.start_micros));
    let mut stack = Vec::new();
    let mut children = BTreeMap::<String, Vec<TraceSpan>>::new();
    for span in spans {
        let parent = span.parent.clone().filter(|parent| ids.binary_search(parent).is_ok());
        let is_orphan = parent.is_none() && (root.is_none() || span.parent.as_deref() == root);
        if is_orphan || Some(span.id.as_str()) == root {
            stack.push(TraceSpan { depth: 0, ..span });
        } else if let Some(parent) = parent {
            children.entry(parent).or_default().push(span);
        }
    }

    let mut ordered = Vec::new();
    while let Some(span) = stack.pop() {
        let below = children.remove(&span.id).unwrap_or_default();
        stack.extend(below.into_iter().map(|child| TraceSpan { depth: span.depth + 1, ..child }));
        ordered.push(span);
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outline(spans: &[(&str, &str, u64)], root: Option<&str>) -> Vec<String> {
        let span = |(id, parent, start_micros): &(&str, &str, u64)| TraceSpan {
            id: (*id).to_owned(),
            parent: Some((*parent).to_owned()),
            start_micros: *start_micros,
            ..TraceSpan::default()
        };
        let spans = arrange(spans.iter().map(span).collect(), root);
        spans.iter().map(|span| format!("{}{}", span.depth, span.id)).collect()
    }

    #[test]
    fn a_root_excludes_other_requests_of_the_same_trace() {
        let spans = [("c", "a", 3), ("x", "client", 9), ("a", "client", 1), ("b", "a", 2)];
        let spans = [&spans[..], &[("d", "b", 4), ("d", "b", 4), ("y", "x", 10)]].concat();
        assert_eq!(outline(&spans, None), ["0a", "1b", "2d", "1c", "0x", "1y"]);
        assert_eq!(outline(&spans, Some("a")), ["0a", "1b", "2d", "1c"]);
        assert_eq!(outline(&spans[3..], Some("a")), ["0b", "1d"]);
    }
}
