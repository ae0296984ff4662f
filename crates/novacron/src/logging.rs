//! Structured logging to standard error and to the in-memory ring. One filter applies to both.

mod repeats;

use std::fmt::{Debug, Write};
use std::io::{IsTerminal, stderr};
use std::sync::Arc;

use anyhow::{Context, Result};
use novacron_agent::NODE_SPAN;
use novacron_cluster::clock;
use novacron_node_services::log_ring::LogRing;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context as Scope, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, fmt};

use crate::config::{Log, LogFormat};
use repeats::RepeatLimit;

/// Installs the global subscriber and returns the ring that it writes to.
pub fn start(log: &Log) -> Result<LogRing> {
    let filter = EnvFilter::try_new(&log.level)
        .with_context(|| format!("[log] level = \"{}\" is not a filter", log.level))?;
    let ring = LogRing::new();
    let filtered = tracing_subscriber::registry().with(filter).with(RepeatLimit::default());
    let layers = filtered.with(RingLayer { ring: ring.clone() });
    let lines = fmt::layer().with_writer(stderr);
    match log.format {
        LogFormat::Text => {
            layers.with(lines.with_target(false).with_ansi(stderr().is_terminal())).init();
        }
        LogFormat::Json => layers.with(lines.json()).init(),
    }
    Ok(ring)
}

/// A tracing layer that writes every event that passes the filter to the ring.
struct RingLayer {
    ring: LogRing,
}

/// The node that a span belongs to.
struct SpanNode(Arc<str>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for RingLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, scope: Scope<'_, S>) {
        let metadata = attributes.metadata();
        let is_node_span =
            metadata.name() == NODE_SPAN && metadata.target().starts_with("novacron_agent");
        let Some(span) = scope.span(id).filter(|_| is_node_span) else { return };
        let mut name = NodeName::default();
        attributes.record(&mut name);
        span.extensions_mut().insert(SpanNode(name.0.into()));
    }

    fn on_event(&self, event: &Event<'_>, scope: Scope<'_, S>) {
        let mut spans = scope.event_scope(event).into_iter().flatten();
        let node = spans.find_map(|span| Some(span.extensions().get::<SpanNode>()?.0.clone()));
        let mut visitor = FieldVisitor::default();
        event.record(&mut visitor);
        let FieldVisitor { message, fields } = visitor;
        let level = event.metadata().level();
        self.ring.write(node, &format!("{} {level:>5} {message}{fields}", clock::now()));
    }
}

#[derive(Default)]
struct NodeName(String);

impl Visit for NodeName {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "name" {
            self.0 = format!("{value:?}");
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "name" {
            value.clone_into(&mut self.0);
        }
    }
}

#[derive(Default)]
struct FieldVisitor {
    message: String,
    /// The formatted fields, each preceded by a space.
    fields: String,
}

impl Visit for FieldVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            // Skip the source location that the `log` crate adds to its records.
            name if name.starts_with("log.") => Ok(()),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};
    use novacron_sim::Options;
    use novacron_store::{MemStore, Store};
    use tracing::subscriber::with_default;

    use super::*;

    fn text(ring: &LogRing, node: &str) -> String {
        let chunk = ring.read(node, u64::MAX, false).next().now_or_never().unwrap().unwrap();
        String::from_utf8(chunk.unwrap().to_vec()).unwrap()
    }

    #[test]
    fn a_repeated_error_of_openraft_is_logged_once_for_each_peer() {
        let ring = LogRing::new();
        let limited = tracing_subscriber::registry().with(RepeatLimit::default());
        with_default(limited.with(RingLayer { ring: ring.clone() }), || {
            for peer in [1, 2, 1] {
                tracing::error!(target: "openraft::core", { target = peer }, "no vote");
                tracing::error!(target: "openraft::core", "no heartbeat");
                tracing::error!("no disk");
            }
        });
        let log = text(&ring, "a");
        let counts = ["no vote", "no heartbeat", "no disk"].map(|line| log.matches(line).count());
        assert_eq!(counts, [2, 1, 3]);
    }

    fn ring_subscriber(filter: &str) -> (LogRing, impl Subscriber + Send + Sync + 'static) {
        let ring = LogRing::new();
        let layer = RingLayer { ring: ring.clone() };
        (ring, tracing_subscriber::registry().with(EnvFilter::new(filter)).with(layer))
    }

    #[test]
    fn line_has_time_level_message_and_fields() {
        let (ring, subscriber) = ring_subscriber("info");
        with_default(subscriber, || {
            tracing::warn!(vm = %"web", attempt = 2, reason = "disk full", "start failed");
            tracing::debug!("filtered out");
        });
        let log = text(&ring, "n1");
        let (time, rest) = log.split_once(' ').unwrap();
        assert!(time.parse::<novacron_model::Time>().is_ok(), "{log}");
        assert_eq!(rest, " WARN start failed vm=web attempt=2 reason=\"disk full\"\n");
    }

    /// Two agents in one process, as with `--sim 2`.
    #[test]
    fn agent_lines_appear_only_in_the_log_of_its_node() {
        let (ring, subscriber) = ring_subscriber("info");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        with_default(subscriber, || {
            tracing::info!("daemon-wide line");
            runtime.block_on(async {
                let store: Arc<dyn Store> = Arc::new(MemStore::new());
                let nodes = novacron_sim::start(2, store, Options::default()).await.unwrap();
                nodes.shutdown().await;
            });
        });
        for node in ["n1", "n2"] {
            let log = text(&ring, node);
            assert!(log.contains("daemon-wide line"), "{log}");
            assert_eq!(log.matches("the agent has started").count(), 1, "{node}: {log}");
        }
    }
}
