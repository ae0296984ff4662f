//! One small text for each volume, which its node keeps beside the data.
//!
//! ```text
//!  PATH/records/VOLUME
//! ```

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use novacron_base::file::AtomicFile;
use novacron_model::Result;
use uuid::Uuid;

use super::files::{remove_any, sync_dir};
use crate::io_error;

pub const FOLDER: &str = "records";

pub fn read(pool: &Path, volume: Uuid) -> Result<Option<String>> {
    let path = pool.join(FOLDER).join(volume.to_string());
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(io_error::at(&path, "read")),
    }
}

/// Replaces or removes the record, atomically and durably.
pub fn write(pool: &Path, volume: Uuid, text: Option<&str>) -> Result<()> {
    let folder = pool.join(FOLDER);
    let path = folder.join(volume.to_string());
    let part = path.with_extension("part");
    let Some(text) = text else {
        remove_any(&part)?;
        return remove_any(&path);
    };

    let made = fs::DirBuilder::new().mode(0o700).recursive(true).create(&folder);
    made.map_err(io_error::at(&folder, "create"))?;
    AtomicFile::new(&path).temporary(part).write(text).map_err(io_error::at(&path, "write"))?;
    sync_dir(pool)
}
