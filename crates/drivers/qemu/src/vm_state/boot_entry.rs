//! Adds a boot entry to a new store of UEFI variables.

use super::variable_store::{GLOBAL_VARIABLE, VariableStore, utf16};

/// Above the numbers that the firmware gives its own entries.
const ENTRY_NUMBER: u16 = 0x80;

/// Puts an entry for the file `loader` first in the boot order. The firmware looks for that path on
/// every file system. `None` if the store has an unknown format or no space.
pub(super) fn add(file: &[u8], loader: &str) -> Option<Vec<u8>> {
    let mut store = VariableStore::parse(file)?;
    store.set(GLOBAL_VARIABLE, &format!("Boot{ENTRY_NUMBER:04X}"), load_option(loader)?);

    let others = store.get(GLOBAL_VARIABLE, "BootOrder").unwrap_or_default();
    let order = [&ENTRY_NUMBER.to_le_bytes(), others].concat();
    store.set(GLOBAL_VARIABLE, "BootOrder", order);
    store.encode()
}

/// An active `EFI_LOAD_OPTION` whose device path is a file path alone (UEFI 2.10, 3.1.2 and 3.1.3).
fn load_option(loader: &str) -> Option<Vec<u8>> {
    const ACTIVE: u32 = 1;
    const FILE_PATH_NODE: [u8; 2] = [4, 4];
    const END_NODE: [u8; 4] = [0x7f, 0xff, 4, 0];

    let file = utf16(loader);
    let node_length = u16::try_from(4 + file.len()).ok()?.to_le_bytes();
    let path = [&FILE_PATH_NODE[..], &node_length, &file, &END_NODE].concat();

    let path_length = u16::try_from(path.len()).ok()?.to_le_bytes();
    Some([&ACTIVE.to_le_bytes()[..], &path_length, &file, &path].concat())
}
