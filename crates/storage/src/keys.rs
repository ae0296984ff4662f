//! Generates the keys of volumes, and passes them to QEMU's programs through pipes, so that they are
//! neither in a file nor on a command line.

use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};

use novacron_model::storage::encryption::VolumeKey;
use novacron_model::{Error, Result};
use rustix::io::FdFlags;
use sha2::{Digest, Sha256};
use tokio::process::Command;

use crate::image::hex;

pub fn generate() -> Result<VolumeKey> {
    let bytes: [u8; 32] = random().map_err(|error| Error::internal(error.to_string()))?;
    Ok(VolumeKey::new(hex(&bytes)))
}

pub(crate) fn random<const LENGTH: usize>() -> io::Result<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| io::Error::other("no random numbers"))?;
    Ok(bytes)
}

/// A pipe from which the key can be read once.
pub fn pipe(key: &VolumeKey) -> Result<OwnedFd> {
    let failed =
        |error: io::Error| Error::unavailable(format!("cannot pass a volume's key: {error}"));

    let (reader, mut writer) = io::pipe().map_err(failed)?;
    writer.write_all(key.expose().as_bytes()).map_err(failed)?;
    Ok(reader.into())
}

/// Adds a secret object for each key. Call it after the subcommand, and before the operands.
pub fn pass<'a>(
    command: &mut Command,
    keys: impl IntoIterator<Item = &'a VolumeKey>,
) -> Result<()> {
    let mut passed = Vec::new();
    for key in keys {
        // Equal keys have the same ID, and QEMU refuses a second object with it.
        if passed.contains(&key) {
            continue;
        }
        passed.push(key);

        let pipe = pipe(key)?;
        let id = secret_id(key);
        let fd = pipe.as_raw_fd();
        command.arg("--object").arg(format!("secret,id={id},file=/proc/self/fd/{fd}"));

        // Close-on-exec is cleared only in the child, so no other program inherits the key.
        let inherit = move || Ok(rustix::io::fcntl_setfd(&pipe, FdFlags::empty())?);
        // SAFETY: the closure only makes a system call, as required between fork and exec.
        unsafe { command.pre_exec(inherit) };
    }
    Ok(())
}

/// The suffix of `--image-opts` for a qcow2 disk whose key was [passed](pass). With it, QEMU refuses
/// a disk that is not encrypted.
pub fn options(key: Option<&VolumeKey>) -> String {
    child_options("", key)
}

/// Like [`options`], for a disk whose options have this prefix.
pub(crate) fn child_options(prefix: &str, key: Option<&VolumeKey>) -> String {
    let Some(key) = key else { return String::new() };
    format!(",{prefix}encrypt.format=luks,{prefix}encrypt.key-secret={}", secret_id(key))
}

fn secret_id(key: &VolumeKey) -> String {
    let hash =
        Sha256::new_with_prefix("id of a volume's key").chain_update(key.expose()).finalize();
    format!("key-{}", hex(&hash[..8]))
}
