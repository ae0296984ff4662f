//! Deduplicated, compressed and encrypted backups of block devices.
