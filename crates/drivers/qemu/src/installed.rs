//! Notices that QEMU has been upgraded while the daemon and its guests are running.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tokio::sync::Mutex;

use crate::start;

/// The version of the QEMU binary, and the inode and change time that it was read from.
#[derive(Default)]
pub(crate) struct InstalledVersion(Mutex<Option<((u64, i64), String)>>);

impl InstalledVersion {
    pub async fn read(&self, binary: &Path) -> Option<String> {
        let file = std::fs::metadata(binary).ok()?;
        let identity = (file.ino(), file.ctime());

        let mut known = self.0.lock().await;
        if known.as_ref().is_none_or(|(read_from, _)| *read_from != identity) {
            *known = Some((identity, start::version(binary).await.ok()?));
        }
        known.as_ref().map(|(_, version)| version.clone())
    }
}

/// Whether a process runs a file that is gone. A security update keeps the version number.
pub(crate) fn is_replaced(pid: u32) -> bool {
    let program = std::fs::read_link(format!("/proc/{pid}/exe"));
    program.is_ok_and(|program| program.to_string_lossy().ends_with(" (deleted)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_version_of_a_program_in_the_path_is_read() {
        let binary = &crate::probe::find_binary(Path::new("qemu-system-x86_64"));
        let expected = start::version(binary).await.unwrap();
        assert_eq!(InstalledVersion::default().read(binary).await, Some(expected));
    }
}
