//! The image catalogue: `image catalogue`, and imports by name.

use serde::Deserialize;
use serde_json::{Value, json};

use super::NOUN;
use crate::args::{LabelArgs, draft};
use crate::client::ApiResponse;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::list::Page;

const PATH: &str = "/v1/catalogue";

/// A catalogue entry. The model's type rejects unknown fields, which a newer server may send.
#[derive(Deserialize)]
struct Entry {
    name: String,
    #[serde(default)]
    os: String,
    url: String,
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
    mut spec: Value,
    labels: &LabelArgs,
) -> Result<ApiResponse> {
    let page = Page::fetch(session, PATH).await?;
    let mut entries = page.items.iter().filter_map(|item| decode::<Entry>(item).ok());
    let found = entries.find(|found| found.name == entry).ok_or_else(|| {
        Failure::new(NOT_FOUND, format!("the catalogue has no \"{entry}\""))
            .hint("`novacron image catalogue` lists the available images")
    })?;
    spec["source"] = json!({"catalogue": entry});
    if spec.get("os").is_none() {
        spec["os"] = found.os.into();
    }
    session.create(&NOUN, &draft(image, labels, &spec)).await
}
