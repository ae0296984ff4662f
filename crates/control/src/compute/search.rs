//! Finds VMs by name, address, MAC address, label or notes.

use std::collections::BTreeMap;

use novacron_model::compute::search::{SearchField, SearchHit, SearchResults};
use novacron_model::text::excerpt;
use novacron_model::{FloatingIp, Name, Object, Project, Vm};
use novacron_store::{Snapshot, object};

use crate::admission::Resource;

/// The VMs of these projects in which each word of `query` occurs, in any case.
pub fn search(
    state: &Snapshot,
    projects: &[Object<Project>],
    query: &str,
    limit: usize,
) -> SearchResults {
    let words: Vec<String> = query.split_whitespace().map(str::to_lowercase).collect();

    let mut hits = Vec::new();
    for project in projects {
        let floating = floating_ips(state, project);
        for mut vm in object::list::<Vm>(state, Some(project.meta.uid)) {
            Vm::complete(state, &mut vm);
            let floating = floating.get(vm.name()).map_or(&[][..], Vec::as_slice);
            hits.extend(match_vm(&vm, floating, &words));
        }
    }

    // Exact matches come first, so that the limit drops partial ones.
    hits.sort_by_key(|(is_exact, _)| !is_exact);
    let total = u64::try_from(hits.len()).unwrap_or(u64::MAX);
    SearchResults { items: hits.into_iter().take(limit).map(|(_, hit)| hit).collect(), total }
}

/// The floating IPs that lead to each VM, by its name.
fn floating_ips(state: &Snapshot, project: &Object<Project>) -> BTreeMap<String, Vec<String>> {
    let mut by_vm: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for ip in object::list::<FloatingIp>(state, Some(project.meta.uid)) {
        let forwarded = ip.spec.forwards.iter().map(|forward| &forward.vm);
        for vm in ip.spec.vm.iter().chain(forwarded).map(Name::to_string) {
            by_vm.entry(vm).or_default().extend(ip.spec.address.map(|address| address.to_string()));
        }
    }
    by_vm
}

/// The hit, and whether the first word is a whole value.
fn match_vm(vm: &Object<Vm>, floating: &[String], words: &[String]) -> Option<(bool, SearchHit)> {
    let values = searchable_values(vm, floating);
    let (first_word, other_words) = words.split_first()?;
    let WordMatch { is_exact, field, value } = match_word(&values, first_word)?;
    if other_words.iter().any(|word| match_word(&values, word).is_none()) {
        return None;
    }

    let hit = SearchHit {
        vm: vm.reference(),
        state: vm.status.state,
        observed_state: vm.status.observed_state,
        node: super::vm::node(vm).cloned(),
        field,
        value: if field == SearchField::Notes { excerpt(value) } else { value.to_owned() },
    };
    Some((is_exact, hit))
}

/// A value that contains a word of the query.
struct WordMatch<'a> {
    /// The word is the whole value.
    is_exact: bool,
    field: SearchField,
    value: &'a str,
}

/// The first value that equals a lower-case word, or else the first that contains it.
fn match_word<'a>(values: &'a [(SearchField, String)], word: &str) -> Option<WordMatch<'a>> {
    let mac = as_mac(word);
    let matches = values.iter().filter_map(|(field, value)| {
        let wanted = if *field == SearchField::Mac { mac.as_deref()? } else { word };
        let text = value.to_lowercase();
        if !text.contains(wanted) {
            return None;
        }
        Some(WordMatch { is_exact: text == wanted, field: *field, value })
    });
    matches.min_by_key(|found| !found.is_exact)
}

fn searchable_values(vm: &Object<Vm>, floating: &[String]) -> Vec<(SearchField, String)> {
    let status = &vm.status;
    let agent = status.runtime.as_ref().and_then(|runtime| runtime.agent.as_ref());
    let reported = agent.into_iter().flat_map(|agent| &agent.addresses);
    let addresses = status.addresses.iter().chain(&status.host_addresses);
    let addresses = addresses.chain(reported).chain(floating);

    let macs = vm
        .spec
        .nics
        .iter()
        .flatten()
        .enumerate()
        .map(|(index, nic)| nic.mac_address(vm.meta.uid, index).to_string());
    let labels = vm.meta.labels.iter().map(|(key, value)| format!("{key}={value}"));

    let mut values = vec![(SearchField::Name, vm.name().to_owned())];
    values.extend(addresses.map(|address| (SearchField::Address, address.clone())));
    values.extend(macs.map(|mac| (SearchField::Mac, mac)));
    values.extend(labels.map(|label| (SearchField::Label, label)));
    values.extend(vm.spec.notes.lines().map(|line| (SearchField::Notes, line.to_owned())));
    values
}

/// Rewrites the forms of Windows (`52-54-…`) and of switches (`5254.00ab.cdef`) with colons. A word
/// without a separator is a MAC address only if it is a whole one, because `db` is hexadecimal too.
fn as_mac(word: &str) -> Option<String> {
    let digits: Vec<char> = word.chars().filter(|character| !":-.".contains(*character)).collect();
    if digits.len() == 12 && digits.iter().all(char::is_ascii_hexdigit) {
        let octets: Vec<String> = digits.chunks(2).map(String::from_iter).collect();
        return Some(octets.join(":"));
    }
    word.contains([':', '-']).then(|| word.replace('-', ":"))
}
