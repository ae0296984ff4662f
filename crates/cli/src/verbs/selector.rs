//! Selects the objects that a command acts on, by name or by label.

use clap::Args;
use novacron_model::key::display_kind;

use super::list::{self, ListArgs};
use crate::decode::object_name;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::resource_kind::KindNames;
use crate::session::Session;

#[derive(Debug, Clone, Default, Args)]
pub struct Selector {
    /// One or more names
    #[arg(required_unless_present = "labels", value_name = "NAME")]
    names: Vec<String>,
    /// Select all objects with this label (KEY=VALUE) instead of by name; may be repeated
    #[arg(
        long = "selector",
        visible_alias = "label",
        value_name = "KEY=VALUE",
        conflicts_with = "names"
    )]
    labels: Vec<String>,
}

impl Selector {
    pub fn named(names: Vec<String>) -> Self {
        Self { names, labels: Vec::new() }
    }

    /// Resolves the selection to names. Fails if no object matches.
    pub async fn names(&self, session: &Session, noun: &KindNames) -> Result<Vec<String>> {
        if !self.names.is_empty() {
            return Ok(self.names.clone());
        }

        let args = ListArgs { labels: self.labels.clone(), ..ListArgs::default() };
        let collection = noun.collection(&session.project);
        let found = list::objects(session, &collection, &args, |_| true).await?;
        if found.is_empty() {
            let message = format!(
                "no {} has the label {}",
                display_kind(noun.kind),
                self.labels.join(" and ")
            );
            return Err(Failure::new(NOT_FOUND, message));
        }
        Ok(found.iter().filter_map(object_name).map(str::to_owned).collect())
    }
}
