//! Text files that describe a disk or VM whose data is in other files: VMDK descriptors and OVF
//! descriptors. Clients and nodes use the same rules to find those files, which must be in the
//! descriptor's own directory or, for OVF, below it.

use crate::error::{Error, Result};
use crate::text::decode_declared;

/// The maximum size of a descriptor in bytes.
pub const BYTES_MAX: u64 = 4 << 20;
/// The maximum number of files of one image. A split 2 TiB disk has 1025 extents.
pub const FILES_MAX: usize = 4096;

/// The start of a single-file VMDK that holds its descriptor.
pub const HEAD_BYTES: u64 = 64 << 10;

const SPARSE_MAGIC: &[u8] = b"KDMV";
const FLATTEN_HINT: &str = "make a standalone image: qemu-img convert -f vmdk -O qcow2 OLD NEW";

/// A range of a VMDK disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    /// The length in sectors of 512 bytes.
    pub sectors: u64,
    pub data: ExtentData,
}

/// Where an extent's content is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExtentData {
    /// Raw data that starts at sector `offset` of the file.
    Flat {
        file: String,
        offset: u64,
    },
    Sparse {
        file: String,
        format: SparseFormat,
    },
    Zero,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SparseFormat {
    /// That of Workstation and Fusion.
    Hosted,
    /// The changes since a snapshot on VMFS 5.
    Vmfs,
    /// The same on VMFS 6.
    Se,
}

/// The disk that a VMDK snapshot is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parent {
    /// Its name in the snapshot's own directory.
    pub file: String,
    /// The ID that its content had when the snapshot was taken.
    pub content_id: Option<u32>,
}

/// Whether `head` starts a VMDK descriptor. Comments and empty lines may come first, as in QEMU's
/// `vmdk_probe`.
pub fn is_vmdk(head: &[u8]) -> bool {
    let text = text_of(head);
    let mut lines = text.lines().map(str::trim);
    let first = lines.clone().find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.to_ascii_lowercase().starts_with("version="))
        || lines.any(|line| line.to_ascii_lowercase().starts_with("# disk descriptorfile"))
}

/// Whether `head` starts an OVF descriptor.
pub fn is_ovf(head: &[u8]) -> bool {
    let text = text_of(head);
    text.trim_start().starts_with('<') && (text.contains("<Envelope") || text.contains(":Envelope"))
}

/// The text of a descriptor, without a byte order mark and the zeros that pad it to a sector.
pub fn text_of(bytes: &[u8]) -> String {
    let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let end = bytes.iter().position(|byte| *byte == 0 && !is_utf16).unwrap_or(bytes.len());
    let mut text = decode_declared(&bytes[..end]);
    text.truncate(text.find('\0').unwrap_or(text.len()));
    text
}

/// The text of a VMDK descriptor, which a single-file disk has from its second sector on.
fn vmdk_text(content: &[u8]) -> String {
    let Some(header) = content.first_chunk::<512>().filter(|_| content.starts_with(SPARSE_MAGIC))
    else {
        return text_of(content);
    };
    // One extent of several has no descriptor.
    if header[28..36] == 1_u64.to_le_bytes() { text_of(&content[512..]) } else { String::new() }
}

fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut settings = text.lines().filter_map(|line| line.split_once('='));
    let (_, value) = settings.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
    Some(value.trim().trim_matches('"'))
}

/// The ID that changes whenever the disk is written.
pub fn vmdk_content_id(content: &[u8]) -> Option<u32> {
    u32::from_str_radix(setting(&vmdk_text(content), "CID")?, 16).ok()
}

/// The parent of a VMDK snapshot. It is looked for only in the snapshot's directory, even if it was
/// elsewhere; its content ID tells whether the file there is the right one.
pub fn vmdk_parent(content: &[u8]) -> Result<Option<Parent>> {
    let text = vmdk_text(content);
    let content_id = setting(&text, "parentCID").and_then(|id| u32::from_str_radix(id, 16).ok());
    let Some(path) = setting(&text, "parentFileNameHint") else {
        let is_base = setting(&text, "parentCID").is_none() || content_id == Some(u32::MAX);
        return if is_base {
            Ok(None)
        } else {
            Err(descriptor_error("has a parent disk, but does not name it"))
        };
    };
    let file = sibling_name(path.rsplit(['/', '\\']).next().unwrap_or_default())?;
    Ok(Some(Parent { file, content_id }))
}

/// The distinct files that a descriptor references; none if `content` is not a descriptor. For a
/// single-file VMDK, `content` is its first [`HEAD_BYTES`].
pub fn referenced_files(content: &[u8]) -> Result<Vec<String>> {
    let head = &content[..content.len().min(4096)];
    let parent = || Ok::<_, Error>(vmdk_parent(content)?.map(|parent| parent.file));

    let mut files = if head.starts_with(SPARSE_MAGIC) {
        parent()?.into_iter().collect()
    } else if is_vmdk(head) {
        let file_of = |extent: Extent| match extent.data {
            ExtentData::Flat { file, .. } | ExtentData::Sparse { file, .. } => Some(file),
            ExtentData::Zero => None,
        };
        vmdk_extents(content)?.into_iter().filter_map(file_of).chain(parent()?).collect()
    } else if is_ovf(head) {
        ovf_files(&text_of(content))?
    } else {
        Vec::new()
    };

    files.sort();
    files.dedup();
    Ok(files)
}

/// Parses the extents of a VMDK descriptor. Rejects a disk that maps a device.
pub fn vmdk_extents(content: &[u8]) -> Result<Vec<Extent>> {
    let mut extents = Vec::new();
    for line in vmdk_text(content).lines().map(str::trim) {
        let lower = line.to_ascii_lowercase();
        if matches!(lower.split_whitespace().next(), Some("rw" | "rdonly" | "noaccess")) {
            extents.push(parse_extent(line)?);
        }
    }
    if !(1..=FILES_MAX).contains(&extents.len()) {
        return Err(descriptor_error(&format!("has {} extents", extents.len())));
    }
    Ok(extents)
}

/// Parses `ACCESS SECTORS TYPE ["FILE" [OFFSET]]`.
fn parse_extent(line: &str) -> Result<Extent> {
    let invalid = || descriptor_error(&format!("has an invalid extent: {}", printable(line)));

    let mut parts = line.splitn(3, '"');
    let mut fields = parts.next().unwrap_or_default().split_whitespace().skip(1);
    let sectors = fields.next().and_then(|text| text.parse().ok()).filter(|sectors| *sectors > 0);
    let sectors: u64 = sectors.ok_or_else(invalid)?;

    let kind = fields.next().ok_or_else(invalid)?.to_ascii_uppercase();
    if kind == "ZERO" {
        return Ok(Extent { sectors, data: ExtentData::Zero });
    }

    let file = sibling_name(parts.next().ok_or_else(invalid)?)?;
    let offset = parts.next().ok_or_else(invalid)?.split_whitespace().next();
    let offset = offset.map_or(Ok(0), str::parse::<u64>).map_err(|_| invalid())?;

    let data = match kind.as_str() {
        "FLAT" | "VMFS" => ExtentData::Flat { file, offset },
        "SPARSE" => ExtentData::Sparse { file, format: SparseFormat::Hosted },
        "VMFSSPARSE" => ExtentData::Sparse { file, format: SparseFormat::Vmfs },
        "SESPARSE" => ExtentData::Sparse { file, format: SparseFormat::Se },
        _ => return Err(descriptor_error(&format!("has an extent of type {}", printable(&kind)))),
    };
    Ok(Extent { sectors, data })
}

/// The `href` attributes in the `References` element.
fn ovf_files(text: &str) -> Result<Vec<String>> {
    let references = text.split("References>").nth(1).unwrap_or_default();
    let mut files = Vec::new();
    for rest in references.split("href=").skip(1).take(FILES_MAX) {
        let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '\'')) else { continue };
        let href = rest.split(quote).nth(1).unwrap_or_default();
        let href = href.replace("&apos;", "'").replace("&quot;", "\"").replace("&amp;", "&");
        files.push(inner_path(&href)?);
    }
    Ok(files)
}

/// Checks that a reference names a file in or below the descriptor's directory, and returns its
/// relative path. Hidden directories are refused: the descriptor may be in a home directory.
pub fn inner_path(reference: &str) -> Result<String> {
    let path = reference.strip_prefix("./").unwrap_or(reference);
    let is_inside = path.split('/').all(|part| sibling_name(part).is_ok())
        && path.rsplit('/').skip(1).all(|directory| !directory.starts_with('.'));
    if is_inside && path.len() <= 255 { Ok(path.to_owned()) } else { Err(outside_error(path)) }
}

/// The valid paths that a reference may stand for. OVF names a file by a URL, but only some
/// producers escape it.
pub fn candidate_paths(reference: &str) -> Vec<String> {
    let mut parts = reference.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|hex| hex.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }

    let decoded = String::from_utf8_lossy(&bytes).into_owned();
    [reference, decoded.as_str()].into_iter().filter_map(|path| inner_path(path).ok()).collect()
}

/// Checks that a reference names a file in the descriptor's own directory, and returns that name.
fn sibling_name(reference: &str) -> Result<String> {
    let name = reference.strip_prefix("./").unwrap_or(reference);
    let is_plain = !name.contains(['/', '\\']) && !name.contains(char::is_control);
    if is_plain && name.len() <= 255 && !matches!(name, "" | "." | "..") {
        return Ok(name.to_owned());
    }
    Err(outside_error(name))
}

fn outside_error(name: &str) -> Error {
    let message =
        format!("the descriptor names \"{}\", which is outside its directory", printable(name));
    Error::invalid("spec.source", message)
        .hint("put the file next to the descriptor, and name it there without a directory")
}

/// Shortens untrusted text for an error message.
pub fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(100).collect()
}

fn descriptor_error(what: &str) -> Error {
    Error::invalid("spec.source", format!("the VMDK disk {what}")).hint(FLATTEN_HINT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(lines: &str) -> Result<Vec<String>> {
        referenced_files(format!("\u{feff}# Disk DescriptorFile\r\n{lines}\r\n\0\0").as_bytes())
    }

    #[test]
    fn extents_name_the_files_of_a_disk() {
        let lines = "parentCID=ffffffff\nRW 8 VMFS \"my disk, é-flat.vmdk\"\nRW 8 ZERO\n\
                     RDONLY  8  SPARSE \"./a.vmdk\"\nRW 8 FLAT \"my disk, é-flat.vmdk\" 8";
        assert_eq!(files(lines).unwrap(), ["a.vmdk", "my disk, é-flat.vmdk"]);
        assert!(referenced_files(b"QFI\xfb").unwrap().is_empty());
    }

    #[test]
    fn parents_devices_and_other_directories_are_rejected() {
        for (lines, expected) in [
            ("RW 8 FLAT \"/srv/disk\" 0", "outside its directory"),
            ("RW 8 FLAT \"../disk\" 0", "outside its directory"),
            ("RW 8 FLAT \"..\" 0", "outside its directory"),
            ("RW 8 VMFSRDM \"a\"", "type VMFSRDM"),
            ("parentCID=12345678\nRW 8 SPARSE \"a\"", "parent disk"),
            ("RW many FLAT \"a\" 0", "invalid extent"),
            ("version=1", "has 0 extents"),
        ] {
            let error = files(lines).unwrap_err();
            assert!(error.message.contains(expected), "{lines}: {error}");
        }
    }

    #[test]
    fn an_ovf_descriptor_lists_its_files() {
        let ovf = "<?xml version='1.0'?><ovf:Envelope><ovf:References><File ovf:href='b&amp;c'/>\
                   <File ovf:href=\"a.vmdk\"/></ovf:References><a href='http://x/y'/>";
        assert_eq!(referenced_files(ovf.as_bytes()).unwrap(), ["a.vmdk", "b&c"]);
    }

    #[test]
    fn a_descriptor_is_read_in_its_own_encoding() {
        let vmdk = b"version=1\nencoding=\"Shift_JIS\"\nRW 8 FLAT \"\x95\x5c.vmdk\" 0\n";
        assert_eq!(referenced_files(vmdk).unwrap(), ["表.vmdk"]);
        let ovf = "\u{feff}<Envelope><References><File href='é'/></References></Envelope>\0";
        let utf16: Vec<u8> = ovf.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(referenced_files(&utf16).unwrap(), ["é"]);
    }

    #[test]
    fn an_ovf_reference_stays_inside_its_package() {
        assert_eq!(inner_path("./disks/a.vmdk").unwrap(), "disks/a.vmdk");
        for path in ["", "/a", "a/", "a/../../b", ".hidden/a", "https://example.org/a", "a\\b"] {
            assert!(inner_path(path).is_err(), "{path}");
        }
        assert_eq!(candidate_paths("%C3%BC%20100%"), ["%C3%BC%20100%", "ü 100%"]);
        assert_eq!(candidate_paths("%2e%2e%2fa"), ["%2e%2e%2fa"]);
    }
}
