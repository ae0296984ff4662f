//! The interface through which a subsystem publishes labelled series.

use std::collections::BTreeMap;

use async_trait::async_trait;

/// Reports the current values of a subsystem's series on this node.
#[async_trait]
pub trait MetricSource: Send + Sync {
    /// Called at each scrape. A series that is no longer reported ends at once.
    async fn collect(&self, out: &mut Scrape);
}

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricType {
    Gauge,
    /// Only increases, until its process restarts.
    Counter,
}

impl MetricType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Gauge => "gauge",
            Self::Counter => "counter",
        }
    }
}

/// The current value of one series.
#[derive(Debug, Clone, PartialEq)]
pub struct ScrapedValue {
    /// Without the metric name.
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

/// All series of one metric.
#[derive(Debug, Clone, PartialEq)]
pub struct MetricFamily {
    pub metric_type: MetricType,
    pub help: &'static str,
    pub values: Vec<ScrapedValue>,
}

/// The values that one scrape collects.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scrape {
    /// By metric name.
    pub families: BTreeMap<&'static str, MetricFamily>,
}

impl Scrape {
    pub fn gauge(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &[(&str, &str)],
        value: f64,
    ) {
        self.family(name, help, MetricType::Gauge).push(labels, value);
    }

    pub fn counter(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &[(&str, &str)],
        value: f64,
    ) {
        self.family(name, help, MetricType::Counter).push(labels, value);
    }

    /// Adds the values of another scrape.
    pub fn merge(&mut self, other: Self) {
        for (name, family) in other.families {
            self.family(name, family.help, family.metric_type).values.extend(family.values);
        }
    }

    /// The value of the first series of a metric that has all of `labels`.
    pub fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let mut values = self.families.get(name)?.values.iter();
        let found = values
            .find(|series| labels.iter().all(|(name, value)| series.label(name) == Some(*value)));
        found.map(|series| series.value)
    }

    fn family(
        &mut self,
        name: &'static str,
        help: &'static str,
        metric_type: MetricType,
    ) -> &mut MetricFamily {
        let new = || MetricFamily { metric_type, help, values: Vec::new() };
        self.families.entry(name).or_insert_with(new)
    }
}

impl MetricFamily {
    fn push(&mut self, labels: &[(&str, &str)], value: f64) {
        let labels = labels.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        self.values.push(ScrapedValue { labels: labels.collect(), value });
    }
}

impl ScrapedValue {
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// Converts a count to a sample value.
#[expect(clippy::cast_precision_loss, reason = "samples are floats; counts are far below 2^53")]
pub fn float(count: u64) -> f64 {
    count as f64
}
