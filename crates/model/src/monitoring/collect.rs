//! The interface through which a subsystem publishes labelled series.

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::catalog::Metric;

/// Reports the current values of a subsystem's series on this node.
#[async_trait]
pub trait MetricSource: Send + Sync {
    /// Called at each scrape. A series that is no longer reported ends at once.
    async fn collect(&self, out: &mut Scrape);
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
    pub metric: &'static Metric,
    pub values: Vec<ScrapedValue>,
}

/// The values that one scrape collects.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scrape {
    /// By metric name.
    pub families: BTreeMap<&'static str, MetricFamily>,
}

impl Scrape {
    /// Adds a series of a metric in the [catalog](super::catalog).
    pub fn record(&mut self, name: &'static str, labels: &[(&str, &str)], value: f64) {
        let metric = Metric::of_series(name);
        let is_known = |label: &str| {
            label == "le" || metric.is_some_and(|metric| metric.labels.contains(&label))
        };
        debug_assert!(
            metric.is_some() && labels.iter().all(|(label, _)| is_known(label)),
            "the catalog lacks {name} or one of its labels {labels:?}"
        );
        if let Some(metric) = metric {
            self.family(name, metric).push(labels, value);
        }
    }

    /// Adds the values of another scrape.
    pub fn merge(&mut self, other: Self) {
        for (name, family) in other.families {
            self.family(name, family.metric).values.extend(family.values);
        }
    }

    /// The value of the first series of a metric that has all of `labels`.
    pub fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let mut values = self.families.get(name)?.values.iter();
        let found = values
            .find(|series| labels.iter().all(|(name, value)| series.label(name) == Some(*value)));
        found.map(|series| series.value)
    }

    fn family(&mut self, name: &'static str, metric: &'static Metric) -> &mut MetricFamily {
        self.families.entry(name).or_insert_with(|| MetricFamily { metric, values: Vec::new() })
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
