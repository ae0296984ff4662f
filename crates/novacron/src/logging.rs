//! Structured logging to standard error and to the in-memory ring. One filter applies to both.

#[cfg(test)]
mod commit_tests;
mod filter;
mod repeats;

use std::fmt::{Debug, Write};
use std::io::{self, IsTerminal, stderr};
use std::sync::Arc;

use anyhow::Result;
use novacron_agent::NODE_SPAN;
use novacron_cluster::clock;
use novacron_node_services::log_ring::LogRing;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt;
use tracing_subscriber::layer::{Context as Scope, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{Log, LogFormat};
use repeats::RepeatLimit;

/// Installs the global subscriber and returns the ring that it writes to.
pub fn start(log: &Log) -> Result<LogRing> {
    let filter = filter::parse(&log.level)?;

    let ring = LogRing::new();
    let filtered = tracing_subscriber::registry().with(filter).with(RepeatLimit::default());
    let layers = filtered.with(RingLayer { ring: ring.clone() });

    let lines = fmt::layer().with_writer(|| SingleLine(stderr()));
    match log.format {
        LogFormat::Text => {
            layers.with(lines.with_target(false).with_ansi(stderr().is_terminal())).init();
        }
        LogFormat::Json => layers.with(lines.json()).init(),
    }
    Ok(ring)
}

/// Keeps each entry on one line, so that an error that quotes a user or a guest cannot forge another
/// entry. The formatter passes a whole entry in one write.
struct SingleLine<W>(W);

impl<W: io::Write> io::Write for SingleLine<W> {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let mut line = String::from_utf8_lossy(entry).trim_end().replace(['\n', '\r'], " ");
        line.push('\n');
        self.0.write_all(line.as_bytes())?;
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A tracing layer that writes every event that passes the filter to the ring.
struct RingLayer {
    ring: LogRing,
}

/// The node that a span belongs to.
struct SpanNode(Arc<str>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for RingLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, scope: Scope<'_, S>) {
        let Some(span) = scope.span(id) else { return };
        let metadata = attributes.metadata();

        if metadata.name() == NODE_SPAN && metadata.target().starts_with("novacron_agent") {
            let mut name = NodeName::default();
            attributes.record(&mut name);
            span.extensions_mut().insert(SpanNode(name.0.into()));
        } else if metadata.target().starts_with("novacron") {
            // The spans of libraries may hold payloads, which must not reach a support bundle.
            let mut fields = Fields::default();
            attributes.record(&mut fields);
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, scope: Scope<'_, S>) {
        let Some(span) = scope.span(id) else { return };
        let mut extensions = span.extensions_mut();
        if let Some(fields) = extensions.get_mut::<Fields>() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, scope: Scope<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);

        // The innermost span comes first, so its node and its fields win.
        let mut node = None;
        for span in scope.event_scope(event).into_iter().flatten() {
            let extensions = span.extensions();
            if node.is_none() {
                node = extensions.get::<SpanNode>().map(|owner| owner.0.clone());
            }
            if let Some(outer) = extensions.get::<Fields>() {
                fields.inherit(outer);
            }
        }

        let level = event.metadata().level();
        let mut line = format!("{} {level:>5} {}", clock::now(), fields.message);
        for (name, value) in &fields.values {
            // Writing to a string cannot fail.
            _ = write!(line, " {name}={value}");
        }
        self.ring.write(node, &line);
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

/// The formatted fields of an event or a span.
#[derive(Default)]
struct Fields {
    message: String,
    values: Vec<(&'static str, String)>,
}

impl Fields {
    /// Adds the fields of an enclosing span that are not set yet.
    fn inherit(&mut self, outer: &Self) {
        for (name, value) in &outer.values {
            if self.values.iter().all(|(known, _)| known != name) {
                self.values.push((*name, value.clone()));
            }
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            // Skip the source location that the `log` crate adds to its records.
            name if name.starts_with("log.") => {}
            name => {
                self.values.retain(|(known, _)| *known != name);
                self.values.push((name, format!("{value:?}")));
            }
        }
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

    /// The lines that `work` logs through the repeat limit, without their times.
    pub(super) fn logged_lines(work: impl FnOnce()) -> Vec<String> {
        let (ring, subscriber) = ring_subscriber("info");
        with_default(subscriber.with(RepeatLimit::default()), work);
        let log = text(&ring, "n1");
        log.lines().map(|line| line.split_once(' ').unwrap().1.trim_start().to_owned()).collect()
    }

    #[test]
    fn a_line_has_the_latest_fields_of_its_spans_once() {
        let lines = logged_lines(|| {
            let _library = tracing::info_span!(target: "h2", "frame", payload = 1).entered();
            let _outer = tracing::info_span!("actor", object = "vm/p/web", task = 1).entered();
            let inner = tracing::info_span!("step", task = 2).entered();
            tracing::info!("first");
            inner.record("task", 3);
            tracing::info!(object = "node/a", "second");
        });
        assert_eq!(
            lines,
            [r#"INFO first task=2 object="vm/p/web""#, r#"INFO second object="node/a" task=3"#]
        );
    }

    #[test]
    fn decisions_are_never_limited() {
        let lines = logged_lines(|| {
            for object in ["vm/p/web", "vm/p/db", "vm/p/web"] {
                tracing::warn!(target: "novacron_leader::commit_log", { object = object }, "task failed");
            }
        });
        assert_eq!(lines.len(), 3);
    }

    #[test]
    fn an_entry_on_standard_error_is_one_line() {
        let mut output = SingleLine(Vec::<u8>::new());
        io::Write::write_all(&mut output, b"WARN error=x\r\nINFO forged\n").unwrap();
        assert_eq!(output.0, b"WARN error=x  INFO forged\n");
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
        (ring, tracing_subscriber::registry().with(filter::parse(filter).unwrap()).with(layer))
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

    #[test]
    fn released_filter_targets_select_the_moved_modules() {
        for (filter, expected) in [
            ("novacron_directory", "bind"),
            ("novacron_node=debug", "status"),
            ("novacron_node::status=debug", "status"),
            ("novacron_node_services::status=debug", "status"),
            ("info,novacron_remote::feed=debug", "feed"),
            ("novacron_api::auth=debug", "guard ldap"),
            ("novacron_api::auth::directory=off,novacron_api::auth=debug", "guard"),
            ("novacron_api::identity=off,novacron_api::auth=debug", "guard"),
        ] {
            let (ring, subscriber) = ring_subscriber(filter);
            with_default(subscriber, || {
                tracing::debug!(target: "novacron_ldap", "bind");
                tracing::debug!(target: "novacron_node_services::status", "status");
                tracing::debug!(target: "novacron_remote_hypervisors::feed", "feed");
                tracing::debug!(target: "novacron_api::auth::guard", "guard");
                tracing::debug!(target: "novacron_api::identity::ldap", "ldap");
            });
            let log = text(&ring, "n1");
            let messages: Vec<_> = log.lines().filter_map(|line| line.rsplit(' ').next()).collect();
            assert_eq!(messages.join(" "), expected, "{filter}");
        }
    }
}
