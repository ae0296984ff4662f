//! `novacron dr …`: disaster recovery plans.

use clap::{Args, Subcommand};
use novacron_model::backup::dr_plan::{DrPlanSpec, DrRequest, DrRun, DrRunVm, DrVm, DrVmState};
use novacron_model::{DrPlan, Object, Seconds, Time};

use super::policy::interval;
use crate::args::{WaitArgs, typed};
use crate::client::{ApiRequest, now};
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::site::replication::failover_warnings;
use crate::table::{Column, duration, lines, seconds, text};
use crate::verbs::{Help, Resource, StandardCommand};
use crate::{prompt, task};

impl Resource for DrPlan {
    const HELP: Help = Help {
        placeholder: "PLAN",
        create: "Create a plan that recovers VMs from another cluster's backups",
        list: "List DR plans with their current RPO and last measured RTO",
        set: "Change a DR plan",
        delete: "Delete DR plans; recovered VMs stay",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |plan| text(&plan.status.state).replace('_', " ")),
        Column::detail("Reason", |plan| text(&plan.status.reason)),
        Column::new("Repository", |plan| text(&plan.spec.repository)),
        Column::detail("Replication", |plan| text(&plan.spec.replication)),
        Column::list_only("VMs", |plan| {
            text(&plan.spec.replication.is_none().then_some(plan.spec.vms.len()))
        }),
        Column::detail("VMs", |plan| lines(plan.spec.vms.iter().map(|vm| describe_vm(plan, vm)))),
        Column::detail("Networks", |plan| {
            let mappings = plan.spec.networks.iter();
            lines(mappings.map(|mapping| format!("{} → {}", mapping.from, mapping.to)))
        }),
        Column::detail("Pool", |plan| text(&plan.spec.pool)),
        Column::detail("Instant", |plan| text(&plan.spec.instant)),
        Column::detail("Keeps identity", |plan| text(&(plan.spec.keep_identity == Some(true)))),
        Column::elapsed("RPO", |plan| plan.status.readiness.as_ref()?.recovery_point),
        Column::detail("RPO target", |plan| text(&plan.spec.rpo_target.map(interval))),
        Column::number("RTO", |plan| text(&plan.status.rto.map(|rto| duration(rto.duration_ms)))),
        Column::new("RTO measured", |plan| seconds(plan.status.rto.map(|rto| rto.measured))),
        Column::detail("Scanned", |plan| {
            seconds(plan.status.readiness.as_ref().and_then(|readiness| readiness.scanned))
        }),
        Column::detail("Running", |plan| lines(plan.status.run.iter().map(describe_run))),
        Column::detail("Last test", |plan| lines(plan.status.last_test.iter().map(describe_run))),
        Column::detail("Last failover", |plan| {
            lines(plan.status.last_failover.iter().map(describe_run))
        }),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = PlanFlags;
    type Set = PlanFlags;

    fn create_spec(flags: &PlanFlags) -> Result<Partial<DrPlanSpec>> {
        if flags.repository.is_none() || flags.vms.is_empty() {
            return Err(Failure::usage("a DR plan needs --repository and at least one --vm"));
        }
        Self::set_spec(flags)
    }

    fn set_spec(flags: &PlanFlags) -> Result<Partial<DrPlanSpec>> {
        // The VMs of one `--vm` flag start together.
        let mut vms = Vec::new();
        for (names, order) in flags.vms.iter().zip(1_u32..) {
            for name in names.split(',') {
                vms.push(
                    Partial::<DrVm>::new()
                        .with(field!(name), name.trim())
                        .with(field!(order), order),
                );
            }
        }

        let mut spec = Partial::<DrPlanSpec>::new();
        spec.set_nonempty(field!(vms), vms);
        spec.set_nonempty(field!(networks), super::restore::network_mappings(&flags.networks));
        spec.set_some(field!(repository), flags.repository.as_ref());
        spec.set_some(field!(pool), flags.pool.as_ref());
        spec.set_some(field!(instant), flags.instant);
        spec.set_some(field!(keep_identity), flags.keep_identity);
        spec.set_some(field!(boot_timeout), flags.boot_timeout);
        spec.set_some(field!(rpo_target), flags.rpo_target);
        spec.set_some(field!(scan_interval), flags.scan_interval);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct PlanFlags {
    /// Repository that receives the other cluster's backups
    #[arg(long)]
    repository: Option<String>,
    /// VMs that start together; repeat for each step of the start order
    #[arg(long = "vm", value_name = "NAME[,NAME]")]
    vms: Vec<String>,
    /// Connect the NICs of one network to another; may be repeated
    #[arg(long = "network", value_name = "OLD=NEW", value_parser = super::restore::mapping)]
    networks: Vec<(String, String)>,
    /// Pool for the volumes [default: the original pools]
    #[arg(long)]
    pool: Option<String>,
    /// Boot each VM from the repository while its disks are filled in
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    instant: Option<bool>,
    /// Keep each VM's MAC addresses and SMBIOS UUID in a failover [default for a new plan: true]
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    keep_identity: Option<bool>,
    /// Time that each guest may take to boot [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    boot_timeout: Option<Seconds>,
    /// Warn when a VM's newest backup is older than this
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    rpo_target: Option<Seconds>,
    /// Time between scans of the repository [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    scan_interval: Option<Seconds>,
}

#[derive(Debug, Clone, Subcommand)]
pub enum DrCommand {
    #[command(flatten)]
    Standard(StandardCommand<DrPlan>),
    /// Boot isolated copies of a plan's VMs, measure the RTO, and delete them
    Test {
        #[command(flatten)]
        args: RunArgs,
        /// Leave the copies running for this long, up to 7d, to log in to them
        #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
        keep: Option<Seconds>,
    },
    /// Delete the copies that a test has kept
    EndTest {
        /// Name of the DR plan
        plan: String,
    },
    /// Restore or take over a plan's VMs, and start them on their networks
    Failover {
        #[command(flatten)]
        args: RunArgs,
        /// Have a replication's source shut its VMs down and send their last writes
        #[arg(long)]
        planned: bool,
        /// Power off the guests that do not shut down in time, instead of giving up
        #[arg(long, requires = "planned")]
        force: bool,
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub struct RunArgs {
    /// Name of the DR plan
    plan: String,
    /// Use the newest backups or kept points from before this time, such as 2d or
    /// 2026-01-31T12:00:00Z
    #[arg(long, visible_alias = "at", value_name = "TIME", value_parser = past_time)]
    before: Option<Time>,
    #[command(flatten)]
    wait: WaitArgs,
}

fn past_time(text: &str) -> Result<Time, String> {
    Time::parse_past(text, now()).map_err(|error| error.with_hint())
}

pub async fn run(session: &Session, command: DrCommand) -> Result<()> {
    let noun = ResourceKind::new(DrPlan::COLUMNS);
    let mut body = DrRequest::default();
    let (verb, args) = match command {
        DrCommand::Standard(command) => return command.run(session).await,
        DrCommand::EndTest { plan } => {
            let path = format!("{}/end-test", noun.path(&session.project, &plan));
            let response = session.client.call(ApiRequest::post_empty(path)).await?;
            return session.report("the copies of the test are being deleted", &response.value);
        }
        DrCommand::Test { args, keep } => {
            body.keep = keep;
            ("test", args)
        }
        DrCommand::Failover { args, planned, force, yes } => {
            let plan = session.get(&noun, &args.plan).await?;
            let mut question = failover_question(&plan.spec, planned);
            if let Some(time) = args.before {
                question = format!("The VMs go back to {} or before. {question}", seconds(time));
            }
            if let Some(name) = plan.spec.replication.as_ref().filter(|_| !yes) {
                let warnings = failover_warnings(session, name.as_str()).await;
                question = lines(warnings.into_iter().chain([question]));
            }
            prompt::confirm_on_terminal(&question, yes)?;
            body = DrRequest { planned, force, ..body };
            ("failover", args)
        }
    };

    body.before = args.before;
    let path = format!("{}/{verb}", noun.path(&session.project, &args.plan));
    let response = session.client.call(ApiRequest::post(path, &body)).await?;
    let Some(id) = response.task.as_ref().filter(|_| !args.wait.no_wait) else {
        return task::wait_and_report(session, response, &args.wait, "", None).await;
    };
    task::done(session, id, args.wait.timeout).await?;

    let Some(plan) = task::if_readable(session.read(&noun, &args.plan).await)? else {
        return Ok(());
    };
    session.print(&plan, |plan: &Object<DrPlan>| {
        let run = if verb == "test" { &plan.status.last_test } else { &plan.status.last_failover };
        let title = format!("{verb} of {} succeeded", noun.display_name(plan.name()));
        lines(std::iter::once(title).chain(run.iter().map(describe_run)))
    })
}

fn failover_question(spec: &DrPlanSpec, is_planned: bool) -> String {
    match spec.replication {
        Some(_) if is_planned => "Shut the VMs down at the other site, and start them here?".into(),
        Some(_) => "Writes that the other site has not sent stay there, and its VMs run until it \
                    hears of this. Take them over?"
            .into(),
        None => format!(
            "The original VMs must be off, or both will run. Start {} here from backups?",
            spec.vms.len()
        ),
    }
}

fn describe_vm(plan: &Object<DrPlan>, vm: &DrVm) -> String {
    let mut points = plan.status.readiness.iter().flat_map(|readiness| &readiness.vms);
    let taken = points.find(|point| point.vm == vm.name).and_then(|point| point.taken);
    let backup = taken.map(|taken| format!("backup of {}", seconds(taken)));
    format!("{}. {}: {}", vm.order, vm.name, backup.as_deref().unwrap_or("no backup"))
}

fn describe_run(run: &DrRun) -> String {
    let took = run.finished.map(|end| format!(", took {}", duration(end.since(run.started))));
    let title = format!("started {}{}", seconds(run.started), took.unwrap_or_default());
    let warning = run.network_error.as_ref().map(|error| format!("without NICs: {error}"));
    let entries = run.vms.iter().map(describe_entry);
    lines(std::iter::once(title).chain(warning).chain(entries).chain(describe_copies(run)))
}

fn describe_copies(run: &DrRun) -> Option<String> {
    let until = seconds(run.kept_until?);
    let copies = run.vms.iter().filter_map(|vm| Some(vm.restored_as.as_ref()?.as_str()));
    Some(format!("copies kept until {until}: {}", copies.collect::<Vec<_>>().join(", ")))
}

fn describe_entry(vm: &DrRunVm) -> String {
    let state = match (vm.state, vm.up_after_ms, &vm.error) {
        (_, _, Some(error)) if vm.unconfirmed => format!("running, not confirmed: {error}"),
        (_, _, Some(error)) => format!("failed: {error}"),
        (_, Some(time), _) => format!("up after {}, data of {}", duration(time), seconds(vm.taken)),
        (DrVmState::Kept, ..) if vm.uid.is_none() => "left stopped, as at its source".to_owned(),
        (DrVmState::Kept, ..) => "kept from an earlier failover".to_owned(),
        (state, ..) => text(&state),
    };
    format!("{}. {}: {state}", vm.order, vm.name)
}
