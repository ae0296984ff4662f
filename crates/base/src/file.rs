//! Replaces files so that a reader, or a restart after a crash, finds the old or the new content.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Added to the name of a file while it is written.
pub const PART_SUFFIX: &str = ".part";

/// An atomic and, by default, durable write of a whole file.
///
/// The content goes to a temporary file beside it, which is then renamed. Writers that can run at
/// the same time need a [`temporary`](Self::temporary) file each.
#[must_use]
pub struct AtomicFile<'a> {
    path: &'a Path,
    temporary: PathBuf,
    mode: Option<u32>,
    is_durable: bool,
}

impl<'a> AtomicFile<'a> {
    pub fn new(path: &'a Path) -> Self {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(PART_SUFFIX);
        Self { path, temporary: temporary.into(), mode: None, is_durable: true }
    }

    /// Only this user can read the file, from its creation on.
    pub fn private(self) -> Self {
        Self { mode: Some(0o600), ..self }
    }

    /// Every user can read the file, whatever the umask.
    pub fn public(self) -> Self {
        Self { mode: Some(0o644), ..self }
    }

    /// Does not sync, for a file that means nothing after a power failure.
    pub fn volatile(self) -> Self {
        Self { is_durable: false, ..self }
    }

    /// Uses another temporary file, which must be on the same file system.
    pub fn temporary(self, temporary: PathBuf) -> Self {
        Self { temporary, ..self }
    }

    pub fn write(self, content: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_with(|file| file.write_all(content.as_ref()))
    }

    /// If `write` fails, the old file stays.
    pub fn write_with(self, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let renamed = self.stage(write).and_then(|()| fs::rename(&self.temporary, self.path));
        if renamed.is_err() {
            // The next write removes it if this fails.
            let _ = fs::remove_file(&self.temporary);
        }
        renamed?;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        if self.is_durable { sync(parent.unwrap_or(Path::new("."))) } else { Ok(()) }
    }

    fn stage(&self, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        // A leftover may have another mode, or be a link. If it stays, the creation fails.
        let _ = fs::remove_file(&self.temporary);
        let mut options = File::options();
        options.write(true).create_new(true).mode(self.mode.unwrap_or(0o666));
        let mut file = options.open(&self.temporary)?;
        if let Some(mode) = self.mode.filter(|mode| mode & 0o077 != 0) {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        write(&mut file)?;
        if self.is_durable { file.sync_all() } else { Ok(()) }
    }
}

/// Makes a file's content, or a directory's entries, durable.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The names in a directory. Only one that does not exist counts as empty; a failed read is an error.
pub fn entry_names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_failed_write_leaves_the_old_content_and_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        AtomicFile::new(&path).write("old").unwrap();
        let failed = AtomicFile::new(&path).write_with(|file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_leftover_link_gets_no_secret() {
        let dir = tempfile::tempdir().unwrap();
        let (key, other) = (dir.path().join("key"), dir.path().join("other"));
        AtomicFile::new(&other).public().write("other").unwrap();
        std::os::unix::fs::symlink(&other, dir.path().join("key.part")).unwrap();
        AtomicFile::new(&key).private().write("secret").unwrap();
        assert_eq!((mode(&key), mode(&other)), (0o600, 0o644));
        assert_eq!(fs::read_to_string(&other).unwrap(), "other");
    }
}
