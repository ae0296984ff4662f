//! Tests each pool: a guest writes to it on every node, and one migrates round the nodes, is rolled
//! back to a snapshot, and is backed up and restored.

use novacron_client::failure::Result;
use novacron_model::storage::pool::PoolKind;
use novacron_model::{Object, Pool, Snapshot};
use serde_json::json;

use crate::api::CLUSTER;
use crate::backups::BackupTests;
use crate::guest::{Guest, GuestPlan};
use crate::report::{Report, list_names};
use crate::{Validator, is_selected};

const SHARED_REMEDY: &str = "mount the same storage at the same path on every node";
const MIGRATION_REMEDY: &str =
    "check the pool on both nodes, their link, and that their CPUs match";
const LOCAL_REMEDY: &str = "check the pool's storage on that node, and the node's log";

pub async fn check(validator: &Validator, nodes: &[String], report: &mut Report<'_>) -> Result<()> {
    let mut pools = validator.api.list::<Pool>(CLUSTER).await?;
    pools.retain(|pool| is_selected(&validator.spec().pools, pool.name()));

    let mut backups = BackupTests::new(validator, report).await?;
    for pool in &pools {
        report.begin(&format!("testing pool \"{}\"", pool.name())).await?;
        let test = PoolTest { validator, pool };
        Box::pin(test.run(nodes, &mut backups, report)).await;
    }

    backups.report_nodes(report);
    Ok(())
}

struct PoolTest<'a> {
    validator: &'a Validator,
    pool: &'a Object<Pool>,
}

impl PoolTest<'_> {
    async fn run(&self, nodes: &[String], backups: &mut BackupTests<'_>, report: &mut Report<'_>) {
        let pool = self.pool.name();

        // Only the latest guest is kept, so at most two run at a time.
        let mut working = Vec::new();
        let mut latest: Option<Guest<'_>> = None;
        for node in self.usable_nodes(nodes, report) {
            match self.start_and_write(node).await {
                Ok(guest) => {
                    backups.back_up_once_per_node(&guest, node, report).await;
                    working.push(node);
                    if let Some(previous) = latest.replace(guest) {
                        previous.discard().await;
                    }
                }
                Err(failure) => {
                    let attempt = format!("a guest cannot use pool \"{pool}\" on \"{node}\"");
                    report.fail_with("pools", attempt, &failure, self.remedy());
                }
            }
        }

        let Some(mut guest) = latest else {
            let message =
                format!("migrations, snapshots and restores in pool \"{pool}\" were not tested");
            return report.skip("pools", message, "make the pool work on a node first");
        };
        let message = format!("a guest wrote and read pool \"{pool}\" on {}", list_names(&working));
        report.pass("pools", message);

        // After a failure, the guest's disk may be in any state.
        if self.migrate_round(&mut guest, &working, report).await
            && self.roll_back(&mut guest, report).await
        {
            backups.restore_and_compare(&guest, pool, report).await;
        } else {
            let message = format!("the remaining tests of pool \"{pool}\" did not run");
            report.skip("pools", message, "correct the fault, and run the validation again");
        }
        guest.discard().await;
    }

    fn remedy(&self) -> &'static str {
        let is_mounted = self.pool.spec.shared && self.pool.spec.kind == PoolKind::Dir;
        if is_mounted { SHARED_REMEDY } else { LOCAL_REMEDY }
    }

    /// The nodes whose own check of the pool has not failed. Reports the others.
    fn usable_nodes<'n>(&self, nodes: &'n [String], report: &mut Report<'_>) -> Vec<&'n str> {
        let pool = self.pool.name();
        let mut usable = Vec::new();
        for node in nodes {
            let entry = self.pool.status.nodes.iter().find(|entry| entry.node.as_str() == node);
            match entry.and_then(|entry| entry.usage.error.as_ref()) {
                Some(error) => {
                    let message = format!("\"{node}\" cannot use pool \"{pool}\": {error}");
                    report.fail("pools", message, self.remedy());
                }
                None => usable.push(node.as_str()),
            }
        }
        usable
    }

    async fn start_and_write(&self, node: &str) -> Result<Guest<'_>> {
        let plan = GuestPlan { node, pool: Some(self.pool.name()), ..GuestPlan::default() };
        let mut guest = Guest::start(self.validator, &plan).await?;
        match guest.write_blocks().await {
            Ok(()) => Ok(guest),
            Err(failure) => {
                guest.discard().await;
                Err(failure)
            }
        }
    }

    /// Migrates the guest, which is on the last of the nodes, to each of them in turn. Returns
    /// whether its disk is still known to be intact.
    async fn migrate_round(
        &self,
        guest: &mut Guest<'_>,
        nodes: &[&str],
        report: &mut Report<'_>,
    ) -> bool {
        let pool = self.pool.name();
        let [.., _, mut source] = *nodes else {
            let message = format!("a migration in pool \"{pool}\" needs two nodes");
            report.skip("migration", message, "test two nodes on which the pool works");
            return true;
        };

        for &target in nodes {
            if let Err(failure) = migrate_while_writing(guest, target).await {
                let attempt = format!(
                    "a guest in pool \"{pool}\" did not migrate from \"{source}\" to \"{target}\""
                );
                report.fail_with("migration", attempt, &failure, MIGRATION_REMEDY);
                return false;
            }
            source = target;
        }

        let message = format!(
            "a guest in pool \"{pool}\" migrated to {} while it wrote, and kept all {} blocks",
            list_names(nodes),
            guest.blocks
        );
        report.pass("migration", message);
        true
    }

    /// Returns whether the guest's disk is still known to be intact.
    async fn roll_back(&self, guest: &mut Guest<'_>, report: &mut Report<'_>) -> bool {
        let pool = self.pool.name();
        let restored = self.write_and_restore_snapshot(guest).await;
        match &restored {
            Ok(()) => report
                .pass("snapshots", format!("a rollback in pool \"{pool}\" restored every block")),
            Err(failure) => {
                let attempt = format!("a snapshot in pool \"{pool}\" was not restored");
                report.fail_with("snapshots", attempt, failure, LOCAL_REMEDY);
            }
        }
        restored.is_ok()
    }

    async fn write_and_restore_snapshot(&self, guest: &mut Guest<'_>) -> Result<()> {
        let validator = self.validator;
        let draft = validator.draft(&format!("{}.before", guest.name), &json!({"vm": guest.name}));
        validator.api.create::<Snapshot>(validator.project(), &draft).await?;

        let blocks_in_snapshot = guest.blocks;
        guest.write_blocks().await?;

        guest.verb("restore", &json!({"snapshot": "before", "stop": true})).await?;
        guest.blocks = blocks_in_snapshot;
        guest.wait_for_agent().await?;
        guest.verify_blocks().await
    }
}

async fn migrate_while_writing(guest: &mut Guest<'_>, target: &str) -> Result<()> {
    guest.start_writing().await?;
    guest.migrate(target).await?;

    guest.wait_for_agent().await?;
    guest.stop_writing().await?;
    guest.verify_blocks().await
}
