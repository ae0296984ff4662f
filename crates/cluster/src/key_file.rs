//! `data.key`: the cluster's data keys, 32 bytes each, oldest first.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_model::{DataKey, Error, Keyring, Result};
use parking_lot::Mutex;

use crate::error::{Context, internal};

const NAME: &str = "data.key";

#[derive(Debug)]
pub struct KeyFile {
    /// Contains only keys that are durable on disk.
    pub ring: Keyring,
    /// The data directory. The mutex is held while the file is written.
    data: Mutex<PathBuf>,
}

impl KeyFile {
    /// Loads the keys. At the first start it generates the first key, before the store is created.
    pub fn open(data: &Path) -> Result<Self> {
        let path = data.join(NAME);
        let display_path = path.display();
        if !path.try_exists().with_context(|| format!("cannot read {display_path}"))? {
            if data.join("store").exists() {
                return Err(Error::internal(format!(
                    "{display_path} is missing, but the existing store needs it to decrypt \
                     secrets; `novacron state restore FILE --replace` restores both from a backup"
                )));
            }
            create_first_key(data).map_err(internal)?;
        }

        let bytes = fs::read(&path).with_context(|| format!("cannot read {display_path}"))?;
        let Some(ring) = Keyring::from_bytes(&bytes) else {
            return Err(Error::internal(format!(
                "{display_path} is damaged: it must have 32 bytes for each key; \
                 `novacron state restore FILE --replace` restores it from a backup"
            )));
        };
        Ok(Self { ring, data: Mutex::new(data.to_owned()) })
    }

    /// Stores the keys of the cluster that this node is joining.
    pub fn install(data: &Path, ring: &Keyring) -> io::Result<()> {
        write(data, &ring.to_bytes())
    }

    /// Adds a key and returns once it is durable.
    pub fn add(&self, key: DataKey) -> io::Result<()> {
        let data = self.data.lock();
        // Nothing may be encrypted with a key that a crash could still lose.
        write(&data, &[self.ring.to_bytes().as_slice(), key.as_bytes()].concat())?;
        self.ring.add(key);
        Ok(())
    }
}

fn create_first_key(data: &Path) -> io::Result<()> {
    let mut key = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    write(data, &key)
}

/// Replaces the file atomically and durably.
fn write(data: &Path, keys: &[u8]) -> io::Result<()> {
    AtomicFile::new(&data.join(NAME)).private().write(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_persist_and_a_damaged_or_missing_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let (open, path) = (|| KeyFile::open(dir.path()), dir.path().join(NAME));
        let first = open().unwrap().ring.to_bytes();
        open().unwrap().add(DataKey::new([7; 32])).unwrap();
        assert_eq!(open().unwrap().ring.to_bytes(), [first, vec![7; 32]].concat());
        fs::write(&path, b"short").unwrap();
        assert!(open().unwrap_err().to_string().contains("damaged"));
        fs::remove_file(&path).unwrap();
        fs::create_dir(dir.path().join("store")).unwrap();
        assert!(open().unwrap_err().to_string().contains("missing"));
    }
}
