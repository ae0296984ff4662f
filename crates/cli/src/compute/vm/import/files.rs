//! Finds a VM's definition and disks among local files.
//!
//! A definition may come from anyone, so its paths are never followed: a disk is looked up by its
//! file name in one directory, unless the user names its path. Only an OVF package may have
//! subdirectories.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use novacron_model::compute::import::{ImportDisk, ImportFormat};
use novacron_model::storage::image::descriptor::candidate_paths;
use novacron_model::text;

use crate::failure::{Failure, Result};
use crate::input::expand_home;
use crate::table::one_line;

/// Leaves space for the JSON escapes within the size limit of a request.
const DEFINITION_BYTES_MAX: u64 = 800 << 10;
/// A definition is recognized by this many bytes.
const HEAD_BYTES: u64 = 64 << 10;
const ENTRIES_MAX: usize = 4096;
/// Volumes of LVM, ZFS and Ceph have no extension until they are exported.
const EXTENSIONS: [&str; 5] = ["", ".qcow2", ".raw", ".img", ".vmdk"];

pub struct Definition {
    pub text: String,
    /// It is the descriptor inside an OVA.
    pub is_archive: bool,
}

/// The definition in a local file or OVA; `None` for anything else.
pub fn read_definition(path: &Path) -> Result<Option<Definition>> {
    if !path.is_file() {
        return Ok(None);
    }
    let unreadable =
        |error: io::Error| Failure::usage(format!("{} cannot be read: {error}", path.display()));
    read_file(path).map_err(unreadable)
}

/// Explains why a source for which [`read_definition`] found nothing has no dry run or mapping.
pub fn not_a_definition(source: &str) -> Failure {
    let is_path = source != "-" && !source.contains("://");
    if is_path && !Path::new(source).exists() {
        return Failure::usage(format!("{source} cannot be read: no such file"));
    }
    Failure::usage(format!("{source} is not a VM definition or an uncompressed OVA file"))
        .hint("--dry-run and the options that map hardware need such a local file")
}

fn read_file(path: &Path) -> io::Result<Option<Definition>> {
    let (mut file, mut head) = (File::open(path)?, Vec::new());
    (&file).take(HEAD_BYTES).read_to_end(&mut head)?;
    file.rewind()?;
    if head.get(257..).is_some_and(|magic| magic.starts_with(b"ustar")) {
        return Ok(descriptor_of(file)?.map(|text| Definition { text, is_archive: true }));
    }
    // A damaged definition gets the server's explanation too.
    let is_named =
        |extension| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(extension));
    let is_definition = ["ovf", "vmx", "xml", "conf"].into_iter().any(is_named)
        || decode(&head).is_some_and(|text| novacron_import::detect(&text).is_some());
    if !is_definition {
        return Ok(None);
    }
    Ok(Some(Definition { text: read_text(file)?, is_archive: false }))
}

/// Skips over the disks without reading them. The server reports a damaged archive.
fn descriptor_of(file: File) -> io::Result<Option<String>> {
    let mut archive = tar::Archive::new(file);
    for entry in archive.entries_with_seek()?.take(ENTRIES_MAX).map_while(io::Result::ok) {
        let name = String::from_utf8_lossy(&entry.path_bytes()).to_ascii_lowercase();
        let name = name.rsplit('/').next().unwrap_or_default();
        // macOS stores the attributes of `NAME` in `._NAME`.
        if name.rsplit('.').next() == Some("ovf") && !name.starts_with("._") {
            return read_text(entry).map(Some);
        }
    }
    Ok(None)
}

fn read_text(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.take(DEFINITION_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > DEFINITION_BYTES_MAX {
        let limit = DEFINITION_BYTES_MAX >> 10;
        return Err(io::Error::other(format!("the definition is larger than {limit} KiB")));
    }
    decode(&bytes).ok_or_else(|| io::Error::other("the definition is not text"))
}

/// VMware on Windows writes the system's code page.
fn decode(bytes: &[u8]) -> Option<String> {
    let text: String = text::decode(bytes).unwrap_or_else(|_| text::decode_declared(bytes));
    let text = text.trim_end_matches('\0');
    (!text.contains('\0')).then(|| text.to_owned())
}

/// Whether these are the disks of the descriptor's default deployment option. The image that an OVA
/// becomes has only those.
pub fn are_default_disks(descriptor: &str, disks: &[ImportDisk]) -> bool {
    let wanted = disks.iter().map(|disk| (disk.source.as_deref(), disk.size.map(|size| size.0)));
    let wanted: Vec<_> = wanted.collect();
    let Ok(vm) = novacron_import::read(descriptor, &novacron_import::Options::default()) else {
        return false;
    };
    let found: Vec<_> = vm.disks.iter().map(|disk| (disk.source.as_deref(), disk.size)).collect();
    found == wanted
}

/// The position and the file of each disk that has content. `given` are `DISK=PATH` options.
pub fn locate(
    format: ImportFormat,
    disks: &[ImportDisk],
    directory: &Path,
    given: &[String],
) -> Result<Vec<(usize, PathBuf)>> {
    let mut paths = vec![None; disks.len()];
    for option in given {
        let (name, path) = option.split_once('=').unwrap_or((option, ""));
        let position = disks.iter().position(|it| it.name.as_str() == name || it.slot == name);
        let position = position.filter(|_| !path.is_empty()).ok_or_else(|| {
            Failure::usage(format!("--disk {option} names no disk of the VM and its path"))
                .hint("--dry-run lists the disks; write --disk NAME=PATH")
        })?;
        let path = expand_home(Path::new(path));
        if !path.exists() {
            return Err(Failure::usage(format!("{} does not exist", path.display())));
        }
        paths[position] = Some(path);
    }
    let mut found: Vec<(usize, PathBuf)> = Vec::new();
    for (position, (disk, path)) in disks.iter().zip(paths).enumerate() {
        let path = match (path, &disk.source) {
            (Some(path), _) => path,
            (None, Some(_)) => find(format, disk, directory)?,
            (None, None) => continue,
        };
        // Volumes on different storages may have the same name.
        let same =
            found.iter().find(|(other, it)| *it == path && disks[*other].source != disk.source);
        if let Some((other, _)) = same {
            let (first, second) = (&disks[*other].name, &disk.name);
            let message =
                format!("disks \"{first}\" and \"{second}\" both match {}", path.display());
            return Err(Failure::usage(message).hint("name their files with --disk DISK=PATH"));
        }
        found.push((position, path));
    }
    Ok(found)
}

fn find(format: ImportFormat, disk: &ImportDisk, directory: &Path) -> Result<PathBuf> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    let hint = format!("copy it there, or name it with --disk {}=PATH", disk.name);
    let name = disk.file.as_deref().filter(|name| !name.contains('/'));
    let href = disk.source.as_deref().filter(|_| format == ImportFormat::Ovf);
    let names = href.into_iter().flat_map(candidate_paths).chain(name.map(str::to_owned));
    let mut candidates = names.flat_map(|name| EXTENSIONS.map(|it| format!("{name}{it}")));
    let Some(relative) = candidates.find(|name| directory.join(name).is_file()) else {
        let source = one_line(disk.source.as_deref().unwrap_or_default());
        let message =
            format!("disk \"{}\" ({source}) is not in {}", disk.name, directory.display());
        return Err(Failure::usage(message).hint(hint));
    };
    let (path, expected) = (directory.join(&relative), directory.canonicalize()?.join(&relative));
    if path.canonicalize()?.parent() != expected.parent() {
        let message = format!("{} is a link to a file outside its directory", path.display());
        return Err(Failure::usage(message).hint(hint));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn disk(name: &str, source: &str, file: &str) -> ImportDisk {
        serde_json::from_value(json!({"name": name, "slot": name, "source": source, "file": file}))
            .unwrap()
    }

    #[test]
    fn disks_are_taken_only_from_the_directory_or_from_the_user() {
        let (inside, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let other = outside.path().join("other.raw");
        std::fs::write(&other, "x").unwrap();
        let disks = [disk("root", other.to_str().unwrap(), "other.raw")];
        let problem =
            || locate(ImportFormat::Libvirt, &disks, inside.path(), &[]).unwrap_err().message;
        assert!(problem().contains("is not in"), "{}", problem());
        std::os::unix::fs::symlink(&other, inside.path().join("other.raw")).unwrap();
        assert!(problem().contains("outside its directory"), "{}", problem());
        let given = [format!("root={}", other.display())];
        assert_eq!(
            locate(ImportFormat::Libvirt, &disks, inside.path(), &given).unwrap(),
            [(0, other)]
        );
    }

    #[test]
    fn the_disks_of_another_configuration_are_told_from_the_default_ones() {
        let descriptor = "<Envelope><References><File id='a' href='a.vmdk'/></References>
            <VirtualSystem id='vm'><VirtualHardwareSection><Item><ResourceType>17</ResourceType>
            <HostResource>/file/a</HostResource></Item></VirtualHardwareSection></VirtualSystem>
            </Envelope>";
        assert!(are_default_disks(descriptor, &[disk("root", "a.vmdk", "a.vmdk")]));
        assert!(!are_default_disks(descriptor, &[disk("root", "b.vmdk", "b.vmdk")]));
        assert!(!are_default_disks(descriptor, &[]));
    }

    #[test]
    fn a_missing_definition_is_reported_as_missing() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("db.vmx");
        assert!(not_a_definition(missing.to_str().unwrap()).message.contains("no such file"));
        assert!(not_a_definition("-").message.contains("not a VM definition"));
    }

    #[test]
    fn two_volumes_with_one_name_are_not_read_from_the_same_file() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("vm-1-disk-0.qcow2"), "x").unwrap();
        let lvm = disk("root", "lvm:vm-1-disk-0", "vm-1-disk-0");
        let file = disk("disk1", "dir:1/vm-1-disk-0.qcow2", "vm-1-disk-0.qcow2");
        assert_eq!(
            locate(ImportFormat::Libvirt, std::slice::from_ref(&lvm), directory.path(), &[])
                .unwrap()
                .len(),
            1
        );
        let failure =
            locate(ImportFormat::Libvirt, &[lvm, file], directory.path(), &[]).unwrap_err();
        assert!(failure.message.contains("both match"), "{}", failure.message);
    }

    #[test]
    fn a_vmx_is_read_in_the_encoding_that_it_declares() {
        let text = decode(b".encoding = \"Shift_JIS\"\n\x83\x7c\x95\x5c").unwrap();
        assert!(text.ends_with("ポ表"), "{text}");
        assert_eq!(decode(b"B\xfcro \x80").unwrap(), "Büro €");
    }

    #[test]
    fn only_an_ovf_package_has_disks_in_real_subdirectories() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("disks/a b.vmdk");
        std::fs::create_dir(directory.path().join("disks")).unwrap();
        std::fs::write(&file, "x").unwrap();
        std::os::unix::fs::symlink("disks", directory.path().join("link")).unwrap();
        let search = |format, source: &str| {
            locate(format, &[disk("root", source, "a b.vmdk")], directory.path(), &[])
        };
        assert_eq!(search(ImportFormat::Ovf, "disks/a%20b.vmdk").unwrap(), [(0, file)]);
        assert!(
            search(ImportFormat::Ovf, "link/a b.vmdk").unwrap_err().message.contains("link to")
        );
        assert!(search(ImportFormat::Vmx, "disks/a b.vmdk").is_err());
    }
}
