//! Reads and writes a file of UEFI variables. A guest or an imported archive controls its content.
//!
//! The file is an EDK II firmware volume (`VariableFormat.h`): two headers, then the variables one
//! after another, each with a header, a UTF-16 name and its data. The firmware marks a changed
//! variable as deleted, and appends it again.

use std::collections::HashSet;
use std::ops::Range;

use uuid::{Uuid, uuid};

/// `EFI_GLOBAL_VARIABLE`, the vendor of boot entries and of the key exchange keys.
pub(super) const GLOBAL_VARIABLE: Uuid = uuid!("8be4df61-93ca-11d2-aa0d-00e098032b8c");
/// `gEfiAuthenticatedVariableGuid`, which says that variables have the long header.
const AUTHENTICATED_STORE: Uuid = uuid!("aaf32c78-947b-439a-a180-2e144ec37792");
/// Where the volume's header states its own length.
const VOLUME_HEADER_LENGTH: usize = 0x30;
const STORE_HEADER: usize = 28;
const VARIABLE_HEADER: usize = 60;
const START_ID: [u8; 2] = [0xaa, 0x55];
/// The state of a header that may be incomplete, and the content of unused flash.
const ERASED: u8 = 0xff;
const ADDED: u8 = 0x3f;
/// The variable counts until its successor is complete.
const BEING_REPLACED: u8 = 0x3e;
/// Non-volatile, and visible at boot and at run time.
const ATTRIBUTES: u8 = 7;

pub(super) struct VariableStore<'a> {
    file: &'a [u8],
    /// The part of the file for variables.
    area: Range<usize>,
    variables: Vec<Variable>,
}

struct Variable {
    /// The attributes, then the count, the time and the key of an authenticated write.
    properties: [u8; 32],
    vendor: Uuid,
    name: Vec<u8>,
    data: Vec<u8>,
}

impl<'a> VariableStore<'a> {
    /// Reads the UEFI variables that are not deleted from an EDK II firmware volume. Returns `None`
    /// if the file has another format, or is damaged.
    pub fn parse(file: &'a [u8]) -> Option<Self> {
        // The volume's header states its own length in 2 bytes. The store's header follows it, and
        // begins with a 16-byte GUID and the store's size in 4 bytes.
        let start = number(file, VOLUME_HEADER_LENGTH, 2)?;
        if !file.get(start..)?.starts_with(&AUTHENTICATED_STORE.to_bytes_le()) {
            return None;
        }
        let store_size = number(file, start + 16, 4)?;
        let area = start + STORE_HEADER..start + store_size;

        let mut variables = Vec::new();
        let mut replaced = Vec::new();
        let mut rest = file.get(area.clone())?;
        while rest.starts_with(&START_ID) {
            let header = rest.split_off(..VARIABLE_HEADER)?;
            let state = header[2];
            match state {
                // This header may be incomplete, so its lengths are not used.
                ERASED => {}
                ADDED => variables.push(Variable::parse(header, &mut rest)?),
                BEING_REPLACED => replaced.push(Variable::parse(header, &mut rest)?),
                // A deleted or unfinished variable is parsed only to advance `rest` past it.
                _ => drop(Variable::parse(header, &mut rest)?),
            }
        }

        // A variable whose replacement was interrupted keeps its old value.
        let complete: HashSet<_> =
            variables.iter().map(|new| (new.vendor, new.name.clone())).collect();
        replaced.retain(|old| !complete.contains(&(old.vendor, old.name.clone())));
        variables.append(&mut replaced);
        Some(Self { file, area, variables })
    }

    pub fn get(&self, vendor: Uuid, name: &str) -> Option<&[u8]> {
        Some(&self.variables[self.position(vendor, name)?].data)
    }

    /// An existing variable keeps its attributes and its time.
    pub fn set(&mut self, vendor: Uuid, name: &str, data: Vec<u8>) {
        if let Some(position) = self.position(vendor, name) {
            self.variables[position].data = data;
            return;
        }

        let mut properties = [0; 32];
        properties[0] = ATTRIBUTES;
        self.variables.push(Variable { properties, vendor, name: utf16(name), data });
    }

    /// The new file, without deleted variables. `None` if they do not fit.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        for Variable { properties, vendor, name, data } in &self.variables {
            bytes.extend([&START_ID[..], &[ADDED, 0], properties].concat());
            for length in [name.len(), data.len()] {
                bytes.extend(u32::try_from(length).ok()?.to_le_bytes());
            }
            bytes.extend([&vendor.to_bytes_le()[..], name, data].concat());
            bytes.resize(bytes.len().next_multiple_of(4), ERASED);
        }

        let mut file = self.file.to_vec();
        let (used, free) = file[self.area.clone()].split_at_mut_checked(bytes.len())?;
        used.copy_from_slice(&bytes);
        free.fill(ERASED);
        Some(file)
    }

    fn position(&self, vendor: Uuid, name: &str) -> Option<usize> {
        let name = utf16(name);
        self.variables
            .iter()
            .position(|variable| variable.vendor == vendor && variable.name == name)
    }
}

impl Variable {
    /// Takes the name, the data and their padding from `rest`.
    fn parse(header: &[u8], rest: &mut &[u8]) -> Option<Self> {
        let name_length = number(header, 36, 4)?;
        let data_length = number(header, 40, 4)?;
        let length = name_length + data_length;
        let body = rest.split_off(..length.next_multiple_of(4))?;
        Some(Self {
            properties: *header[4..].first_chunk()?,
            vendor: Uuid::from_bytes_le(*header.last_chunk()?),
            name: body[..name_length].to_vec(),
            data: body[name_length..length].to_vec(),
        })
    }
}

/// Reads a little-endian number of `length` bytes.
pub(super) fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    let digits = bytes.get(at..at + length)?;
    Some(digits.iter().rev().fold(0, |value, digit| value << 8 | usize::from(*digit)))
}

pub(super) fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}
