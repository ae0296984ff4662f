//! The packs that an unfinished scrub has found intact, one name per line.
//!
//! The file is only a hint. A line that is lost or cut makes the scrub read that pack again, so
//! errors are ignored and nothing is synced.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::sync::Arc;

/// Ends a name, so that a cut line matches no pack.
const END: &str = " ok";

#[derive(Default)]
pub(super) struct Journal(Option<File>);

impl Journal {
    /// Opens or creates the file, and returns the names in it.
    pub fn open(path: &Path) -> (Self, Vec<Arc<str>>) {
        let _ = fs::create_dir_all(path.with_file_name(""));
        let Ok(file) = File::options().read(true).append(true).create(true).open(path) else {
            return (Self::default(), Vec::new());
        };

        let lines = BufReader::new(&file).lines().map_while(Result::ok);
        let names = lines.filter_map(|line| line.strip_suffix(END).map(Arc::from)).collect();
        (Self(Some(file)), names)
    }

    pub fn add(&mut self, pack: &str) {
        if let Some(file) = &mut self.0 {
            let _ = file.write_all(format!("{pack}{END}\n").as_bytes());
        }
    }
}
