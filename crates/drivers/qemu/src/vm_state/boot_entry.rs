//! Adds a boot entry to a new store of UEFI variables.
//!
//! The store is an EDK II firmware volume (`VariableFormat.h`): two headers, then the variables one
//! after another, each with a header, a UTF-16 name and its data. A changed variable is marked as
//! deleted and appended again.

/// `gEfiAuthenticatedVariableGuid`, which says that variables have the long header.
const AUTHENTICATED_STORE: [u8; 16] = [
    0x78, 0x2c, 0xf3, 0xaa, 0x7b, 0x94, 0x9a, 0x43, 0xa1, 0x80, 0x2e, 0x14, 0x4e, 0xc3, 0x77, 0x92,
];
/// `EFI_GLOBAL_VARIABLE`, the vendor of boot entries.
const GLOBAL_VARIABLE: [u8; 16] = [
    0x61, 0xdf, 0xe4, 0x8b, 0xca, 0x93, 0xd2, 0x11, 0xaa, 0x0d, 0x00, 0xe0, 0x98, 0x03, 0x2b, 0x8c,
];
/// Where the volume's header states its own length.
const VOLUME_HEADER_LENGTH: usize = 0x30;
const STORE_HEADER: usize = 28;
const VARIABLE_HEADER: usize = 60;
const START_ID: [u8; 2] = [0xaa, 0x55];
const ADDED: u8 = 0x3f;
const DELETED: u8 = 0x3c;
/// Non-volatile, and visible at boot and at run time.
const ATTRIBUTES: u32 = 7;
/// Above the numbers that the firmware gives its own entries.
const ENTRY_NUMBER: u16 = 0x80;

/// Puts an entry for the file `loader` first in the boot order. The firmware looks for that path on
/// every file system. `None` if the store has an unknown format or no space.
pub(super) fn add(mut store: Vec<u8>, loader: &str) -> Option<Vec<u8>> {
    let start = number(&store, VOLUME_HEADER_LENGTH, 2)?;
    store.get(start..)?.starts_with(&AUTHENTICATED_STORE).then_some(())?;
    let end = start + number(&store, start + 16, 4)?;
    let mut order = ENTRY_NUMBER.to_le_bytes().to_vec();
    let mut at = start + STORE_HEADER;
    while store.get(at..)?.starts_with(&START_ID) {
        let name = at + VARIABLE_HEADER;
        let data = name + number(&store, at + 36, 4)?;
        let next = data + number(&store, at + 40, 4)?;
        let is_order = store.get(name..data)? == utf16("BootOrder")
            && store[at + 44..name] == GLOBAL_VARIABLE
            && store[at + 2] == ADDED;
        if is_order {
            order.extend(store.get(data..next)?);
            store[at + 2] = DELETED;
        }
        at = next.next_multiple_of(4);
    }
    let entry = variable(&format!("Boot{ENTRY_NUMBER:04X}"), &load_option(loader)?)?;
    let added = [entry, variable("BootOrder", &order)?].concat();
    store.get_mut(..end)?.get_mut(at..at + added.len())?.copy_from_slice(&added);
    Some(store)
}

fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    let digits = bytes.get(at..at + length)?;
    Some(digits.iter().rev().fold(0, |value, digit| value << 8 | usize::from(*digit)))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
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

fn variable(name: &str, data: &[u8]) -> Option<Vec<u8>> {
    let name = utf16(name);
    let mut bytes = [&START_ID[..], &[ADDED, 0], &ATTRIBUTES.to_le_bytes()].concat();
    // The count, the time and the key of an authenticated write.
    bytes.resize(36, 0);
    for length in [name.len(), data.len()] {
        bytes.extend(u32::try_from(length).ok()?.to_le_bytes());
    }
    bytes.extend([&GLOBAL_VARIABLE[..], &name, data].concat());
    bytes.resize(bytes.len().next_multiple_of(4), 0xff);
    Some(bytes)
}
