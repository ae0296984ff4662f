//! `novacron trace …`

use clap::Subcommand;
use novacron_model::monitoring::trace::{Trace, TraceSpan};

use crate::client::text::one_line;
use crate::failure::Result;
use crate::session::Session;
use crate::task;

const NAME_COLUMNS: usize = 44;
const BAR_COLUMNS: u64 = 22;

#[derive(Debug, Clone, Subcommand)]
pub enum TraceCommand {
    /// Show the steps of a task on all nodes as a waterfall
    Show {
        /// ID of a task, or of a trace from the `Novacron-Trace` response header
        #[arg(value_name = "TASK")]
        id: String,
    },
}

pub async fn run(session: &Session, command: TraceCommand) -> Result<()> {
    let TraceCommand::Show { id } = command;
    let path = if id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        format!("/v1/traces/{}", id.to_ascii_lowercase())
    } else {
        format!("{}/trace", task::NOUN.path(&session.project, &id))
    };
    session.print(&session.client.get(&path).await?, waterfall)
}

/// Formats one row for each span, with a bar that shows when it ran within the trace.
fn waterfall(trace: &Trace) -> String {
    let end_of = |span: &TraceSpan| span.start_micros.saturating_add(span.duration_micros);
    let start = trace.spans.iter().map(|span| span.start_micros).min().unwrap_or(0);
    let total = trace.spans.iter().map(end_of).max().unwrap_or(0) - start;
    let mut lines = vec![format!("trace {}, {}", trace.id, format_micros(total))];

    let column = |time: u64| {
        let position = (time - start).saturating_mul(BAR_COLUMNS) / total.max(1);
        usize::try_from(position.min(BAR_COLUMNS - 1)).unwrap_or(0)
    };
    let row = |name: &str, node: &str, start: &str, duration: &str, bar: &str| {
        let name = one_line(name);
        let node = one_line(node);
        format!("{name:NAME_COLUMNS$.NAME_COLUMNS$} {node:10.10} {start:>9} {duration:>9}  {bar}")
    };

    lines.push(match trace.spans.as_slice() {
        [] => "no node has spans of it: they are kept in memory, and only for a while".to_owned(),
        _ => row("SPAN", "NODE", "START", "DURATION", "TIMELINE"),
    });

    for span in &trace.spans {
        let indent = "  ".repeat(usize::try_from(span.depth.min(10)).unwrap_or(0));
        let first = column(span.start_micros);
        let last = column(end_of(span));
        let bar = " ".repeat(first) + &"█".repeat(last - first + 1);

        let offset = span.start_micros - start;
        let length = span.duration_micros;
        let name = format!("{indent}{}", span.name);
        lines.push(row(&name, &span.node, &format_micros(offset), &format_micros(length), &bar));
        if let Some(error) = &span.error {
            lines.push(format!("{indent}  error: {}", one_line(error)));
        }
    }

    let missing = |node: &String| format!("warning: node \"{node}\" did not respond");
    lines.extend(trace.missing_nodes.iter().map(missing));
    lines.join("\n")
}

fn format_micros(micros: u64) -> String {
    match micros {
        0..1_000_000 => format!("{}.{} ms", micros / 1000, micros % 1000 / 100),
        _ => format!("{}.{:02} s", micros / 1_000_000, micros % 1_000_000 / 10_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_show_when_each_span_ran() {
        let span = |name: &str, depth, start_micros, duration_micros| TraceSpan {
            name: name.to_owned(),
            depth,
            start_micros,
            duration_micros,
            ..TraceSpan::default()
        };
        let spans = vec![span("POST", 0, 5000, 1500), span("qmp", 1, 1_005_000, 1_000_000)];
        let text = waterfall(&Trace { spans, ..Trace::default() });
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[2].ends_with("0.0 ms    1.5 ms  █"), "{text}");
        let second_half = format!("1.00 s  {}{}", " ".repeat(11), "█".repeat(11));
        assert!(lines[3].starts_with("  qmp") && lines[3].ends_with(&second_half), "{text}");
        assert!(lines.iter().all(|line| line.chars().count() <= 100), "{text}");
    }
}
