//! Images that consist of several files: finds the main file of an archive, resolves the references
//! of descriptors, and downloads the files that a descriptor at a URL references.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use novacron_model::storage::image::ImageFormat;
use novacron_model::storage::image::descriptor::{self, FILES_MAX, printable};
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use reqwest::Url;

use super::archive::Files;
use super::compression::Compression;
use super::detect::is_named_raw;
use super::fetch::{self, FetchError};
use super::sink::Sink;
use super::{Progress, detect};
use crate::io_error;

/// The subdirectory of the staging directory for the files that a downloaded descriptor references.
const REFERENCED: &str = "referenced";
/// Replaces the slashes in the name of a downloaded file. No valid reference contains it.
const STORED_SLASH: &str = "\\";
const DISK_EXTENSIONS: [&str; 11] =
    ["raw", "img", "qcow2", "qcow", "vmdk", "vhd", "vhdx", "vdi", "qed", "hds", "iso"];

/// How well a file qualifies as the main file of its archive, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    OvfDescriptor,
    VmdkDescriptor,
    Disk,
    Iso,
}

/// The file that an image is built from.
#[derive(Debug)]
pub struct MainFile {
    pub path: PathBuf,
    /// The format that the image or the file's name states.
    pub stated: Option<ImageFormat>,
}

/// The files that a descriptor may reference.
#[derive(Debug, Default)]
pub struct FileSet {
    files: Files,
    /// The descriptor's directory in the archive, with a trailing slash, or empty.
    directory: String,
}

impl FileSet {
    /// Chooses the file of an archive that the image is built from, and returns it with the files
    /// that it may reference. That is the OVF descriptor, or else the VMDK descriptor, the disk or
    /// the ISO, in this order. Fails unless exactly one file has the best rank.
    pub fn of_archive(mut files: Files) -> Result<(MainFile, Self)> {
        // macOS stores the attributes of `NAME` in `._NAME`.
        files.retain(|name, _| !name.rsplit('/').next().is_some_and(|file| file.starts_with("._")));

        let mut ranked = Vec::new();
        for (name, path) in &files {
            if let Some(rank) = rank(name, path)? {
                ranked.push((rank, name.as_str()));
            }
        }

        // The parents of a VMDK snapshot are parts of that disk, not further candidates.
        drop_parents(&files, &mut ranked)?;

        let best = ranked.iter().map(|(rank, _)| *rank).min();
        ranked.retain(|(rank, _)| Some(*rank) == best);
        let names: Vec<&str> = ranked.into_iter().map(|(_, name)| name).collect();
        let [name] = names.as_slice() else {
            let message = if names.is_empty() {
                "the archive contains no disk image".to_owned()
            } else {
                format!("the archive contains several disks: {}", printable(&names.join(", ")))
            };
            return Err(Error::invalid("spec.source", message).hint(
                "import one disk, an OVA, or a bundle with image.toml: see docs/compute/images.md",
            ));
        };

        let directory = directory_of(name).to_owned();
        let main = MainFile { path: files[*name].clone(), stated: ImageFormat::of_file_name(name) };
        Ok((main, Self { files, directory }))
    }

    /// The files that [`download_referenced`] stored, if any.
    pub fn downloaded(staging: &Path) -> Result<Self> {
        let path = staging.join(REFERENCED);
        let entries = match std::fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            entries => entries.map_err(io_error::at(&path, "read"))?,
        };

        let mut files = Files::new();
        for entry in entries {
            let entry = entry.map_err(io_error::at(&path, "read"))?;
            let name = entry.file_name().to_string_lossy().replace(STORED_SLASH, "/");
            files.insert(name, entry.path());
        }
        Ok(Self { files, directory: String::new() })
    }

    /// The file that a descriptor references by `name`.
    pub fn resolve(&self, name: &str) -> Result<&Path> {
        let name = descriptor::inner_path(name)?;
        let mut candidates = descriptor::candidate_paths(&name).into_iter();
        let found =
            candidates.find_map(|path| self.files.get(&format!("{}{path}", self.directory)));
        let path = found.map(PathBuf::as_path).ok_or_else(|| {
            let message = format!("the file \"{name}\", which its descriptor names, is missing");
            Error::invalid("spec.source", message).hint(
                "import the descriptor by its path or URL, or upload it together with its files",
            )
        })?;

        check_referenced(&name, path)?;
        Ok(path)
    }
}

/// The directory of an archive's entry, with a trailing slash, or empty.
fn directory_of(name: &str) -> &str {
    name.rfind('/').map_or("", |slash| &name[..=slash])
}

/// Rejects an empty file, and a VMDK descriptor in a subdirectory: extents are resolved next to the
/// main file, where those of another disk may have the same names.
fn check_referenced(name: &str, path: &Path) -> Result<()> {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(4096).read_to_end(&mut head));
    if read.map_err(io_error::at(path, "read"))? == 0 {
        let message = format!("the file \"{name}\", which its descriptor names, is empty");
        return Err(Error::invalid("spec.source", message).hint("compare it with the original"));
    }

    if name.contains('/') && descriptor::is_vmdk(&head) {
        let message = format!("the disk \"{name}\" has extents in a subdirectory");
        return Err(Error::invalid("spec.source", message)
            .hint("unpack the package, and run `novacron import FILE` with its .ovf file"));
    }
    Ok(())
}

/// Removes the disks that a VMDK snapshot among the candidates is based on.
fn drop_parents(files: &Files, ranked: &mut Vec<(Rank, &str)>) -> Result<()> {
    let mut parents = BTreeSet::new();
    for (_, name) in ranked.iter().filter(|(rank, _)| *rank != Rank::OvfDescriptor) {
        let head = read_head(&files[*name])?;
        let is_vmdk = head.starts_with(&super::vmdk::MAGIC) || descriptor::is_vmdk(&head);
        if !is_vmdk || is_named_raw(name) {
            continue;
        }

        let directory = directory_of(name);
        // The conversion reports a descriptor that cannot be read.
        let referenced = descriptor::referenced_files(&head).unwrap_or_default();
        let paths = referenced.iter().map(|file| format!("{directory}{file}"));
        parents.extend(paths.filter(|path| files.contains_key(path)));
    }

    // Disks that reference each other in a cycle would otherwise leave no candidate.
    if ranked.iter().any(|(_, name)| !parents.contains(*name)) {
        ranked.retain(|(_, name)| !parents.contains(*name));
    }
    Ok(())
}

/// The start of a file, which has the descriptor of a single-file VMDK.
pub fn read_head(path: &Path) -> Result<Vec<u8>> {
    let file = File::open(path).map_err(io_error::at(path, "read"))?;
    let mut head = Vec::new();
    file.take(descriptor::HEAD_BYTES).read_to_end(&mut head).map_err(io_error::at(path, "read"))?;
    Ok(head)
}

/// Ranks a file by its name and first bytes; `None` if it cannot be the main file.
fn rank(name: &str, path: &Path) -> Result<Option<Rank>> {
    let mut head = [0; 4096];
    let read = File::open(path).and_then(|file| detect::read_at(&file, &mut head, 0));
    read.map_err(io_error::at(path, "read"))?;

    // The extension that counts in `disk.raw.xz` is `raw`.
    let name = name.to_ascii_lowercase();
    let mut extensions = name.rsplit('.');
    if Compression::of(&head).is_some() {
        extensions.next();
    }
    let extension = extensions.next().unwrap_or_default();

    let is_bootable = head[510..512] == [0x55, 0xaa];
    let has_magic = head.starts_with(&crate::qcow2::MAGIC) || head.starts_with(&super::vmdk::MAGIC);
    Ok(match extension {
        _ if descriptor::is_ovf(&head) => Some(Rank::OvfDescriptor),
        "vmdk" if descriptor::is_vmdk(&head) => Some(Rank::VmdkDescriptor),
        "iso" => Some(Rank::Iso),
        _ if has_magic || is_bootable || DISK_EXTENSIONS.contains(&extension) => Some(Rank::Disk),
        _ => None,
    })
}

/// Reads a file that may be a descriptor; `None` if it is too large to be one.
pub fn read_descriptor(path: &Path) -> Result<Option<Vec<u8>>> {
    let mut file = File::open(path).map_err(io_error::at(path, "read"))?;
    if file.metadata().map_err(io_error::at(path, "read"))?.len() > descriptor::BYTES_MAX {
        return Ok(None);
    }

    let mut content = Vec::new();
    file.read_to_end(&mut content).map_err(io_error::at(path, "read"))?;
    Ok(Some(content))
}

/// If `source`, downloaded from `url`, is a descriptor, downloads the files that it references from
/// its directory on the same server. Together those files may have `limit` bytes.
pub async fn download_referenced(
    url: &str,
    source: &Path,
    staging: &Path,
    mut limit: Bytes,
    progress: Progress<'_>,
) -> Result<()> {
    let mut names = referenced_names(source)?;
    if names.is_empty() {
        return Ok(());
    }

    let directory = staging.join(REFERENCED);
    std::fs::create_dir(&directory).map_err(io_error::at(&directory, "create"))?;

    // The list grows while it is worked through. Files beyond the maximum are not downloaded, and
    // the build reports them as missing.
    for index in 0..FILES_MAX {
        let Some(name) = names.get(index).cloned() else { break };

        // The slashes of a name are replaced, so that all files are stored in one directory.
        let path = directory.join(name.replace('/', STORED_SLASH));
        let mut sink = Sink::create(&path, limit)?;
        let fetched = fetch::fetch(sibling_url(url, &name)?.as_str(), &mut sink, progress).await;
        fetched.map_err(FetchError::into_error).map_err(|mut error| {
            error.message = format!("\"{name}\", which the descriptor names: {}", error.message);
            error
        })?;
        let size = sink.finish().await?.size;
        limit = Bytes(limit.0.saturating_sub(size.0));
        tracing::debug!(?path, bytes = size.0, "downloaded a file that a descriptor references");

        // This file may itself be a VMDK descriptor, whose files are needed too. A file in a
        // subdirectory is not inspected, because the build rejects a descriptor there. Nor is a raw
        // disk, whose content may only look like a descriptor.
        let may_be_descriptor = !name.contains('/') && !is_named_raw(&name);
        if may_be_descriptor {
            let mut more = referenced_names(&path)?;
            more.retain(|name| !names.contains(name));
            names.extend(more);
        }
    }

    // The directory's entries must be durable before the caller records the source as received.
    let synced = File::open(&directory).and_then(|directory| directory.sync_all());
    synced.map_err(io_error::at(&directory, "write"))
}

/// The files that a descriptor references, whether it stands alone or is embedded in a VMDK.
fn referenced_names(path: &Path) -> Result<Vec<String>> {
    let head = read_head(path)?;
    if head.starts_with(&super::vmdk::MAGIC) {
        return descriptor::referenced_files(&head);
    }

    descriptor::referenced_files(&read_descriptor(path)?.unwrap_or_default())
}

/// Replaces the last path segment of `url`. The query stays, because it may authorize the request.
fn sibling_url(url: &str, name: &str) -> Result<Url> {
    let invalid = || Error::invalid("spec.source.url", "the image's URL has no path");
    let mut url = Url::parse(url).map_err(|_| invalid())?;

    // A name that is already escaped must not be escaped again.
    let name = descriptor::candidate_paths(name).pop().ok_or_else(invalid)?;
    url.path_segments_mut().map_err(|()| invalid())?.pop().extend(name.split('/'));
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_directory_does_not_count_as_empty() {
        let staging = tempfile::tempdir().unwrap();
        assert!(FileSet::downloaded(staging.path()).unwrap().files.is_empty());

        File::create(staging.path().join(REFERENCED)).unwrap();
        FileSet::downloaded(staging.path()).unwrap_err();
    }

    #[test]
    fn a_referenced_name_is_escaped_once() {
        for name in ["disks/a b.vmdk", "disks/a%20b.vmdk"] {
            let url = sibling_url("http://server.test/vm/a.ovf?key=1", name).unwrap();
            assert_eq!(url.as_str(), "http://server.test/vm/disks/a%20b.vmdk?key=1");
        }
    }
}
