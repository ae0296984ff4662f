//! Operations on backups: their keys, and the files inside them.

pub(crate) mod files;
pub(crate) mod keys;
