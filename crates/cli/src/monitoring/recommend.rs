//! `novacron recommend`: workload classes and right-sizing, and applying the sizes.

use clap::Args;
use novacron_model::monitoring::forecast::Unit;
use novacron_model::monitoring::recommendation::{Recommendation, RecommendationList};
use novacron_model::{Bytes, Object, Seconds, Vm};
use serde_json::{Value, json};

use crate::args::typed;
use crate::client::{ApiRequest, now, segment};
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{self, Column, text};
use crate::verbs::set;
use crate::{output, prompt};

const VMS: ResourceKind<Vm> = ResourceKind::new(&[]);

#[derive(Debug, Clone, Args)]
pub struct RecommendArgs {
    /// Only these VMs [default: all VMs of the project]
    #[arg(value_name = "VM")]
    names: Vec<String>,
    /// History to size for; a VM needs metrics for a seventh of it
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = typed::<Seconds>)]
    window: Seconds,
    /// Resize the VMs; a change that cannot be hot-plugged waits for the next start
    #[arg(long)]
    apply: bool,
    /// Do not ask for confirmation
    #[arg(long, short, requires = "apply")]
    yes: bool,
}

const COLUMNS: &[Column<Recommendation>] = &[
    Column::new("VM", |item| text(&item.vm)),
    Column::new("Class", |item| text(&item.class)),
    Column::number("CPU p99", |item| Unit::Ratio.format(item.cpu_high)),
    Column::number("Memory peak", |item| {
        text(&item.memory_peak.map(|peak| Unit::Ratio.format(peak)))
    }),
    Column::new("CPUs", |item| change(item.cpus, item.recommended_cpus)),
    Column::new("Memory", |item| change(item.memory, item.recommended_memory)),
];

fn change<T: Copy + PartialEq + std::fmt::Display>(from: T, to: T) -> String {
    if from == to { from.to_string() } else { format!("{from} -> {to}") }
}

/// Prints the recommended sizes. With `--apply` it resizes the VMs, and continues after a failure.
pub async fn run(session: &Session, args: &RecommendArgs) -> Result<()> {
    let project = segment(&session.project);
    let window = args.window.0;
    let path = format!("/v1/projects/{project}/recommendations?window={window}s");
    let list = select(decode(&session.client.get(&path).await?)?, &args.names)?;
    if !list.skipped.is_empty() {
        output::note(format!("too little history: {}", text(&list.skipped)));
    }

    let changes: Vec<&Recommendation> = list.items.iter().filter(|item| item.is_change()).collect();
    if !args.apply || changes.is_empty() {
        let hint = if changes.is_empty() { "" } else { "; add --apply to resize" };
        return session.report(&format!("{}{hint}", format_list(&list)), &json!(list));
    }

    output::note(format_list(&list));
    prompt::confirm_on_terminal("Resize these VMs?", args.yes)?;

    let mut resized = Vec::new();
    let mut first_failure = None;
    for item in changes {
        match resize(session, item).await {
            Ok(vm) if session.is_table() => set::report(session, &VMS, &item.vm, &vm)?,
            Ok(vm) => resized.push(vm),
            Err(failure) => {
                output::note(format!("{} was not resized: {failure}", VMS.display_name(&item.vm)));
                first_failure.get_or_insert(failure.exit);
            }
        }
    }

    if !session.is_table() {
        session.report("", &Value::from(resized))?;
    }
    match first_failure {
        Some(exit) => Err(Failure::silent(exit)),
        None => Ok(()),
    }
}

/// Keeps the named VMs, and sums their savings.
fn select(mut list: RecommendationList, names: &[String]) -> Result<RecommendationList> {
    let is_known = |name: &&String| {
        list.skipped.contains(name) || list.items.iter().any(|item| item.vm == **name)
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(Failure::new(NOT_FOUND, format!("{} does not exist", VMS.display_name(name))));
    }
    if !names.is_empty() {
        list.items.retain(|item| names.contains(&item.vm));
        list.skipped.retain(|name| names.contains(name));
        let items = || list.items.iter();
        let cpus =
            items().map(|item| i64::from(item.cpus) - i64::from(item.recommended_cpus)).sum();
        let bytes = items()
            .map(|item| item.memory.0.cast_signed() - item.recommended_memory.0.cast_signed())
            .sum();
        list.saved_cpus = cpus;
        list.saved_memory = bytes;
    }
    Ok(list)
}

/// Fails if the VM was changed since the recommendation was made.
async fn resize(session: &Session, item: &Recommendation) -> Result<Value> {
    let patch = Partial::<Object<Vm>>::new()
        .with(field!(spec.cpus), item.recommended_cpus)
        .with(field!(spec.memory), item.recommended_memory);
    let call = ApiRequest::patch(VMS.path(&session.project, &item.vm), &patch)
        .header(http::header::IF_MATCH, format!("\"{}\"", item.revision));
    Ok(session.client.call(call).await?.value)
}

fn format_list(list: &RecommendationList) -> String {
    if list.items.is_empty() {
        return "no recommendations".to_owned();
    }
    let sign = if list.saved_memory < 0 { "-" } else { "" };
    let cpus = list.saved_cpus;
    let memory = Bytes(list.saved_memory.unsigned_abs());
    let plural = if cpus.abs() == 1 { "" } else { "s" };
    let table = table::list(COLUMNS, &list.items, now());
    format!("{table}\n\nexpected saving: {cpus} vCPU{plural} and {sign}{memory} of memory")
}
