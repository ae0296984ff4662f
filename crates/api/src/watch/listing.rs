//! The initial listing of a feed: all objects in one snapshot, read in batches.

use novacron_model::key;
use novacron_store::Snapshot;

use super::feed::Part;
use crate::resource::RenderedObject;
use crate::resource::list::is_selected;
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

    /// The next objects with their part's index and their key; `None` when all have been read.
    pub fn step(
        &mut self,
        api: &Api,
        parts: &[Part],
        labels: &[(String, String)],
    ) -> Option<Vec<(usize, String, RenderedObject)>> {
        let part = parts.get(self.part)?;
        let object_keys = self.object_keys(part, labels);

        // A batch that is not full is the last one of its part.
        match object_keys.last() {
            Some(last) if object_keys.len() == BATCH => self.after.clone_from(last),
            _ => {
                self.part += 1;
                self.after.clear();
            }
        }

        let index = parts.iter().position(|other| other.prefix == part.prefix)?;
        let mut objects = Vec::new();
        for object_key in object_keys {
            let shown =
                part.row.ops.show(api, &self.state, &self.state.object_records(&object_key));
            match shown {
                Ok(Some(rendered)) => objects.push((index, object_key, rendered)),
                Ok(None) => {}
                Err(api_error) => {
                    let error = api_error.error;
                    tracing::warn!(object = %object_key, %error, "object left out of a watch");
                }
            }
        }
        Some(objects)
    }

    /// The keys of the next batch.
    fn object_keys(&self, part: &Part, labels: &[(String, String)]) -> Vec<String> {
        // `$` follows `#`, so this skips the status sections of the last object too.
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
                    .is_some_and(|spec_record| is_selected(&self.state, spec_record, labels))
            })
            .take(BATCH)
            .map(ToString::to_string)
            .collect()
    }
}
