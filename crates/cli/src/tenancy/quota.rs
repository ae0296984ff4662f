//! `novacron quota …`: resource quotas for projects, organizations, users and the whole system.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use novacron_model::tenancy::quota::{QuotaResource, QuotaSpec, QuotaStatus, QuotaSubject};
use novacron_model::{Bytes, Name, Object, Project, ProjectName, Quota, Seconds, Time};
use serde_json::{Value, json};

use crate::args::{LabelArgs, draft, memory_size, storage_size, typed};
use crate::client::{ApiRequest, now};
use crate::failure::{DENIED, Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{self, Column, duration, text};
use crate::tenancy::project;
use crate::verbs::{ListArgs, list};
use crate::{output, prompt};

pub const NOUN: ResourceKind<Quota> = ResourceKind::new(&[
    Column::new("Scope", |quota| text(&quota.meta.name)),
    Column::new("Used", used),
    Column::AGE,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum QuotaCommand {
    /// Set the quota of the current project, an organization, a user or the system
    Set {
        #[command(flatten)]
        holder: HolderArgs,
        /// Hard limits, such as vms=10 or memory=64GiB; `none` removes a limit
        #[arg(long, value_name = "WHAT=AMOUNT", num_args = 1.., value_parser = limit)]
        hard: Vec<Limit>,
        /// Soft limits, which may be exceeded for the --burst period
        #[arg(long, value_name = "WHAT=AMOUNT", num_args = 1.., value_parser = limit)]
        soft: Vec<Limit>,
        /// How long soft limits may be exceeded (12h, 7d)
        #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
        burst: Option<Seconds>,
        /// API rate limit in requests per second; `none` removes the limit
        #[arg(long, value_name = "N", value_parser = rate)]
        requests: Option<Partial<QuotaSpec>>,
    },
    /// Show usage and limits of the current project, an organization, a user or the system
    Show {
        #[command(flatten)]
        holder: HolderArgs,
    },
    /// List quotas
    List(ListArgs),
    /// Remove the quota of the current project, an organization, a user or the system
    Delete {
        #[command(flatten)]
        holder: HolderArgs,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

/// Selects the quota holder; the current project by default.
#[derive(Debug, Clone, Args)]
#[group(multiple = false)]
pub struct HolderArgs {
    /// Select an organization, including all its projects
    #[arg(long, value_name = "ORGANIZATION", value_parser = typed::<Name>)]
    organization: Option<Name>,
    /// Select a user: counts the resources that the user created in any project
    #[arg(long, value_name = "USER", value_parser = typed::<Name>)]
    user: Option<Name>,
    /// Select the whole system
    #[arg(long)]
    system: bool,
}

impl HolderArgs {
    fn holder(self, session: &Session) -> Result<QuotaSubject> {
        Ok(match self {
            Self { organization: Some(name), .. } => QuotaSubject::Organization(name),
            Self { user: Some(name), .. } => QuotaSubject::User(name),
            Self { system: true, .. } => QuotaSubject::System,
            _ => QuotaSubject::Project(ProjectName::new(&*session.project)?),
        })
    }
}

/// A resource and its limit; `None` removes the limit.
type Limit = (QuotaResource, Option<u64>);

fn limit(text: &str) -> Result<Limit, String> {
    let (resource, amount) = text.split_once('=').ok_or("write WHAT=AMOUNT, such as vms=10")?;
    let resource = typed::<QuotaResource>(resource)?;
    let amount = match amount {
        _ if amount.eq_ignore_ascii_case("none") => None,
        _ if resource == QuotaResource::Memory => Some(memory_size(amount)?.0),
        _ if resource.is_bytes() => Some(storage_size(amount)?.0),
        _ => Some(amount.parse().map_err(|_| format!("\"{amount}\" is not a number"))?),
    };
    Ok((resource, amount))
}

/// Parses `--requests` into the merge patch that sets or clears it.
fn rate(text: &str) -> Result<Partial<QuotaSpec>, String> {
    let mut patch = Partial::<QuotaSpec>::new();
    match text.parse::<u32>() {
        Ok(rate) => patch.set(field!(requests), rate),
        Err(_) if text == "none" => patch.clear(field!(requests)),
        Err(_) => return Err("write a number, or none".to_owned()),
    }
    Ok(patch)
}

pub async fn run(session: &Session, command: QuotaCommand) -> Result<()> {
    match command {
        QuotaCommand::Set { holder, hard, soft, burst, requests } => {
            set(session, &holder.holder(session)?, &hard, &soft, burst, requests).await
        }
        QuotaCommand::Show { holder } => show(session, &holder.holder(session)?).await,
        QuotaCommand::List(args) => list::list(session, &NOUN, &args).await,
        QuotaCommand::Delete { holder, yes } => {
            let holder = holder.holder(session)?;
            let question = format!("Remove all limits from {}?", holder.display_name());
            prompt::confirm_on_terminal(&question, yes)?;
            let path = NOUN.path(&session.project, &holder.to_string());
            let response = session.client.call(ApiRequest::delete(path)).await?;
            session.report(&format!("quota of {} removed", holder.display_name()), &response.value)
        }
    }
}

/// Updates the quota, or creates it if it does not exist.
async fn set(
    session: &Session,
    holder: &QuotaSubject,
    hard: &[Limit],
    soft: &[Limit],
    burst: Option<Seconds>,
    requests: Option<Partial<QuotaSpec>>,
) -> Result<()> {
    if hard.is_empty() && soft.is_empty() && burst.is_none() && requests.is_none() {
        return Err(Failure::usage("nothing to set").hint("add a limit, such as --hard vms=10"));
    }

    let mut spec = Partial::<QuotaSpec>::new();
    spec.set(field!(hard), changes(hard));
    spec.set(field!(soft), changes(soft));
    spec.set_some(field!(burst), burst);
    if let Some(requests) = requests {
        spec.extend(requests);
    }

    let name = holder.to_string();
    let patch = Partial::<Object<Quota>>::new().with(field!(spec), &spec);
    let response = match session.client.call(ApiRequest::patch(NOUN.path("", &name), &patch)).await
    {
        Err(failure) if failure.exit == NOT_FOUND => {
            // A new quota has no limits to remove.
            spec.set(field!(hard), amounts(hard));
            spec.set(field!(soft), amounts(soft));
            session.create(&NOUN, &draft(&name, &LabelArgs::default(), &spec)).await?
        }
        response => response?,
    };
    print(session, &response.value)
}

fn changes(limits: &[Limit]) -> BTreeMap<QuotaResource, Option<u64>> {
    limits.iter().copied().collect()
}

fn amounts(limits: &[Limit]) -> BTreeMap<QuotaResource, u64> {
    limits.iter().filter_map(|&(resource, amount)| Some((resource, amount?))).collect()
}

/// Prints a quota. A caller who may not read quotas still sees those of their own projects, from
/// the project status.
async fn show(session: &Session, holder: &QuotaSubject) -> Result<()> {
    let quota = match (session.read(&NOUN, &holder.to_string()).await, holder) {
        (Err(failure), QuotaSubject::Project(name))
            if matches!(failure.exit, NOT_FOUND | DENIED) =>
        {
            let project = session.read(&project::NOUN, name.as_str()).await?;
            if session.is_table() {
                let status = field!(Object<Project>, status).decode(&project)?;
                let spec = QuotaSpec { hard: status.quota, ..QuotaSpec::default() };
                let status = QuotaStatus { used: status.used, ..QuotaStatus::default() };
                return output::line(format_usage(&spec, &status));
            }

            let hard = field!(Object<Project>, status.quota).get(&project);
            let used = field!(Object<Project>, status.used).get(&project);
            json!({"spec": {"hard": hard}, "status": {"used": used}})
        }
        (quota, _) => session.with_kind(NOUN.kind, quota?),
    };
    print(session, &quota)
}

fn print(session: &Session, quota: &Value) -> Result<()> {
    session.print(quota, |quota: &Object<Quota>| format_usage(&quota.spec, &quota.status))
}

/// The formatted usage and limits of one resource.
#[derive(Default)]
struct Row {
    resource: &'static str,
    used: Option<String>,
    soft: Option<String>,
    hard: Option<String>,
    over_since: Option<Time>,
}

const ROWS: &[Column<Row>] = &[
    Column::new("Resource", |row| text(&row.resource)),
    Column::number("Used", |row| text(&row.used)),
    Column::number("Soft", |row| text(&row.soft)),
    Column::number("Hard", |row| text(&row.hard)),
    Column::timed("Above the soft limit", since),
];

fn since(row: &Row, now: Time) -> String {
    text(&row.over_since.map(|time| format!("for {}", duration(now.since(time)))))
}

fn format_amount(resource: QuotaResource, amount: u64) -> String {
    if resource.is_bytes() { Bytes(amount).to_string() } else { amount.to_string() }
}

/// Formats one row for each resource that is in use or limited.
fn format_usage(spec: &QuotaSpec, status: &QuotaStatus) -> String {
    let row = |resource: QuotaResource| {
        let [used, soft, hard] = [&status.used, &spec.soft, &spec.hard]
            .map(|amounts| amounts.get(&resource).map(|amount| format_amount(resource, *amount)));
        (used.is_some() || soft.is_some() || hard.is_some()).then(|| Row {
            resource: resource.as_str(),
            used: used.or_else(|| Some("0".to_owned())),
            soft,
            hard,
            over_since: status.over.get(&resource).copied(),
        })
    };

    let rate = spec.requests.map(|rate| Row {
        resource: "requests/s",
        hard: Some(rate.to_string()),
        ..Row::default()
    });
    let rows: Vec<Row> = QuotaResource::ALL.into_iter().filter_map(row).chain(rate).collect();

    let over = rows.iter().any(|row| row.over_since.is_some());
    let columns = if over { ROWS } else { &ROWS[..ROWS.len() - 1] };
    table::list(columns, &rows, now())
}

/// `vms 3 of 10, memory 6 GiB of 64 GiB`
fn used(quota: &Object<Quota>) -> String {
    let limits = quota.spec.hard.iter().map(|(&resource, &limit)| {
        let used = quota.status.used.get(&resource).copied().unwrap_or(0);
        let [used, limit] = [used, limit].map(|amount| format_amount(resource, amount));
        format!("{} {used} of {limit}", resource.as_str())
    });
    let mut limits: Vec<String> = limits.collect();
    limits.sort();
    text(&limits)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn a_limit_is_an_amount_of_something() {
        assert_eq!(limit("vms=10"), Ok((QuotaResource::Vms, Some(10))));
        assert_eq!(limit("memory=1GiB"), Ok((QuotaResource::Memory, Some(1 << 30))));
        assert_eq!(limit("storage=none"), Ok((QuotaResource::Storage, None)));
        for bad in ["vms", "vms=", "vms=-1", "cars=1", "memory=much", "memory=64"] {
            assert!(limit(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn quota_shows_usage_and_limits() {
        let quota: Object<Quota> = fixture(json!({
            "spec": {"hard": {"vms": 10, "memory": 64_u64 << 30}, "soft": {"vms": 8}},
            "status": {"used": {"vms": 9, "volumes": 2}, "over": {}}}));
        expect![[r"
            RESOURCE  USED  SOFT    HARD
            vms          9     8      10
            memory       0     -  64 GiB
            volumes      2     -       -"]]
        .assert_eq(&format_usage(&quota.spec, &quota.status));
        assert_eq!(used(&quota), "memory 0 B of 64 GiB, vms 9 of 10");
    }
}
