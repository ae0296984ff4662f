//! Copies a store before a newer version converts it, so that the older version can resume from the
//! copy.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::OpenError;
use crate::log::{META, Meta};

/// Store files that hold no state and are not copied.
const STATELESS_FILES: [&str; 4] = ["lock", "reserve", "log-spare", "log-spare.new"];

/// The format of the store in `dir`, if opening it would convert it.
pub fn needed(dir: &Path) -> Result<Option<u32>, OpenError> {
    let path = dir.join(META);
    let display_path = path.display().to_string();
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|error| OpenError::io(display_path.clone(), error))?,
    };

    let meta = Meta::parse(&bytes, &display_path)?;
    Ok(meta.is_old().then_some(meta.format))
}

/// Atomically copies the store in `dir` and the file `key` into the directory `to/NAME`. An
/// identical existing copy of that name is reused.
pub fn copy(dir: &Path, key: &Path, to: &Path, name: &str) -> io::Result<PathBuf> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    let part = to.join(format!("{name}.part"));
    remove_dir_if_exists(&part)?;

    let written = copy_files(dir, key, &part).and_then(|()| rename_into_place(&part, to, name));
    if written.is_err() {
        let _ = remove_dir_if_exists(&part);
    }
    written
}

fn copy_files(dir: &Path, key: &Path, part: &Path) -> io::Result<()> {
    let store = part.join("store");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&store)?;

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        // The store has no subdirectories; one here may be a file system's `lost+found`.
        let is_file = entry.file_type()?.is_file();
        if is_file && !STATELESS_FILES.iter().any(|stateless| name == *stateless) {
            copy_file(&entry.path(), &store.join(name))?;
        }
    }
    copy_file(key, &part.join(key.file_name().unwrap_or_default()))?;

    File::open(&store)?.sync_all()?;
    File::open(part)?.sync_all()
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Renames the copy to its final name, with a numeric suffix if a different copy has that name.
fn rename_into_place(part: &Path, to: &Path, name: &str) -> io::Result<PathBuf> {
    let numbered = |number: u32| match number {
        1 => to.join(name),
        _ => to.join(format!("{name}-{number}")),
    };

    let mut number = 1;
    while numbered(number).exists() {
        if have_same_files(&part.join("store"), &numbered(number).join("store"))? {
            remove_dir_if_exists(part)?;
            return Ok(numbered(number));
        }
        number += 1;
    }

    fs::rename(part, numbered(number))?;
    File::open(to)?.sync_all()?;
    Ok(numbered(number))
}

fn have_same_files(one: &Path, other: &Path) -> io::Result<bool> {
    let names = |dir: &Path| -> io::Result<Vec<_>> {
        let mut names = fs::read_dir(dir)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    };
    if names(one)? != names(other)? {
        return Ok(false);
    }

    for name in names(one)? {
        if fs::read(one.join(&name))? != fs::read(other.join(&name))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn remove_dir_if_exists(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
