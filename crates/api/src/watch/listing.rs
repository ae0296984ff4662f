//! The initial listing of a feed: all objects in one snapshot, read in batches.

use novacron_model::key;
use novacron_store::Snapshot;

use super::feed::Part;
use crate::resource::RenderedObject;
use crate::resource::list::has_labels;
use crate::state::Api;

/// How many objects are read at a time.
const BATCH: usize = 128;

/// Iterates over all objects of some kinds.
pub(super) struct Listing {
    pub state: Snapshot,
    /// Index into the parts.
    part: usize,
    /// The last key read; empty at the start of a part.
    after: String,
}

impl Listing {
    pub fn new(state: Snapshot) -> Self {
        Self { state, part: 0, after: String::new() }
    }

    /// The next objects with their keys; `None` when all have been read.
    pub fn step(
        &mut self,
        api: &Api,
        parts: &[Part],
        labels: &[(String, String)],
    ) -> Option<Vec<(usize, String, RenderedObject)>> {
        let part = parts.get(self.part)?;
        let object_keys = self.object_keys(part, labels);
        match object_keys.last() {
            Some(last) if object_keys.len() == BATCH => self.after.clone_from(last),
            _ => {
                self.part += 1;
                self.after.clear();
            }
        }
        let index = parts.iter().position(|other| other.prefix == part.prefix)?;
        let show = |object_key: String| {
            let rendered = part
                .row
                .ops
                .show(api, &self.state, &self.state.object_records(&object_key))
                .ok()
                .flatten();
            rendered.map(|rendered| (index, object_key, rendered))
        };
        Some(object_keys.into_iter().filter_map(show).collect())
    }

    fn object_keys(&self, part: &Part, labels: &[(String, String)]) -> Vec<String> {
        let start =
            if self.after.is_empty() { part.prefix.clone() } else { format!("{}$", self.after) };
        let Some((name, value)) = labels.first() else {
            let records = self.state.scan(&part.prefix, &start);
            let spec_records = records.filter(|record| record.key.section().is_none());
            return spec_records.take(BATCH).map(|record| record.key.to_string()).collect();
        };
        let label = key::label_index(name);
        let keys = self.state.index_keys(&label, value, &start);
        keys.take_while(|key| key.as_str().starts_with(&part.prefix))
            .filter(|key| {
                self.state
                    .get(key.as_str())
                    .is_some_and(|spec_record| has_labels(spec_record, labels))
            })
            .take(BATCH)
            .map(ToString::to_string)
            .collect()
    }
}
