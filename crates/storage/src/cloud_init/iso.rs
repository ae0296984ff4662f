//! Builds a small ISO 9660 image (ECMA-119) of a few files in one directory, with both plain and
//! Joliet names. Plain names are written unchanged, in lower case and with dashes, like
//! `genisoimage -relaxed-filenames -allow-lowercase` does. Kernels without Joliet read those.
//!
//! ```text
//!  sector 16   17      18    19 20     21 22   23    24      25 …
//!  plain  Joliet  end   path tables   root  root    the files
//!  volume volume        plain Joliet  plain Joliet
//! ```
//!
//! The image has no timestamps, so the same files produce the same bytes.

const SECTOR: usize = 2048;
const PLAIN_TABLES: u32 = 19;
const JOLIET_TABLES: u32 = 21;
const PLAIN_ROOT: u32 = 23;
const JOLIET_ROOT: u32 = 24;
const FILES: u32 = 25;
const DIRECTORY: u8 = 2;

/// One directory sector holds at most seven names of 64 bytes. We use four.
const FILES_MAX: usize = 7;

/// Builds an ISO 9660 image with the label `volume`. `files` holds pairs of a plain ASCII name and
/// the file's content. The order of the parts must match the sector numbers in this module's
/// constants.
pub fn image(volume: &str, files: &[(&str, &[u8])]) -> Vec<u8> {
    debug_assert!(files.len() <= FILES_MAX);

    let mut placed = Vec::new();
    let mut next_sector = FILES;
    for (name, content) in files {
        placed.push(Placed { name, sector: next_sector, size: to_u32(content.len()) });
        next_sector += to_u32(content.len().div_ceil(SECTOR));
    }
    let total_sectors = next_sector;
    // The standard requires sorted directory records. The contents stay in the given order.
    placed.sort_by_key(|file| file.name);

    // The unused system area, the two volume descriptors, and their terminator.
    let mut out = vec![0; 16 * SECTOR];
    append_sectors(&mut out, &descriptor(&Names::Plain, volume, total_sectors));
    append_sectors(&mut out, &descriptor(&Names::Joliet, volume, total_sectors));
    append_sectors(&mut out, b"\xffCD001\x01");

    // Each path table is stored in both byte orders. Its only entry is the root directory, which
    // has the number 1 and is its own parent.
    for root in [PLAIN_ROOT, JOLIET_ROOT] {
        append_sectors(&mut out, &path_table(root.to_le_bytes(), 1_u16.to_le_bytes()));
        append_sectors(&mut out, &path_table(root.to_be_bytes(), 1_u16.to_be_bytes()));
    }
    append_sectors(&mut out, &root_directory(&Names::Plain, &placed));
    append_sectors(&mut out, &root_directory(&Names::Joliet, &placed));

    for (_, content) in files {
        if !content.is_empty() {
            append_sectors(&mut out, content);
        }
    }
    out
}

struct Placed<'a> {
    name: &'a str,
    sector: u32,
    size: u32,
}

enum Names {
    Plain,
    Joliet,
}

impl Names {
    fn root(&self) -> u32 {
        match self {
            Self::Plain => PLAIN_ROOT,
            Self::Joliet => JOLIET_ROOT,
        }
    }

    fn tables(&self) -> u32 {
        match self {
            Self::Plain => PLAIN_TABLES,
            Self::Joliet => JOLIET_TABLES,
        }
    }

    /// Encodes `text` in this naming scheme and pads it with spaces to `length` bytes.
    fn padded(&self, text: &str, length: usize) -> Vec<u8> {
        let blank = self.encode(" ");
        let mut out = self.encode(text);
        while out.len() + blank.len() <= length {
            out.extend(&blank);
        }
        out.resize(length, 0);
        out
    }

    fn encode(&self, text: &str) -> Vec<u8> {
        match self {
            Self::Plain => text.into(),
            Self::Joliet => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }
}

/// The primary volume descriptor, or the supplementary one for Joliet (ECMA-119, 8.4 and 8.5).
fn descriptor(names: &Names, volume: &str, sectors: u32) -> Vec<u8> {
    let (kind, escape): (u8, &[u8]) = match names {
        Names::Plain => (1, b""),
        Names::Joliet => (2, b"%/E"), // UCS-2, level 3
    };

    let mut out = vec![kind];
    out.extend(b"CD001\x01\0"); // magic, version and flags
    out.extend(names.padded("", 32)); // system
    out.extend(names.padded(volume, 32));
    out.extend([0; 8]); // unused
    out.extend(both_endian_u32(sectors));
    out.extend(escape);
    out.resize(120, 0); // the rest of the escape sequences

    out.extend(both_endian_u16(1)); // volumes in the set
    out.extend(both_endian_u16(1)); // number of this one
    out.extend(both_endian_u16(2048)); // block size

    out.extend(both_endian_u32(10)); // bytes of a path table
    out.extend(names.tables().to_le_bytes());
    out.extend([0; 4]); // no second little-endian table
    out.extend((names.tables() + 1).to_be_bytes());
    out.extend([0; 4]); // no second big-endian table
    out.extend(record(names.root(), to_u32(SECTOR), DIRECTORY, &[0])); // root, whose name is 0

    out.extend(names.padded("", 4 * 128 + 3 * 37)); // publisher and others
    for _ in 0..4 {
        out.extend(b"0000000000000000\0"); // no timestamp
    }
    out.extend([1, 0]); // file structure version
    out
}

/// A path table with one entry: the root directory.
fn path_table(root: [u8; 4], parent: [u8; 2]) -> Vec<u8> {
    let mut out = vec![1, 0];
    out.extend(root);
    out.extend(parent);
    out.extend([0, 0]);
    out
}

fn root_directory(names: &Names, files: &[Placed]) -> Vec<u8> {
    let size = to_u32(SECTOR);
    // The names 0 and 1 stand for `.` and `..`.
    let mut out = record(names.root(), size, DIRECTORY, &[0]);
    out.extend(record(names.root(), size, DIRECTORY, &[1]));

    for file in files {
        let name = names.encode(&format!("{};1", file.name));
        out.extend(record(file.sector, file.size, 0, &name));
    }
    out
}

/// A directory record (ECMA-119, 9.1).
fn record(sector: u32, size: u32, flags: u8, name: &[u8]) -> Vec<u8> {
    let mut out = vec![0, 0];
    out.extend(both_endian_u32(sector));
    out.extend(both_endian_u32(size));
    out.extend([0; 7]); // no timestamp
    out.push(flags);
    out.extend([0, 0]); // not interleaved
    out.extend(both_endian_u16(1));
    out.push(u8::try_from(name.len()).unwrap_or(0));
    out.extend(name);

    // A record has an even length, which is its first byte.
    if out.len() % 2 == 1 {
        out.push(0);
    }
    out[0] = u8::try_from(out.len()).unwrap_or(0);
    out
}

/// Appends `content`, padded to whole sectors.
fn append_sectors(out: &mut Vec<u8>, content: &[u8]) {
    out.extend(content);
    out.resize(out.len().next_multiple_of(SECTOR), 0);
}

fn both_endian_u16(value: u16) -> [u8; 4] {
    let [low, high] = value.to_le_bytes();
    [low, high, high, low]
}

fn both_endian_u32(value: u32) -> Vec<u8> {
    [value.to_le_bytes(), value.to_be_bytes()].concat()
}

/// Contents are far below 4 GiB; `cloud_init` bounds them.
fn to_u32(value: usize) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}
