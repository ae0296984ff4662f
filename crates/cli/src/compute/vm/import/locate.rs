//! Finds the disks of a definition among local files.
//!
//! A definition may come from anyone, so no path is followed out of its directory, unless the user
//! names it. If more than one file could be meant, the user must choose.

use std::path::{Path, PathBuf};

use novacron_model::compute::import::{ImportDisk, ImportFormat};
use novacron_model::storage::image::descriptor::{candidate_paths, inner_path};

use crate::client::environment::expand_home;
use crate::client::text::one_line;
use crate::failure::{Failure, Result};

/// Volumes of LVM, ZFS and Ceph have no extension until they are exported.
const EXTENSIONS: [&str; 4] = [".qcow2", ".raw", ".img", ".vmdk"];

pub struct Search<'a> {
    format: ImportFormat,
    /// The directory of the definition, against which its relative paths are resolved.
    home: &'a Path,
    /// The directory that the user has named instead.
    disk_dir: Option<&'a Path>,
}

impl<'a> Search<'a> {
    pub fn new(format: ImportFormat, definition: &'a Path, disk_dir: Option<&'a Path>) -> Self {
        let home = definition.parent().filter(|parent| !parent.as_os_str().is_empty());
        Self { format, home: home.unwrap_or(Path::new(".")), disk_dir }
    }

    /// The position and the file of each disk that has content. `given` are `DISK=PATH` options.
    pub fn locate(&self, disks: &[ImportDisk], given: &[String]) -> Result<Vec<(usize, PathBuf)>> {
        let paths = Self::given_paths(disks, given)?;

        let mut found: Vec<(usize, PathBuf)> = Vec::new();
        for (position, (disk, path)) in disks.iter().zip(paths).enumerate() {
            let path = match (path, &disk.source) {
                (Some(path), _) => path,
                (None, Some(_)) => self.find(disk)?,
                (None, None) => continue,
            };

            // Volumes on different storages may have the same name.
            let same = found
                .iter()
                .find(|(other, file)| *file == path && disks[*other].source != disk.source);
            if let Some((other, _)) = same {
                let first = &disks[*other].name;
                let second = &disk.name;
                let message =
                    format!("disks \"{first}\" and \"{second}\" both match {}", path.display());
                return Err(Failure::usage(message).hint("name their files with --disk DISK=PATH"));
            }
            found.push((position, path));
        }
        Ok(found)
    }

    /// For each disk, the path that a `DISK=PATH` option gives it.
    fn given_paths(disks: &[ImportDisk], given: &[String]) -> Result<Vec<Option<PathBuf>>> {
        let mut paths = vec![None; disks.len()];
        for option in given {
            let (name, path) = option.split_once('=').unwrap_or((option, ""));
            let is_named = |disk: &ImportDisk| disk.name.as_str() == name || disk.slot == name;
            let position = match disks.iter().position(is_named) {
                Some(position) if !path.is_empty() => position,
                _ => {
                    let message = format!("--disk {option} names no disk of the VM and its path");
                    return Err(Failure::usage(message)
                        .hint("--dry-run lists the disks; write --disk NAME=PATH"));
                }
            };

            let path = expand_home(Path::new(path));
            if !path.exists() {
                return Err(Failure::usage(format!("{} does not exist", path.display())));
            }
            paths[position] = Some(path);
        }
        Ok(paths)
    }

    /// Finds the one file that matches the disk, in `--disk-dir` or else beside the definition.
    fn find(&self, disk: &ImportDisk) -> Result<PathBuf> {
        let directory = self.disk_dir.unwrap_or(self.home);
        let source = disk.source.as_deref().unwrap_or_default();
        let refused = |problem: String, advice: &str| {
            Failure::usage(format!("disk \"{}\" ({}) {problem}", disk.name, one_line(source)))
                .hint(format!("{advice} with --disk {}=PATH", disk.name))
        };

        let mut matches = self.names(disk).into_iter().map(|name| files_named(directory, &name));
        let matches = matches.find(|files| !files.is_empty()).unwrap_or_default();
        let [relative] = matches.as_slice() else {
            return Err(if matches.is_empty() {
                refused(format!("is not in {}", directory.display()), "copy it there, or name it")
            } else {
                refused(format!("may be {}", matches.join(" or ")), "name the right file")
            });
        };

        // A link in an untrusted export could otherwise get any of the user's files uploaded.
        let path = directory.join(relative);
        let real = path.canonicalize()?;
        if real.parent() != directory.canonicalize()?.join(relative).parent() {
            let problem = format!("is {}, a link to a file outside its directory", path.display());
            return Err(refused(problem, "copy it there, or name it"));
        }

        // If the definition's own path exists, another file of that name may be the wrong disk.
        let named = self.home.join(source.replace('\\', "/")).canonicalize().ok();
        if self.disk_dir.is_none() && named.is_some_and(|named| named != real) {
            let problem = format!("is another file than {}", path.display());
            return Err(refused(problem, "name the right file"));
        }
        Ok(path)
    }

    /// The relative paths at which the disk may be, in order of preference.
    fn names(&self, disk: &ImportDisk) -> Vec<String> {
        let source = disk.source.as_deref().unwrap_or_default();
        let file_name = disk.file.clone().filter(|name| !name.contains('/'));
        let inner = match self.format {
            ImportFormat::Ovf => Some(source.to_owned()),
            ImportFormat::Vmx => {
                let path = source.replace('\\', "/");
                inner_path(&path).ok().filter(|path| !path.contains([':', '[']))
            }
            ImportFormat::Libvirt | ImportFormat::Proxmox => None,
        };
        let Some(inner) = inner else { return Vec::from_iter(file_name) };

        let mut names = match self.format {
            ImportFormat::Ovf => candidate_paths(&inner),
            _ => vec![inner],
        };

        // Next to the definition, a file of that name is not the one in the subdirectory.
        if self.disk_dir.is_some() {
            names.extend(file_name);
        }
        names
    }
}

/// The file with this name, or else all that have a disk's extension after it.
fn files_named(directory: &Path, name: &str) -> Vec<String> {
    if directory.join(name).is_file() {
        return vec![name.to_owned()];
    }
    let names = EXTENSIONS.map(|extension| format!("{name}{extension}"));
    names.into_iter().filter(|name| directory.join(name).is_file()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tempfile::TempDir;

    use super::ImportFormat::{Libvirt, Ovf, Proxmox, Vmx};
    use super::*;

    fn disk(name: &str, source: &str) -> ImportDisk {
        let file = source.rsplit(['/', '\\', ':']).next();
        serde_json::from_value(json!({"name": name, "slot": name, "source": source, "file": file}))
            .unwrap()
    }

    fn directory_with(files: &[&str]) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| directory.path().join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "x").unwrap();
        }
        directory
    }

    /// The path within the directory, or the error message.
    fn find(format: ImportFormat, directory: &TempDir, source: &str) -> String {
        let definition = directory.path().join("vm");
        match Search::new(format, &definition, None).find(&disk("root", source)) {
            Ok(path) => path.strip_prefix(directory).unwrap().display().to_string(),
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn disks_are_taken_only_from_the_directory_or_from_the_user() {
        let inside = directory_with(&[]);
        let outside = directory_with(&["other.raw"]);
        let other = outside.path().join("other.raw");
        let source = other.to_str().unwrap();
        assert!(find(Libvirt, &inside, source).contains("is not in"));
        assert!(find(Vmx, &inside, source).contains("is not in"));
        std::os::unix::fs::symlink(&other, inside.path().join("other.raw")).unwrap();
        assert!(find(Libvirt, &inside, source).contains("outside its directory"));
        let search = Search::new(Libvirt, Path::new("vm.xml"), None);
        let found = search.locate(&[disk("root", source)], &[format!("root={source}")]);
        assert_eq!(found.unwrap(), [(0, other)]);
    }

    #[test]
    fn two_volumes_with_one_name_are_not_read_from_the_same_file() {
        let directory = directory_with(&["vm-1-disk-0.qcow2"]);
        assert_eq!(find(Proxmox, &directory, "lvm:vm-1-disk-0"), "vm-1-disk-0.qcow2");
        let disks = [disk("root", "lvm:vm-1-disk-0"), disk("disk1", "dir:1/vm-1-disk-0.qcow2")];
        let search = Search::new(Proxmox, Path::new("1.conf"), Some(directory.path()));
        let failure = search.locate(&disks, &[]).unwrap_err();
        assert!(failure.message.contains("both match"), "{}", failure.message);
    }

    #[test]
    fn relative_paths_lead_into_real_subdirectories() {
        let directory = directory_with(&["disks/a b.vmdk", "a b.vmdk"]);
        std::os::unix::fs::symlink("disks", directory.path().join("link")).unwrap();
        assert_eq!(find(Ovf, &directory, "disks/a%20b.vmdk"), "disks/a b.vmdk");
        assert_eq!(find(Vmx, &directory, "disks\\a b.vmdk"), "disks/a b.vmdk");
        assert!(find(Ovf, &directory, "link/a b.vmdk").contains("link to"));
    }

    #[test]
    fn another_file_of_the_same_name_is_not_taken() {
        let directory = directory_with(&["db.vmdk"]);
        let other = directory_with(&["db.vmdk"]);
        assert!(find(Vmx, &directory, "missing/db.vmdk").contains("is not in"));
        let named = other.path().join("db.vmdk");
        assert!(find(Vmx, &directory, named.to_str().unwrap()).contains("is another file than"));
        // The VM was copied from a host that has this path.
        assert_eq!(find(Vmx, &directory, "/vmfs/volumes/ds/db/db.vmdk"), "db.vmdk");
        let exports = directory_with(&["lv.raw", "lv.qcow2"]);
        assert!(find(Proxmox, &exports, "lvm:lv").contains("may be lv.qcow2 or lv.raw"));
    }
}
