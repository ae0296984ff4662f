//! `novacron replication …`: keep standby copies of VMs at another site.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::monitoring::query::{QueryResult, Series};
use novacron_model::site::SiteLink;
use novacron_model::site::replication::{ReplicatedVmHealth, ReplicationSpec, ReplicationState};
use novacron_model::{Bytes, Object, Replication, Seconds};

use crate::args::{bandwidth, typed};
use crate::backup::policy::{interval, selector_label};
use crate::client::path::query;
use crate::client::{ApiRequest, now};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::prompt;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, lines, seconds, size, text};
use crate::verbs::{Help, Resource, StandardCommand};

impl Resource for Replication {
    const HELP: Help = Help {
        placeholder: "REPLICATION",
        create: "Replicate VMs to another site, by label or by name",
        list: "List replications, with this site's role in each",
        set: "Change a replication at its source, or the points that its standby keeps",
        delete: "End replications at both sites; the VMs and their copies stay",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |replication| text(&replication.status.state).replace('_', " ")),
        Column::detail("Reason", |replication| text(&replication.status.reason)),
        Column::new("Role", |replication| {
            text(&replication.status.ownership.as_ref().map(|ownership| ownership.role))
        }),
        Column::new("Site", |replication| text(&replication.spec.site)),
        Column::detail("Epoch", |replication| {
            text(&replication.status.ownership.as_ref().map(|ownership| ownership.epoch))
        }),
        Column::new("Selector", |replication| {
            let labels =
                replication.spec.selector.iter().map(|(key, value)| format!("{key}={value}"));
            labels.collect::<Vec<_>>().join(",")
        }),
        Column::detail("Named VMs", |replication| lines(replication.spec.vms.iter().map(text))),
        Column::detail("Excluded disks", |replication| {
            lines(replication.spec.exclude_disks.iter().map(text))
        }),
        Column::new("RPO", |replication| interval(replication.spec.rpo)),
        Column::detail("Bandwidth", |replication| size(replication.spec.bandwidth)),
        Column::detail("Hourly points", |replication| text(&replication.spec.keep_hourly)),
        Column::detail("Daily points", |replication| text(&replication.spec.keep_daily)),
        Column::list_only("VMs", |replication| text(&vms(replication).len())),
        Column::detail("VMs", |replication| lines(vms(replication).iter().map(describe_vm))),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SettingFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<ReplicationSpec>> {
        let SettingFlags { selector, vms, .. } = &flags.settings;
        if selector.is_empty() && vms.is_empty() {
            return Err(Failure::usage("a replication needs --selector KEY=VALUE or --vm NAME"));
        }

        let mut spec = Self::set_spec(&flags.settings)?.with(field!(site), &flags.to);
        if selector.is_empty() {
            spec.set(field!(selector), BTreeMap::<String, Option<String>>::new());
        }
        Ok(spec)
    }

    fn set_spec(flags: &SettingFlags) -> Result<Partial<ReplicationSpec>> {
        let selector: BTreeMap<String, Option<String>> = flags.selector.iter().cloned().collect();
        let mut spec = Partial::<ReplicationSpec>::new();
        spec.set_nonempty(field!(selector), selector);
        spec.set_nonempty(field!(vms), flags.vms.clone());
        if flags.no_vms {
            spec.clear(field!(vms));
        }
        spec.set_nonempty(field!(exclude_disks), flags.exclude_disks.clone());
        if flags.all_disks {
            spec.clear(field!(exclude_disks));
        }

        spec.set_some(field!(rpo), flags.rpo);
        spec.set_some(field!(bandwidth), flags.bandwidth);
        spec.set_some(field!(keep_hourly), flags.keep_hourly);
        spec.set_some(field!(keep_daily), flags.keep_daily);
        if flags.no_bandwidth {
            spec.clear(field!(bandwidth));
        }
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// Site that gets the standby VMs
    #[arg(long, value_name = "SITE")]
    to: String,
    #[command(flatten)]
    settings: SettingFlags,
}

#[derive(Debug, Clone, Args)]
pub struct SettingFlags {
    /// Replicate the VMs with this label, or with KEY- drop it; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = selector_label)]
    selector: Vec<(String, Option<String>)>,
    /// Replicate these VMs by name, which replaces the current list; may be repeated
    #[arg(long = "vm", value_name = "NAME", value_delimiter = ',')]
    vms: Vec<String>,
    /// Select VMs only by their labels
    #[arg(long, conflicts_with = "vms")]
    no_vms: bool,
    /// Give the standbys a blank disk in place of each with this name; may be repeated
    #[arg(long = "exclude-disk", value_name = "DISK", value_delimiter = ',')]
    exclude_disks: Vec<String>,
    /// Exclude no disk
    #[arg(long, conflicts_with = "exclude_disks")]
    all_disks: bool,
    /// Greatest age of the standby's data, from 5s to 1d [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    rpo: Option<Seconds>,
    /// Limit per second for all VMs together, such as 50MiB [default: none]
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    bandwidth: Option<Bytes>,
    /// Remove the bandwidth limit
    #[arg(long, conflicts_with = "bandwidth")]
    no_bandwidth: bool,
    /// At the standby: keep a recovery point of each of this many hours, up to 168
    #[arg(long, value_name = "COUNT")]
    keep_hourly: Option<u16>,
    /// At the standby: keep a recovery point of each of this many days, up to 90
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<u16>,
}

#[derive(Debug, Clone, Subcommand)]
pub enum ReplicationCommand {
    #[command(flatten)]
    Standard(StandardCommand<Replication>),
    /// Print the age of the standby's data for each VM
    Lag {
        /// Name of the replication
        #[arg(value_name = "REPLICATION")]
        name: String,
    },
    /// Confirm at this site that the VMs which have left are no longer to be replicated
    Acknowledge {
        /// Name of the replication
        #[arg(value_name = "REPLICATION")]
        name: String,
    },
    /// Discard the writes that this site never sent, and make it the standby
    Discard {
        /// Name of the replication
        #[arg(value_name = "REPLICATION")]
        name: String,
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
}

pub async fn run(session: &Session, command: ReplicationCommand) -> Result<()> {
    let noun = ResourceKind::new(Replication::COLUMNS);
    match command {
        ReplicationCommand::Standard(command) => command.run(session).await,
        ReplicationCommand::Lag { name } => {
            print_lag(session, &session.get(&noun, &name).await?).await
        }
        ReplicationCommand::Acknowledge { name } => {
            let path = format!("{}/acknowledge", noun.path(&session.project, &name));
            let response = session.client.call(ApiRequest::post_empty(path)).await?;
            let text = format!("the VMs that have left \"{name}\" are acknowledged at this site");
            session.report(&text, &response.value)
        }
        ReplicationCommand::Discard { name, yes } => {
            let question = "The other site's data will overwrite the disks here. Discard?";
            prompt::confirm_on_terminal(question, yes)?;

            let path = format!("{}/discard", noun.path(&session.project, &name));
            let response = session.client.call(ApiRequest::post_empty(path)).await?;
            session.report(&format!("this site is the standby of \"{name}\""), &response.value)
        }
    }
}

async fn print_lag(session: &Session, replication: &Object<Replication>) -> Result<()> {
    // A VM that has just changed its node has two series.
    let series =
        format!("novacron_replication_lag_seconds{{replication=\"{}\"}}", replication.name());
    let expression = format!("min by (vm) ({series})");
    let project = replication.meta.project.as_ref().map_or("", |project| project.as_str());
    let parameters = query([("query", expression.as_str()), ("project", project)]);
    let response = session.client.get(&format!("/v1/metrics/query{parameters}")).await?;

    let result: QueryResult = decode(&response)?;
    let describe = |vm: &ReplicatedVmHealth| {
        let own = result.series.iter().find(|series| series.labels.get("vm") == Some(&vm.name));
        let lag = match (vm.captured_at, vm.state) {
            (Some(time), _) => Some(Duration::from_millis(now().since(time)).as_secs_f64()),
            // The last sample is not the present age if the VM's node has stopped taking any.
            (None, ReplicationState::Behind) => None,
            (None, _) if vm.left_at.is_some() => None,
            (None, _) => own.and_then(Series::last_value),
        };
        match lag {
            Some(lag) => format!("{}: {lag:.1} s", vm.name),
            None => format!("{}: unknown", vm.name),
        }
    };
    session.report(&lines(vms(replication).iter().map(describe)), &response)
}

/// What an operator should know before a failover, as far as the caller may read it: whether the
/// source answers, the age of the data, and the VMs that would not start. A failed read only leaves
/// its part out, because nothing must hold up a failover.
pub async fn failover_warnings(session: &Session, name: &str) -> Vec<String> {
    let replications = ResourceKind::new(Replication::COLUMNS);
    let Ok(replication) = session.get(&replications, name).await else { return Vec::new() };

    let mut warnings = Vec::new();
    let site = &replication.spec.site;
    let found = session.get(&super::NOUN, site.as_str()).await;
    match found.ok().and_then(|found| found.status.link) {
        Some(SiteLink { changed_at, error: Some(_) }) => warnings.push(format!(
            "Site \"{site}\" has not answered since {}, so a planned failover cannot work.",
            seconds(changed_at)
        )),
        Some(_) => {
            warnings
                .push(format!("Site \"{site}\" answers, so a planned failover loses no write."));
        }
        None => {}
    }

    if replication.status.state == ReplicationState::Current {
        warnings.push(format!("The data is at most {} old.", interval(replication.spec.rpo)));
    }

    let is_notable = |vm: &&ReplicatedVmHealth| {
        vm.state != ReplicationState::Current || vm.start_error().is_some()
    };
    warnings.extend(vms(&replication).iter().filter(is_notable).map(describe_vm));
    warnings
}

fn vms(replication: &Object<Replication>) -> &[ReplicatedVmHealth] {
    replication.status.health.as_ref().map_or(&[], |health| &health.vms)
}

fn describe_vm(vm: &ReplicatedVmHealth) -> String {
    let state = text(&vm.state).replace('_', " ");
    let data = match vm.captured_at {
        Some(time) => format!(", data of {}", seconds(time)),
        None if vm.state == ReplicationState::Behind => ", data of unknown age".to_owned(),
        None => String::new(),
    };
    let reason = vm.reason.as_ref().map(|reason| format!(": {reason}"));
    let title = format!("{}: {state}{data}{}", vm.name, reason.unwrap_or_default());

    let obstacle = vm.start_error().map(|why| format!("  the standby would not start: {why}"));
    let differences = vm.standby.iter().flat_map(|check| &check.differences);
    let differences = differences.map(|difference| format!("  at the standby, {difference}"));
    lines(std::iter::once(title).chain(obstacle).chain(differences))
}
