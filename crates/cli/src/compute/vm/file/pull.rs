//! `file pull`: copies a guest's files and directories to this machine.
//!
//! The guest is untrusted. Each name that it lists must be a single path component. Its symbolic
//! links are followed in the guest and never created here, and local links below the target are
//! never followed.

use std::fs::{self, DirBuilder, Permissions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use novacron_model::FileMode;
use novacron_model::compute::guest_access::GuestFileKind;

use super::{DEPTH_MAX, GuestPath, Skipped, needs_recursive, reported_mode};
use crate::client::{ApiRequest, body};
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::session::Session;
use crate::{download, output};

/// Copies files from guests into a local directory, to one local path, or to stdout.
pub(super) async fn pull(
    session: &Session,
    first: GuestPath,
    rest: Vec<PathBuf>,
    recursive: bool,
) -> Result<()> {
    let (named, target) = split_arguments(first, rest)?;
    let mut sources = Vec::new();
    for source in named {
        sources.extend(expand(session, source, recursive).await?);
    }

    let is_stdout = target == Path::new("-");
    let is_directory = !is_stdout && target.is_dir();
    let is_tree = matches!(sources[..], [(_, GuestFileKind::Directory)]);
    let has_slash = target.to_string_lossy().ends_with('/');
    let needs_directory = sources.len() > 1 || (has_slash && !is_tree);
    if needs_directory && !is_stdout && !is_directory {
        return Err(Failure::usage(format!("{} is not a directory", target.display())));
    }

    let mut copy = Pull { session, recursive, parents: Vec::new(), skipped: Skipped::default() };
    for (source, kind) in sources {
        let result = if is_directory && is_component(source.name()) {
            copy.path(&source, kind, &target.join(source.name())).await
        } else if is_stdout {
            copy.path(&source, kind, &target).await
        } else if !is_tree && is_special_file(&target) {
            write_to_device(session, &source, &target).await
        } else {
            // A link that the user names is followed.
            copy.path(&source, kind, &target.canonicalize().unwrap_or_else(|_| target.clone()))
                .await
        };
        copy.skipped.record(result)?;
    }
    copy.skipped.finish()
}

/// Whether the path leads to a device, a pipe or a socket.
fn is_special_file(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

/// The last argument is the target, unless it names another file in the same VM.
fn split_arguments(first: GuestPath, mut rest: Vec<PathBuf>) -> Result<(Vec<GuestPath>, PathBuf)> {
    let prefix = format!("{}:/", first.vm);
    let target = rest.pop_if(|last| !last.to_string_lossy().starts_with(&prefix));
    let mut sources = vec![first];
    for source in rest {
        sources.push(GuestPath::parse(&source.to_string_lossy()).map_err(Failure::usage)?);
    }
    Ok((sources, target.unwrap_or_else(|| ".".into())))
}

/// The files that an argument names. Wildcards apply only if no file has that literal name.
async fn expand(
    session: &Session,
    source: GuestPath,
    recursive: bool,
) -> Result<Vec<(GuestPath, GuestFileKind)>> {
    let kind = match source.list(session, false).await {
        Ok(listing) => listing.kind,
        Err(failure) if recursive => return Err(failure),
        // A single file can be copied without a listing.
        Err(_) => GuestFileKind::File,
    };

    if kind != GuestFileKind::Missing || !source.name().contains(['*', '?']) {
        // A device is read only if the user named it.
        let kind = if kind == GuestFileKind::Other { GuestFileKind::File } else { kind };
        return Ok(vec![(source, kind)]);
    }

    let parent = source.parent();
    let entries = parent.list(session, true).await?.entries.into_iter();
    let found: Vec<_> = entries
        .filter(|entry| is_component(&entry.name) && matches_pattern(source.name(), &entry.name))
        .map(|entry| (parent.join(&entry.name), entry.kind))
        .collect();
    Ok(if found.is_empty() { vec![(source, kind)] } else { found })
}

struct Pull<'a> {
    session: &'a Session,
    recursive: bool,
    /// The real path in the guest of each directory that is being copied.
    parents: Vec<Option<String>>,
    skipped: Skipped,
}

impl Pull<'_> {
    async fn path(&mut self, source: &GuestPath, kind: GuestFileKind, target: &Path) -> Result<()> {
        match kind {
            GuestFileKind::File => download_file(self.session, source, target).await,
            GuestFileKind::Directory if !self.recursive => Err(needs_recursive(source)),
            GuestFileKind::Directory if target == Path::new("-") => {
                Err(Failure::usage(format!("directory {source} cannot be written to stdout")))
            }
            GuestFileKind::Directory => Box::pin(self.directory(source, target)).await,
            GuestFileKind::Other => Err(Failure::failed(format!(
                "{source} is not a regular file, or its name is not UTF-8"
            ))),
            GuestFileKind::Missing => {
                Err(Failure::new(NOT_FOUND, format!("the guest has no file \"{}\"", source.path)))
            }
        }
    }

    /// Copies a directory with its entries.
    async fn directory(&mut self, source: &GuestPath, target: &Path) -> Result<()> {
        let listing = source.list(self.session, true).await?;
        if self.parents.contains(&listing.real_path) || self.parents.len() >= DEPTH_MAX {
            let message = format!("{source} links to its own parent or is nested too deeply");
            return Err(Failure::failed(message));
        }

        let is_new = !fs::symlink_metadata(target).is_ok_and(|metadata| metadata.is_dir());
        if is_new {
            DirBuilder::new()
                .mode(0o700)
                .create(target)
                .map_err(|error| unwritable(target, &error))?;
        }

        self.parents.push(listing.real_path);
        for entry in listing.entries {
            let name = entry.name.as_str();
            // The guest chooses the names, and must not lead the copy out of the target.
            let result = if is_component(name) {
                self.path(&source.join(name), entry.kind, &target.join(name)).await
            } else {
                Err(Failure::failed(format!("{source} lists the invalid file name \"{name}\"")))
            };
            self.skipped.record(result)?;
        }
        self.parents.pop();

        // The mode is set last, because it may not allow writing.
        if is_new && let Some(mode) = listing.mode.and_then(|mode| mode.parse().ok()) {
            fs::set_permissions(target, Permissions::from_mode(local_mode(mode).bits()))
                .map_err(|error| unwritable(target, &error))?;
        }
        Ok(())
    }
}

async fn download_file(session: &Session, source: &GuestPath, target: &Path) -> Result<()> {
    let response = session.client.send(ApiRequest::get(source.url(session, "files"))).await?;
    let mode = reported_mode(response.headers());
    let local = mode.map_or(FileMode::PRIVATE, local_mode);
    download::save_with_mode(response.into_body(), target, local).await?;
    if mode.is_none() && source.is_unix() && target != Path::new("-") {
        output::note(format!(
            "warning: the guest did not report the mode of {source}; the copy has mode {local}"
        ));
    }
    Ok(())
}

/// Writes to a device or pipe, which must not be replaced by a file.
async fn write_to_device(session: &Session, source: &GuestPath, target: &Path) -> Result<()> {
    let mut content = session.client.stream(ApiRequest::get(source.url(session, "files"))).await?;
    let mut device = fs::OpenOptions::new()
        .write(true)
        .open(target)
        .map_err(|error| unwritable(target, &error))?;
    while let Some(bytes) = body::next(&mut content).await? {
        device.write_all(&bytes)?;
    }
    Ok(())
}

/// A guest must not be able to leave a world-writable file on this machine.
fn local_mode(mode: FileMode) -> FileMode {
    FileMode::from_bits(mode.bits() & !0o002)
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("{} cannot be written: {error}", path.display()))
}

fn is_component(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0'])
}

/// Matches `*` and `?` as a shell does: a leading dot must be matched literally.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    if name.starts_with('.') && !pattern.starts_with('.') {
        return false;
    }

    let name: Vec<char> = name.chars().collect();
    // For each prefix of the name, whether the pattern so far matches it.
    let mut matched = vec![false; name.len() + 1];
    matched[0] = true;
    for symbol in pattern.chars() {
        let mut next = vec![symbol == '*' && matched[0]];
        for (index, letter) in name.iter().enumerate() {
            next.push(match symbol {
                '*' => next[index] || matched[index + 1],
                _ => matched[index] && (symbol == '?' || symbol == *letter),
            });
        }
        matched = next;
    }
    matched[name.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_as_in_a_shell() {
        for (pattern, name) in [("*.log", "a.b.log"), ("a?c*", "aäc"), (".*", ".env")] {
            assert!(matches_pattern(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("*.log", "a.log.1"), ("a?", "a"), ("*", ".bashrc")] {
            assert!(!matches_pattern(pattern, name), "{pattern} {name}");
        }
    }
}
