//! `migrate`: live migration of a running VM, or offline migration of a stopped one.

use clap::{Args, ValueEnum};
use novacron_model::compute::bulk_migration::{BulkMigrateRequest, BulkMigrateVm};
use novacron_model::compute::vm::MigrationMode;
use novacron_model::request::MigrateRequest;
use novacron_model::task::MigrationReport;
use novacron_model::tenancy::project;
use novacron_model::{Bytes, Error, Name, Object, ProjectName, Seconds, Task};

use super::NOUN;
use crate::args::{WaitArgs, bandwidth, typed};
use crate::client::ApiRequest;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::task;

#[derive(Debug, Clone, Args)]
pub struct MigrateArgs {
    /// Names of the VMs
    #[arg(required = true, value_name = "VM")]
    names: Vec<String>,
    /// Number of VMs to migrate at a time [default: 2]
    #[arg(long, value_name = "N")]
    max_concurrent: Option<u32>,
    /// Target node [default: chosen by the scheduler]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Target pool for storage migration of local disks [default: the pool with the same name]
    #[arg(long, value_name = "POOL")]
    pool: Option<String>,
    /// Maximum downtime of the guest [default: 300ms]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Millis>)]
    max_downtime: Option<Millis>,
    /// Roll back the migration if it takes longer than this [default: 10m, or more for a large VM]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    deadline: Option<Seconds>,
    /// Live migration method [default: auto]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Bandwidth limit per second for memory transfer, such as 100MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    bandwidth: Option<Bytes>,
    /// Allow a target whose QEMU has a defect that the guest has no workaround for
    #[arg(long)]
    allow_qemu_defects: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Mode {
    /// Use post-copy only if pre-copy cannot meet the goal
    Auto,
    /// Never use post-copy; the guest survives a failed migration
    PreCopy,
    /// Switch over immediately; the guest restarts if either node fails during the migration
    PostCopy,
}

impl From<Mode> for MigrationMode {
    fn from(flag: Mode) -> Self {
        match flag {
            Mode::Auto => Self::Auto,
            Mode::PreCopy => Self::PreCopy,
            Mode::PostCopy => Self::PostCopy,
        }
    }
}

pub async fn migrate(session: &Session, args: &MigrateArgs) -> Result<()> {
    let [name] = args.names.as_slice() else { return migrate_several(session, args).await };

    let mut body = Partial::<MigrateRequest>::new();
    body.set_some(field!(to), args.to.as_deref());
    body.set_some(field!(pool), args.pool.as_deref());
    body.set_some(field!(max_downtime_ms), args.max_downtime.map(|downtime| downtime.0));
    body.set_some(field!(deadline), args.deadline);
    body.set_some(field!(mode), args.mode.map(MigrationMode::from));
    body.set_some(field!(bandwidth), args.bandwidth);
    body.set_some(field!(allow_qemu_defects), args.allow_qemu_defects.then_some(true));

    let path = NOUN.path(&session.project, name) + "/migrate";
    let response = session.client.call(ApiRequest::post(path, &body)).await?;
    let Some(id) = response.task.clone().filter(|_| !args.wait.no_wait && session.is_table())
    else {
        let target = NOUN.path(&session.project, name);
        return task::wait_and_report(session, response, &args.wait, "", Some(target)).await;
    };

    let done = task::done(session, &id, args.wait.timeout).await?;
    session.print(&done, |task: &Object<Task>| format_result(name, task.status.migration.as_ref()))
}

/// Starts a bulk migration, and prints each VM's result.
async fn migrate_several(session: &Session, args: &MigrateArgs) -> Result<()> {
    let single_vm_flags = [
        ("--pool", args.pool.is_some()),
        ("--max-downtime", args.max_downtime.is_some()),
        ("--deadline", args.deadline.is_some()),
        ("--mode", args.mode.is_some()),
        ("--bandwidth", args.bandwidth.is_some()),
        ("--allow-qemu-defects", args.allow_qemu_defects),
    ];
    if let Some((flag, _)) = single_vm_flags.iter().find(|(_, is_given)| *is_given) {
        return Err(Failure::usage(format!("{flag} applies only to a single VM"))
            .hint("omit it, or migrate the VMs one by one"));
    }

    let mut vms = Vec::new();
    for name in &args.names {
        vms.push(BulkMigrateVm {
            project: ProjectName::new(&*session.project)?,
            name: Name::new(name.as_str())?,
        });
    }
    let target_node = args.to.as_deref().map(Name::new).transpose()?;
    let body = BulkMigrateRequest { vms, target_node, max_concurrent: args.max_concurrent };

    let request = ApiRequest::post("/v1/cluster/bulk-migrate".to_owned(), &body);
    let started = session.client.call(request).await?.value;
    let id = field!(Object<Task>, meta).decode(&started)?.name;
    if args.wait.no_wait {
        return session.report(&id, &started);
    }

    // The results matter most if the task has failed, so they are printed before its error.
    let outcome = match task::until_done_in(session, project::DEFAULT, &id, args.wait.timeout).await
    {
        Err(failure) if failure.is_signalled() || failure.is_unreachable() => return Err(failure),
        outcome => outcome.map(drop),
    };
    let latest = session.client.get(&task::NOUN.path(project::DEFAULT, &id)).await;
    let printed = latest.and_then(|latest| session.print(&latest, task::bulk_migration_results));
    outcome.and(printed)
}

/// Formats the result, followed by the forecast if there is one:
/// `VM "web" is on node "b"; 182 MiB in 2.1 s, downtime 41 ms`.
fn format_result(name: &str, migration: Option<&MigrationReport>) -> String {
    let Some(migration) = migration else { return format!("{} migrated", NOUN.display_name(name)) };

    let how =
        if migration.method.is_some_and(|method| method.post_copy) { " by post-copy" } else { "" };
    let sentence = format!("{} is on node \"{}\"{how}", NOUN.display_name(name), migration.to);

    let [measured, forecast] = [migration.measured, migration.forecast]
        .map(|stats| stats.map(task::format_migration_stats));
    match (measured, forecast) {
        (Some(measured), Some(forecast)) => {
            format!("{sentence}; {measured} (expected: {forecast})")
        }
        (Some(measured), None) => format!("{sentence}; {measured}"),
        _ => sentence,
    }
}

/// A duration in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Millis(u64);

impl std::str::FromStr for Millis {
    type Err = Error;

    /// Parses `300ms`, or any duration that [`Seconds`] accepts.
    fn from_str(text: &str) -> std::result::Result<Self, Error> {
        novacron_model::units::parse_millis(text).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::compute::vm::MigrationStats;
    use serde_json::json;

    use super::*;
    use crate::decode::decode;

    #[test]
    fn downtime_parses_milliseconds_and_seconds() {
        let read = |text: &str| text.parse::<Millis>().map(|millis| millis.0).ok();
        assert_eq!([read("300ms"), read("2s"), read("soon")], [Some(300), Some(2000), None]);
    }

    #[test]
    fn result_includes_the_migration_statistics() {
        let stats = |total_ms, downtime_ms, mib| {
            Some(MigrationStats { total_ms, downtime_ms, bytes: Bytes::mib(mib), passes: 1 })
        };
        let result = |measured, forecast| {
            let migration = decode(&json!({"from": "a", "to": "b"})).unwrap();
            format_result("web", Some(&MigrationReport { forecast, measured, ..migration }))
        };
        let measured = stats(2100, 41, 182);
        assert_eq!(
            result(measured, None),
            "VM \"web\" is on node \"b\"; 182 MiB in 2.1 s, downtime 41 ms"
        );
        let expected = "(expected: 180 MiB in 2.0 s, downtime 30 ms)";
        assert!(result(measured, stats(2000, 30, 180)).ends_with(expected));
        assert_eq!(result(None, None), "VM \"web\" is on node \"b\"");
        assert_eq!(
            result(stats(900, 0, 1024), None),
            "VM \"web\" is on node \"b\"; 1 GiB in 0.9 s"
        );
    }
}
