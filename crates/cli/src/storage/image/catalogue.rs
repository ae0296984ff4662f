//! The image catalogue: `image catalogue`, and imports by name.

use std::path::Path;

use novacron_model::storage::catalogue::CatalogueEntry;
use novacron_model::storage::image::{ImageSource, ImageSpec};
use serde::Deserialize;
use serde_json::Value;

use super::NOUN;
use super::content::no_such_file;
use super::import::without_extensions;
use crate::args::{LabelArgs, draft};
use crate::client::ApiResponse;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::list::Page;

const PATH: &str = "/v1/catalogue";

/// A catalogue entry. The model's type rejects unknown fields, which a newer server may send.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
struct Entry {
    name: String,
    os: String,
    url: String,
}

impl TryFrom<Value> for Entry {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        Ok(Self {
            name: String::deserialize(field!(CatalogueEntry, name).get(&json))?,
            os: field!(CatalogueEntry, os).decode(&json).unwrap_or_default(),
            url: String::deserialize(field!(CatalogueEntry, url).get(&json))?,
        })
    }
}

const COLUMNS: &[Column<Entry>] = &[
    Column::new("Name", |entry| text(&entry.name)),
    Column::new("OS", |entry| text(&entry.os)),
    Column::new("URL", |entry| text(&entry.url)),
];

pub async fn list(session: &Session) -> Result<()> {
    session.print_list(COLUMNS, &Page::fetch(session, PATH).await?.items)
}

/// Creates an image from a catalogue entry. The caller supplies the rest of the spec.
pub async fn begin(
    session: &Session,
    entry: &str,
    image: &str,
    mut spec: Partial<ImageSpec>,
    labels: &LabelArgs,
) -> Result<ApiResponse> {
    // `images/disk.qcow2` has the form of an entry but is more likely a mistyped path.
    let has_extension = without_extensions(entry) != entry;
    let page = match Page::fetch(session, PATH).await {
        Err(_) if has_extension => return Err(no_such_file(Path::new(entry))),
        page => page?,
    };

    let entries = page.items.iter().filter_map(|item| decode::<Entry>(item).ok());
    let distribution = entry.split('/').next();
    let mut releases =
        entries.filter(|found| found.name.split('/').next() == distribution).peekable();
    let is_path = has_extension || releases.peek().is_none();
    let found = releases.find(|found| found.name == entry).ok_or_else(|| {
        let message = if is_path {
            no_such_file(Path::new(entry)).message
        } else {
            format!("the catalogue has no \"{entry}\"")
        };
        Failure::new(NOT_FOUND, message)
            .hint("`novacron image catalogue` lists the images that can be imported by name")
    })?;

    spec.set(field!(source), ImageSource::Catalogue(entry.to_owned()));
    if !spec.has(field!(os)) {
        spec.set(field!(os), found.os);
    }
    session.create(&NOUN, &draft(image, labels, &spec)).await
}
