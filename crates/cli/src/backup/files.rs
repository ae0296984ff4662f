//! `backup files`: lists the files in a backup, and downloads them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use novacron_model::Event;
use novacron_model::backup::files::{
    DOWNLOAD_FAILED, FileEntry, FileKind, FileListing, SKIPPED_LIST,
};
use serde_json::Value;

use super::NOUN;
use crate::client::path::{query, segment};
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::partial::field;
use crate::session::Session;
use crate::table::{Column, seconds, size, text};
use crate::verbs::list::Page;
use crate::{download, output};

const COLUMNS: &[Column<FileEntry>] = &[
    Column::new("Name", |file| text(&file.name)),
    Column::new("Type", |file| file.file_system.clone().unwrap_or_else(|| text(&file.kind))),
    Column::number("Size", |file| size(file.size)),
    Column::new("Modified", |file| seconds(file.modified)),
    Column::new("Note", |file| {
        let link = file.target.as_ref().map(|target| format!("-> {target}"));
        text(&file.unreadable.clone().or(link))
    }),
];

#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:
  novacron backup files monday /root
  novacron backup files monday /root/part1/etc/fstab fstab
  novacron backup files monday /root/part1/etc etc.tar")]
pub struct FilesArgs {
    /// Name of the backup
    backup: String,
    /// Disk, volume and path in it (/root/part1/etc)
    #[arg(default_value = "/")]
    path: String,
    /// Download to this new file, or with - to stdout; a directory becomes a tar archive
    file: Option<PathBuf>,
}

pub async fn run(session: &Session, args: FilesArgs) -> Result<()> {
    let backup = NOUN.path(&session.project, &args.backup);
    let query = query([("path", args.path.as_str())]);
    let Some(file) = &args.file else {
        return list(session, &format!("{backup}/files{query}")).await;
    };
    if file.as_os_str() != "-" && file.symlink_metadata().is_ok() {
        return Err(
            Failure::usage(format!("{} exists already", file.display())).hint("name a new file")
        );
    }

    let earlier = last_failure(session, &args.backup).await;
    let saved = download::save(session, format!("{backup}/download{query}"), file, None).await;
    if let Err(failure) = saved {
        // The server can only break the connection, and gives its reason in an event.
        let reason =
            last_failure(session, &args.backup).await.filter(|last| Some(last) != earlier.as_ref());
        return Err(reason.map_or(failure, |event| Failure::failed(one_line(&event.text))));
    }

    if has_skipped_files(file) {
        output::note(format!(
            "warning: some files cannot be read; {SKIPPED_LIST} in the archive lists them"
        ));
    }
    Ok(())
}

/// The event of the backup's last failed download, if the caller can read it.
async fn last_failure(session: &Session, backup: &str) -> Option<Event> {
    let object = format!("backup/{backup}");
    let filter = query([("object", object.as_str()), ("level", "error"), ("limit", "1")]);
    let path = format!("/v1/projects/{}/events{filter}", segment(&session.project));

    let page = Page::fetch(session, &path).await.ok()?;
    let events: Vec<Event> = decode(&Value::Array(page.items)).ok()?;
    events.into_iter().find(|event| event.kind == DOWNLOAD_FAILED)
}

/// A tar archive begins with the name of its first entry.
fn has_skipped_files(archive: &Path) -> bool {
    let mut name = [0; SKIPPED_LIST.len()];
    let read = File::open(archive).and_then(|mut file| file.read_exact(&mut name));
    read.is_ok() && name == SKIPPED_LIST.as_bytes()
}

async fn list(session: &Session, path: &str) -> Result<()> {
    let response = session.client.get(path).await?;
    let listing: FileListing = decode(&response)?;
    let rows: Vec<Value> = if listing.entry.kind == FileKind::Directory {
        decode(field!(FileListing, entries).get(&response))?
    } else {
        vec![field!(FileListing, entry).get(&response).clone()]
    };

    session.print_list(COLUMNS, &rows)?;
    if listing.total > listing.entries.len() as u64 {
        output::note(format!(
            "only the first {} of {} entries are shown",
            rows.len(),
            listing.total
        ));
    }
    Ok(())
}
