//! Findings: the problems that one evaluation of a rule detected.

use std::collections::BTreeMap;

use novacron_model::monitoring::alert_rule::AlertRuleSpec;

use super::template;

/// A condition that holds now. Its labels identify it from one evaluation to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Finding {
    pub labels: BTreeMap<String, String>,
    pub summary: String,
    /// The project that also gets an alert, in addition to the cluster's operators.
    pub project: Option<String>,
    /// The summary of the project's alert, if it differs.
    pub tenant_summary: Option<String>,
}

impl Finding {
    pub fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), ..Self::default() }
    }

    /// The finding for a series that a rule's query returned.
    pub fn of_series(
        rule: &AlertRuleSpec,
        mut labels: BTreeMap<String, String>,
        value: f64,
    ) -> Self {
        labels.remove("__name__");
        let summary = template::render(&rule.summary, &labels, value);
        Self { labels, summary, ..Self::default() }
    }

    pub fn label(mut self, name: &str, value: impl AsRef<str>) -> Self {
        self.labels.insert(name.to_owned(), value.as_ref().to_owned());
        self
    }

    /// Adds the label `project`, and raises the alert in that project too.
    pub fn in_project(mut self, project: impl AsRef<str>) -> Self {
        self.project = Some(project.as_ref().to_owned());
        self.label("project", project)
    }

    /// Sets the summary that the project's tenants see.
    pub fn tenant_summary(mut self, summary: impl Into<String>) -> Self {
        self.tenant_summary = Some(summary.into());
        self
    }
}
