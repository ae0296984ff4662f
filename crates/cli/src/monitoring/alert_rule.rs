//! `novacron alert-rule …`

use clap::Args;
use novacron_model::monitoring::alert::{AlertScope, Severity};
use novacron_model::monitoring::alert_rule::AlertRuleSpec;
use novacron_model::{AlertRule, Object, Seconds};

use super::alert::{SCOPE_HELP, ScopeFlag, SeverityFlag, format_labels, label_map, label_pair};
use crate::args::typed;
use crate::client::text::one_line;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, duration, text};
use crate::verbs::{Help, Resource};

impl Resource for AlertRule {
    const HELP: Help = Help {
        placeholder: "RULE",
        create: "Create a rule that raises an alert for each series of a query",
        list: "List alert rules",
        set: "Change or disable an alert rule",
        delete: "Delete alert rules and resolve their alerts",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", state),
        Column::new("Severity", |rule| text(&rule.spec.severity)),
        Column::number("For", |rule| duration(rule.spec.pending.0.saturating_mul(1000))),
        Column::list_only("Condition", |rule| {
            one_line(if rule.spec.expr.is_empty() { &rule.spec.summary } else { &rule.spec.expr })
        }),
        Column::detail("Query", |rule| text(&one_line(&rule.spec.expr))),
        Column::detail("Summary", |rule| text(&rule.spec.summary)),
        Column::detail("Scope", |rule| text(&rule.spec.scope)),
        Column::detail("Alert labels", |rule| format_labels(&rule.spec.labels)),
        Column::detail("Built in", |rule| text(&rule.status.built_in)),
        Column::detail("Error", |rule| text(&rule.status.error.as_deref().map(one_line))),
        Column::LABELS,
    ];
    type Create = CreateRuleFlags;
    type Set = SetRuleFlags;

    fn create_spec(flags: &CreateRuleFlags) -> Result<Partial<AlertRuleSpec>> {
        let mut spec = flags.shared.spec();
        spec.set(field!(expr), &flags.expr);
        spec.set_some(field!(scope), flags.scope.map(AlertScope::from));
        Ok(spec)
    }

    fn set_spec(flags: &SetRuleFlags) -> Result<Partial<AlertRuleSpec>> {
        let mut spec = flags.shared.spec();
        spec.set_some(field!(expr), flags.expr.as_ref());
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateRuleFlags {
    /// Query; each series that it returns is an alert
    #[arg(long, value_name = "PROMQL", allow_hyphen_values = true)]
    expr: String,
    #[command(flatten)]
    shared: RuleFlags,
    #[arg(long, value_enum, help = SCOPE_HELP)]
    scope: Option<ScopeFlag>,
}

#[derive(Debug, Clone, Args)]
pub struct SetRuleFlags {
    /// Query; each series that it returns is an alert
    #[arg(long, value_name = "PROMQL", allow_hyphen_values = true)]
    expr: Option<String>,
    #[command(flatten)]
    shared: RuleFlags,
}

#[derive(Debug, Clone, Args)]
struct RuleFlags {
    /// How long the condition must hold before the alert fires [default: 0s]
    #[arg(long = "for", value_name = "DURATION", value_parser = typed::<Seconds>)]
    pending: Option<Seconds>,
    /// How long an alert keeps firing after the condition has ended [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    keep_firing_for: Option<Seconds>,
    /// Severity of the alerts [default: warning]
    #[arg(long, value_enum)]
    severity: Option<SeverityFlag>,
    /// Sentence in notifications; may contain `{{ $labels.NAME }}` and `{{ $value }}`
    #[arg(long, value_name = "TEXT")]
    summary: Option<String>,
    /// Label to add to the alerts; may be repeated
    #[arg(long = "alert-label", value_name = "LABEL=VALUE", value_parser = label_pair)]
    alert_labels: Vec<(String, String)>,
    /// Do not evaluate the rule
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    disabled: Option<bool>,
}

impl RuleFlags {
    fn spec(&self) -> Partial<AlertRuleSpec> {
        let mut spec = Partial::<AlertRuleSpec>::new();
        spec.set_some(field!(pending as "for"), self.pending);
        spec.set_some(field!(keep_firing_for), self.keep_firing_for);
        spec.set_some(field!(summary), self.summary.as_ref());
        spec.set_some(field!(disabled), self.disabled);
        spec.set_some(field!(severity), self.severity.map(Severity::from));
        spec.set_nonempty(field!(labels), label_map(&self.alert_labels));
        spec
    }
}

fn state(rule: &Object<AlertRule>) -> String {
    let state = match rule.status.error {
        _ if rule.spec.disabled => "disabled",
        Some(_) => "error",
        None => "ok",
    };
    state.to_owned()
}
