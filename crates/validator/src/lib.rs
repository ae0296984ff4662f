//! The checks of `novacron cluster validate`. They use only the public API, and change nothing
//! outside a temporary project.
//!
//! ```text
//!  set-up ─▶ hosts ─▶ create the project ─▶ pools and backups ─▶ networks ─▶ failover ─▶ cleanup
//! ```
//!
//! A daemon runs them through its own socket, so they outlive the command that has started them.
//! The cleanup finds its work by listing the project. It therefore needs no memory of the run, and
//! another daemon can do it.

mod api;
mod backups;
mod cleanup;
mod failover;
mod guest;
mod hosts;
mod networks;
mod project;
mod report;
mod setup;
mod storage;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;

use async_trait::async_trait;
use novacron_client::failure::Result;
use novacron_model::cluster::validation::{LABEL, ValidationRun, ValidationSpec, ValidationState};
use novacron_model::{ClusterView, Kind, Name, Object, Validation};
use serde_json::{Value, json};

use api::Api;
use report::Report;

/// Where a validation's results are kept.
#[async_trait]
pub trait RunStore: Send + Sync {
    /// Fails if another node has taken the validation over.
    async fn save(&self, run: &ValidationRun) -> novacron_model::Result<()>;

    /// Fails unless the node of the failover test may still lose its power.
    fn check_power_cut(&self, view: &ClusterView) -> novacron_model::Result<()>;

    /// Returns once a user has cancelled the validation.
    async fn cancelled(&self);
}

/// Runs one validation.
pub struct Validator {
    api: Api,
    validation: Object<Validation>,
    guest_bundle: PathBuf,
    /// Numbers the VMs, backups and networks, so that no name is used twice.
    created_objects: AtomicU32,
}

impl Validator {
    /// `socket` is the API socket of the local daemon.
    pub fn new(socket: &Path, guest_bundle: &Path, validation: &Object<Validation>) -> Self {
        Self {
            api: Api::new(socket),
            validation: validation.clone(),
            guest_bundle: guest_bundle.to_owned(),
            created_objects: AtomicU32::new(0),
        }
    }

    /// Claims the validation for `node`, runs the checks unless they have been started before, and
    /// cleans up. Fails only if the results cannot be stored.
    pub async fn execute(&self, node: &Name, store: &dyn RunStore) -> novacron_model::Result<()> {
        let status = &self.validation.status;
        let claimed = ValidationRun { node: Some(node.clone()), ..status.run.clone() };
        let mut report = Report::new(claimed, store);
        if status.run.node.as_ref() != Some(node) {
            report.save().await?;
        }

        match status.state {
            ValidationState::Pending => self.check_until_cancelled(&mut report).await,
            ValidationState::Running => {
                let message = "the daemon that ran the validation stopped or lost its quorum";
                report.fail("validation", message, "run the validation again");
            }
            ValidationState::Passed | ValidationState::Failed | ValidationState::Cancelled => {}
        }

        if report.run.finished_at.is_none() {
            report.begin("deleting the temporary project").await?;
        }
        let cleaned = Box::pin(cleanup::run(self, &mut report)).await;
        report.finish(cleaned.err().map(|failure| failure.message)).await
    }

    async fn check_until_cancelled(&self, report: &mut Report<'_>) {
        let store = report.store;
        let checked = tokio::select! {
            checked = Box::pin(self.check(report)) => Some(checked),
            () = store.cancelled() => None,
        };

        match checked {
            Some(Ok(())) => {}
            Some(Err(failure)) => {
                let remedy = "run the validation again once the cluster responds";
                report.fail_with(
                    "validation",
                    "the remaining checks could not run",
                    &failure,
                    remedy,
                );
            }
            None => report.run.cancelled = true,
        }
    }

    /// A fault of the cluster is a result in the report. An error means that the API or the store
    /// could not be used, and ends the run.
    async fn check(&self, report: &mut Report<'_>) -> Result<()> {
        report.begin("checking the set-up").await?;
        let inventory = setup::Inventory::read(self).await?;
        setup::check(self, &inventory, report).await?;

        report.begin("measuring the hosts").await?;
        hosts::check(self, report).await?;

        report.begin("preparing the test guest").await?;
        let nodes = setup::test_nodes(self, &inventory, report);
        let needs_guest = !nodes.is_empty() || self.spec().failover_node.is_some();
        if !needs_guest || !project::prepare(self, report).await? {
            let message = "pools, migrations, backups, networks and failover were not tested";
            report.skip("guests", message, "they need a ready node and the test guest");
            return Ok(());
        }

        Box::pin(storage::check(self, &nodes, report)).await?;
        Box::pin(networks::check(self, &inventory, &nodes, report)).await?;
        Box::pin(failover::check(self, report)).await
    }

    fn spec(&self) -> &ValidationSpec {
        &self.validation.spec
    }

    /// The name of the temporary project.
    fn project(&self) -> &str {
        self.validation.name()
    }

    /// A name that no other object of this run has.
    fn new_name(&self, prefix: &str) -> String {
        let number = self.created_objects.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        format!("{prefix}-{}", number + 1)
    }

    /// The draft of an object, with the label that lets the cleanup delete it.
    fn draft(&self, name: &str, spec: &Value) -> Value {
        json!({"meta": {"name": name, "labels": {LABEL: self.validation.meta.uid}}, "spec": spec})
    }

    fn has_created<K: Kind>(&self, object: &Object<K>) -> bool {
        object.meta.labels.get(LABEL) == Some(&self.validation.meta.uid.to_string())
    }
}

/// Whether a list of the spec selects this name. An empty list selects all.
fn is_selected(selection: &[Name], name: &str) -> bool {
    selection.is_empty() || selection.iter().any(|selected| selected.as_str() == name)
}
