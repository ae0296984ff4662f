//! `search` and `list --all`: the VMs of all projects.

use clap::Args;
use novacron_model::compute::search::{SearchHit, SearchResults};
use novacron_model::{Object, Vm};
use serde_json::Value;

use super::endpoints::{self, node_of};
use super::{NOUN, columns};
use crate::client::path::query;
use crate::decode::{decode, object_name};
use crate::failure::{DENIED, Failure, NOT_FOUND, Result};
use crate::output;
use crate::partial::field;
use crate::session::Session;
use crate::table::{Column, size, text};
use crate::tenancy::project;
use crate::verbs::{ListArgs, list};

const HIT_COLUMNS: &[Column<SearchHit>] = &[
    Column::new("Project", |hit| text(&hit.vm.project)),
    Column::new("Name", |hit| text(&hit.vm.name)),
    Column::new("State", |hit| text(&hit.state)),
    Column::new("Node", |hit| text(&hit.node)),
    Column::new("Match", |hit| format!("{} {}", text(&hit.field), hit.value)),
];

const VM_COLUMNS: &[Column<Object<Vm>>] = &[
    Column::new("Project", |vm| text(&vm.meta.project)),
    Column::NAME,
    Column::new("State", |vm| text(&vm.status.state)),
    Column::number("CPUs", |vm| text(&vm.spec.cpus)),
    Column::number("Memory", |vm| size(vm.spec.memory)),
    Column::new("Address", columns::endpoint),
    Column::new("Node", |vm| text(&node_of(vm))),
    Column::AGE,
];

#[derive(Debug, Clone, Args)]
pub struct VmListArgs {
    /// List the VMs of all projects that you may read
    #[arg(short = 'A', long, visible_alias = "all-projects")]
    all: bool,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Clone, Args)]
pub struct SearchArgs {
    /// Words that must all occur in a VM's name, addresses, MAC addresses, labels or notes
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    /// Show at most this many VMs
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

/// Lists the VMs of the current project, or with `--all` those of every readable project.
pub async fn list(session: &Session, args: &VmListArgs) -> Result<()> {
    if !args.all {
        return endpoints::list(session, &args.list).await;
    }

    let every = ListArgs::default();
    let projects = list::objects(session, &project::NOUN.collection(""), &every, |_| true).await?;

    let mut vms = Vec::new();
    for name in projects.iter().filter_map(object_name) {
        match list::objects(session, &NOUN.collection(name), &args.list, |_| true).await {
            Ok(mut found) => {
                if session.is_table() {
                    endpoints::replace_addresses(session, &mut found).await;
                }
                vms.extend(found.into_iter().map(|vm| session.with_kind(NOUN.kind, vm)));
            }
            // The caller may not read its VMs, or it has just been deleted.
            Err(failure) if [DENIED, NOT_FOUND].contains(&failure.exit) => {}
            Err(failure) => return Err(failure),
        }
    }

    // The server applies the order and the limit only within each project.
    sort(&mut vms, args.list.sort.as_deref());
    vms.truncate(args.list.limit.unwrap_or(usize::MAX));

    if session.is_table() && vms.is_empty() {
        output::note(format!("no {}", NOUN.many()));
        return Ok(());
    }
    session.print_list(VM_COLUMNS, &vms)
}

/// Without an order, the VMs stay grouped by project.
fn sort(vms: &mut [Value], order: Option<&str>) {
    let Some(order) = order else { return };
    let field = order.trim_start_matches('-');
    if field == "created" {
        // The fraction of a second has no fixed length, so times do not sort as text.
        vms.sort_by_cached_key(|vm| field!(Object<Vm>, meta.created).decode(vm).ok());
    } else {
        vms.sort_by_cached_key(|vm| object_name(vm).map(str::to_owned));
    }

    if field != order {
        vms.reverse();
    }
}

pub async fn search(session: &Session, args: &SearchArgs) -> Result<()> {
    let words = args.words.join(" ");
    let limit = args.limit.to_string();
    let path = format!("/v1/search{}", query([("query", words.as_str()), ("limit", &limit)]));
    let results = session.client.get(&path).await?;

    let hits: Vec<Value> = decode(field!(SearchResults, items).get(&results))?;
    if hits.is_empty() {
        return Err(Failure::new(NOT_FOUND, format!("no VM matches \"{words}\"")));
    }
    session.print_list(HIT_COLUMNS, &hits)?;

    let total: usize = decode(field!(SearchResults, total).get(&results))?;
    if total > hits.len() {
        output::note(format!("{} more match; raise --limit or add a word", total - hits.len()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn vms_of_the_same_second_sort_by_time() {
        let vm = |second| json!({"meta": {"created": format!("2026-01-01T10:00:{second}Z")}});
        let mut vms = ["00.55", "00", "00.5"].map(vm);
        sort(&mut vms, Some("created"));
        assert_eq!(vms, ["00", "00.5", "00.55"].map(vm));
    }
}
