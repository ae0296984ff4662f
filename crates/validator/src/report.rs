//! Collects the results of checks, and stores them at the beginning of each step.

use std::fmt::Display;

use novacron_client::failure::Failure;
use novacron_model::Result;
use novacron_model::cluster::validation::{CheckResult, ValidationCheck, ValidationRun};

use crate::RunStore;

/// The report is one record of the store. Beyond this size, it keeps the worst results.
const CHECKS_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 500;
/// The number of names that a message lists.
const NAMES_SHOWN: usize = 8;

pub struct Report<'a> {
    pub run: ValidationRun,
    pub store: &'a dyn RunStore,
}

impl<'a> Report<'a> {
    pub fn new(run: ValidationRun, store: &'a dyn RunStore) -> Self {
        Self { run, store }
    }

    pub async fn save(&self) -> Result<()> {
        self.store.save(&self.run).await
    }

    /// Stores the results so far, together with the step that follows.
    pub async fn begin(&mut self, step: &str) -> Result<()> {
        self.run.step = Some(step.to_owned());
        self.save().await
    }

    /// Stores the final results. A repeated cleanup writes only if its result has changed.
    pub async fn finish(&mut self, cleanup_error: Option<String>) -> Result<()> {
        let cleanup_error = cleanup_error.map(|error| shortened(&error));
        if self.run.finished_at.is_some() && self.run.cleanup_error == cleanup_error {
            return Ok(());
        }

        self.run.step = None;
        self.run.cleanup_error = cleanup_error;
        self.run.finished_at.get_or_insert_with(novacron_client::now);
        self.save().await
    }

    pub fn pass(&mut self, name: &str, message: impl Display) {
        self.add(name, CheckResult::Passed, &message, None);
    }

    pub fn warn(&mut self, name: &str, message: impl Display, remedy: &str) {
        self.add(name, CheckResult::Warning, &message, Some(remedy));
    }

    pub fn skip(&mut self, name: &str, message: impl Display, remedy: &str) {
        self.add(name, CheckResult::Skipped, &message, Some(remedy));
    }

    pub fn fail(&mut self, name: &str, message: impl Display, remedy: &str) {
        self.add(name, CheckResult::Failed, &message, Some(remedy));
    }

    /// Records that `attempt` went wrong. The server's own hint comes before the general remedy.
    pub fn fail_with(
        &mut self,
        name: &str,
        attempt: impl Display,
        failure: &Failure,
        remedy: &str,
    ) {
        let remedy = match &failure.hint {
            Some(hint) => format!("{hint}; {remedy}"),
            None => remedy.to_owned(),
        };
        self.fail(name, format!("{attempt}: {}", failure.message), &remedy);
    }

    fn add(
        &mut self,
        name: &str,
        result: CheckResult,
        message: &dyn Display,
        remedy: Option<&str>,
    ) {
        let checks = &mut self.run.checks;
        checks.push(ValidationCheck {
            name: name.to_owned(),
            result,
            message: shortened(&message.to_string()),
            remedy: remedy.map(shortened),
        });

        if checks.len() > CHECKS_MAX
            && let Some(mildest) = (0..checks.len()).max_by_key(|index| checks[*index].result)
        {
            checks.remove(mildest);
        }
    }
}

/// Guests and other programs decide the length of some messages.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Lists names for a message: `"a", "b" and 3 more`.
pub fn list_names(names: &[impl Display]) -> String {
    let mut quoted: Vec<_> =
        names.iter().take(NAMES_SHOWN).map(|name| format!("\"{name}\"")).collect();
    if names.len() > NAMES_SHOWN {
        quoted.push(format!("{} more", names.len() - NAMES_SHOWN));
    }

    match quoted.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}

#[cfg(test)]
pub mod tests {
    use async_trait::async_trait;

    use super::*;

    struct Unstored;

    #[async_trait]
    impl RunStore for Unstored {
        async fn save(&self, _run: &ValidationRun) -> Result<()> {
            Ok(())
        }

        fn check_power_cut(&self, _view: &novacron_model::ClusterView) -> Result<()> {
            Ok(())
        }

        async fn cancelled(&self) {
            std::future::pending::<()>().await;
        }
    }

    pub fn empty_report() -> Report<'static> {
        Report::new(ValidationRun::default(), &Unstored)
    }

    #[test]
    fn a_full_report_drops_no_failure_for_a_milder_result() {
        let mut report = empty_report();
        for _ in 0..CHECKS_MAX {
            report.pass("pool", "works");
        }
        report.fail("pool", "é".repeat(2 * TEXT_CHARS_MAX), "repair it");
        report.pass("pool", "works");

        assert_eq!(report.run.checks.len(), CHECKS_MAX);
        let last = report.run.checks.last().unwrap();
        assert_eq!(last.result, CheckResult::Failed);
        assert_eq!(last.message.chars().count(), TEXT_CHARS_MAX + 1);
    }

    #[test]
    fn a_long_list_of_names_is_counted() {
        assert_eq!(list_names(&["a"]), r#""a""#);
        assert_eq!(list_names(&["a", "b", "c"]), r#""a", "b" and "c""#);
        assert!(list_names(&["n"; 20]).ends_with(r#""n" and 12 more"#));
    }
}
