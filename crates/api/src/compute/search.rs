//! The search for VMs across projects.

use novacron_base::task::spawn_blocking;
use novacron_control::compute::search;
use novacron_model::compute::search::SearchResults;
use novacron_model::{Error, Kind, Project, Vm};
use novacron_store::object;

use crate::authz::requirements::Access::Authenticated;
use crate::authz::visibility::Visibility;
use crate::operation::params::bad;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::route_table;

const QUERY_LENGTH_MAX: usize = 256;
const WORDS_MAX: usize = 8;
const LIMIT: usize = 100;
const LIMIT_MAX: u64 = 1000;

pub(crate) fn operations() -> Vec<Operation> {
    let query = "Up to 8 words. Each must occur in a VM's name, addresses, MAC addresses, labels \
        or notes.";
    vec![
        Operation::get("/v1/search", Authenticated)
            .doc(
                "vms",
                "search_vms",
                "Finds VMs in all projects in which the caller may read them.",
            )
            .param(Param::text("query", query).max_length(QUERY_LENGTH_MAX).required())
            .param(Param::integer("limit", 1..=LIMIT_MAX, "The most VMs to return. Default: 100."))
            .problems(&[406])
            .returns(200, "The VMs that match.", find)
            .graphql_query("searchVms"),
    ]
}

async fn find(call: RequestContext) -> ApiResult<SearchResults> {
    let query = call.params.text("query").unwrap_or_default().to_owned();
    let words = query.split_whitespace().count();
    if !(1..=WORDS_MAX).contains(&words) || query.chars().count() > QUERY_LENGTH_MAX {
        let limits =
            format!("give 1 to {WORDS_MAX} words, of at most {QUERY_LENGTH_MAX} characters");
        return Err(bad("query", &limits));
    }
    let limit = call.params.number("limit").unwrap_or(LIMIT);

    let state = call.api.store.snapshot();
    let mut projects = object::list::<Project>(&state, None);
    if let Some(visibility) = Visibility::of(&state, &call.caller) {
        let vms = route_table::row_of(Vm::KIND);
        projects.retain(|project| visibility.can_read_kind(&vms, Some(project.name())));
    }

    // The search reads every VM, which would block the runtime.
    let results = spawn_blocking(move || search::search(&state, &projects, &query, limit));
    Ok(results.await.map_err(|error| Error::internal(error.to_string()))?)
}
