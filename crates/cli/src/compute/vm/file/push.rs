//! `file push`: copies local files and directories into a guest. Symbolic links are followed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderName, Method};
use novacron_model::FileMode;
use novacron_model::compute::file_mode::FILE_MODE_HEADER;
use novacron_model::compute::guest_access::GuestFileKind;

use super::{DEPTH_MAX, GuestPath, Skipped, needs_recursive, reported_mode};
use crate::client::{ApiRequest, body};
use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Session;

const MODE: HeaderName = HeaderName::from_static(FILE_MODE_HEADER);

/// Copies local files or stdin into a directory of the guest, or to one path there.
pub(super) async fn push(
    session: &Session,
    sources: &[PathBuf],
    target: &GuestPath,
    mode: Option<FileMode>,
    recursive: bool,
) -> Result<()> {
    let kind = match target.list(session, false).await {
        Ok(listing) => Some(listing.kind),
        Err(failure) if recursive && sources.iter().any(|path| path.is_dir()) => {
            return Err(failure);
        }
        Err(failure) if failure.is_unreachable() => return Err(failure),
        // Single files can be copied without a listing.
        Err(_) => None,
    };

    let is_tree = matches!(sources, [source] if source.is_dir());
    let needs_directory = sources.len() > 1 || (target.has_trailing_separator() && !is_tree);
    let is_directory = kind.map_or(needs_directory, |kind| kind == GuestFileKind::Directory);
    if needs_directory && !is_directory {
        return Err(Failure::usage(format!("{target} is not a directory")));
    }

    let mut copy =
        Push { session, mode, recursive, parents: Vec::new(), skipped: Skipped::default() };
    for source in sources {
        let result = match source.file_name() {
            Some(name) if is_directory && name == "-" && source.components().count() == 1 => {
                Err(Failure::usage(format!("{target} is a directory; name the file for stdin")))
            }
            // `DIR/.` stands for the directory's contents.
            Some(_) if is_directory && !source.to_string_lossy().ends_with("/.") => {
                copy.entry(source, target).await
            }
            _ => copy.path(source, target).await,
        };
        copy.skipped.record(result)?;
    }
    copy.skipped.finish()
}

struct Push<'a> {
    session: &'a Session,
    mode: Option<FileMode>,
    recursive: bool,
    /// The device and inode of each directory that is being copied.
    parents: Vec<(u64, u64)>,
    skipped: Skipped,
}

impl Push<'_> {
    /// Copies `source` into `directory` under its own name.
    async fn entry(&mut self, source: &Path, directory: &GuestPath) -> Result<()> {
        let name = source.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| unreadable(source, &"its name is not UTF-8"))?;
        Box::pin(self.path(source, &directory.join(name))).await
    }

    /// Copies a file, a directory or stdin to exactly `target`.
    async fn path(&mut self, source: &Path, target: &GuestPath) -> Result<()> {
        let request = ApiRequest::new(Method::PUT, target.url(self.session, "files"))
            .header(CONTENT_TYPE, "application/octet-stream");
        if source == Path::new("-") {
            let request = request.body(body::reading(tokio::io::stdin()));
            return upload(self.session, request, target, self.mode).await;
        }

        let metadata = fs::metadata(source).map_err(|error| unreadable(source, &error))?;
        if metadata.is_dir() {
            return self.directory(source, &metadata, target).await;
        }
        // A pipe is read only if the user named it, as in `<(command)`.
        if !metadata.is_file() && !self.parents.is_empty() {
            return Err(unreadable(source, &"it is not a regular file"));
        }

        let file =
            tokio::fs::File::open(source).await.map_err(|error| unreadable(source, &error))?;
        let mut request = request.body(body::reading(file));
        // Files in /proc have content but no length.
        if metadata.is_file() && metadata.len() > 0 {
            request = request.header(CONTENT_LENGTH, metadata.len().to_string());
        }

        let local_mode = metadata.is_file().then(|| FileMode::from_bits(metadata.mode()));
        upload(self.session, request, target, self.mode.or(local_mode)).await
    }

    /// Creates the directory in the guest, and copies its entries.
    async fn directory(
        &mut self,
        source: &Path,
        metadata: &fs::Metadata,
        target: &GuestPath,
    ) -> Result<()> {
        if !self.recursive {
            return Err(needs_recursive(source.display()));
        }
        let identity = (metadata.dev(), metadata.ino());
        if self.parents.contains(&identity) || self.parents.len() >= DEPTH_MAX {
            return Err(unreadable(source, &"it links to its own parent or is nested too deeply"));
        }

        let entries: std::io::Result<Vec<_>> = fs::read_dir(source)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut entries = entries.map_err(|error| unreadable(source, &error))?;
        entries.sort();

        let request = ApiRequest::new(Method::PUT, target.url(self.session, "directory"))
            .header(MODE, FileMode::from_bits(metadata.mode()).to_string());
        self.session.client.call(request).await?;

        self.parents.push(identity);
        for entry in entries {
            let result = self.entry(&entry, target).await;
            self.skipped.record(result)?;
        }
        self.parents.pop();
        Ok(())
    }
}

async fn upload(
    session: &Session,
    mut request: ApiRequest,
    target: &GuestPath,
    mode: Option<FileMode>,
) -> Result<()> {
    if let Some(mode) = mode {
        request = request.header(MODE, mode.to_string());
    }
    let path = &target.path;
    match (reported_mode(session.client.send(request).await?.headers()), mode) {
        (None, _) if target.is_unix() => output::note(format!(
            "warning: the guest agent could not run chmod, or the node is too old for it; \
             if {path} is a new file, it has mode 666"
        )),
        (Some(actual), Some(wanted)) if actual != wanted => {
            output::note(format!("warning: {path} has mode {actual} instead of {wanted}"));
        }
        _ => {}
    }
    Ok(())
}

fn unreadable(path: &Path, reason: &impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{} cannot be read: {reason}", path.display()))
}
