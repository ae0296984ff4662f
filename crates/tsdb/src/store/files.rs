//! Names the files of a store, and finishes interrupted operations when it is opened.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::block::Block;
use crate::Error;

pub const BLOCK: &str = "block";
pub const SEGMENT: &str = "wal";
/// A block that is being written.
pub const TEMPORARY: &str = "tmp";
/// A block that cannot be opened; it is kept for the operator.
const CORRUPT: &str = "corrupt";

pub fn path(dir: &Path, number: u64, extension: &str) -> PathBuf {
    dir.join(format!("{number:010}.{extension}"))
}

/// Deletes a file that is no longer needed. If that fails, the next [`scan`] finds it again.
pub fn remove(path: &Path) {
    let _ = fs::remove_file(path);
}

/// The usable files of a store.
#[derive(Default)]
pub struct Found {
    /// Sorted by start.
    pub blocks: Vec<Arc<Block>>,
    /// Oldest first.
    pub segments: Vec<u64>,
    pub next_number: u64,
}

/// Lists the blocks and log segments in `dir`, and deletes temporary and replaced files. What
/// cannot be read is added to `problems`.
pub fn scan(dir: &Path, problems: &mut Vec<String>) -> Found {
    let mut found = Found::default();
    let entries = match fs::create_dir_all(dir).and_then(|()| fs::read_dir(dir)) {
        Ok(entries) => entries,
        Err(error) => {
            problems.push(format!("cannot open {}: {error}", dir.display()));
            return found;
        }
    };

    for file in entries.flatten().map(|entry| entry.path()) {
        let Some((number, extension)) = parse_name(&file) else { continue };
        found.next_number = found.next_number.max(number + 1);
        match extension {
            TEMPORARY => remove(&file),
            SEGMENT => found.segments.push(number),
            BLOCK => match Block::open(&file, number) {
                Ok(block) => found.blocks.push(Arc::new(block)),
                Err(error) => problems.push(set_aside(&file, &error)),
            },
            _ => {}
        }
    }

    // A crash after a block's commit can leave the files that the block replaces.
    let replaced = found.blocks.iter().flat_map(|block| block.replaces.iter().copied());
    let replaced: BTreeSet<u64> = replaced.collect();
    let keep = |number: u64, extension: &str| {
        let is_replaced = replaced.contains(&number);
        if is_replaced {
            remove(&path(dir, number, extension));
        }
        !is_replaced
    };
    found.blocks.retain(|block| keep(block.number, BLOCK));
    found.segments.retain(|number| keep(*number, SEGMENT));

    found.blocks.sort_by_key(|block| (block.start, block.number));
    found.segments.sort_unstable();
    found
}

fn parse_name(file: &Path) -> Option<(u64, &str)> {
    let (number, extension) = file.file_name()?.to_str()?.split_once('.')?;
    Some((number.parse().ok().filter(|_| number.len() == 10)?, extension))
}

/// Renames a corrupt block. One that a later release or a later attempt may read stays as it is.
fn set_aside(file: &Path, error: &Error) -> String {
    let renamed = file.with_extension(CORRUPT);
    if matches!(error, Error::Corrupt(_)) && fs::rename(file, &renamed).is_ok() {
        return format!("{} is damaged ({error}); you can delete it", renamed.display());
    }
    format!("cannot read {}: {error}", file.display())
}
