//! Reads a VM's definition from a local file, an OVA or a Proxmox backup.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use novacron_import::vma;
use novacron_model::compute::import::ImportDisk;
use novacron_model::text;

use crate::failure::{Failure, Result};

/// Leaves space for the JSON escapes within the size limit of a request.
const DEFINITION_BYTES_MAX: u64 = 800 << 10;
/// A definition is recognized by this many bytes.
const HEAD_BYTES: u64 = 64 << 10;
const ENTRIES_MAX: usize = 4096;

pub struct Definition {
    pub text: String,
    /// It is inside an OVA or a Proxmox backup, which also has the disks.
    pub is_archive: bool,
}

/// The definition in a local file or OVA; `None` for anything else.
pub fn read_definition(path: &Path) -> Result<Option<Definition>> {
    if !path.is_file() {
        return Ok(None);
    }
    let unreadable =
        |error: io::Error| Failure::usage(format!("{} cannot be read: {error}", path.display()));
    read_file(path).map_err(unreadable)
}

/// Explains why a source for which [`read_definition`] found nothing has no dry run or mapping.
pub fn not_a_definition(source: &str) -> Failure {
    let is_path = source != "-" && !source.contains("://");
    if is_path && !Path::new(source).exists() {
        return Failure::usage(format!("{source} cannot be read: no such file"));
    }
    Failure::usage(format!(
        "{source} is not a VM definition, a Proxmox backup or an uncompressed OVA file"
    ))
    .hint("--dry-run and the options that map hardware need such a local file")
}

fn read_file(path: &Path) -> io::Result<Option<Definition>> {
    let mut file = File::open(path)?;
    let mut head = Vec::new();
    (&file).take(HEAD_BYTES).read_to_end(&mut head)?;
    file.rewind()?;

    let is_tar = head.get(257..).is_some_and(|magic| magic.starts_with(b"ustar"));
    if is_tar {
        return Ok(descriptor_of(file)?.map(|text| Definition { text, is_archive: true }));
    }
    if let Some(text) = backup_configuration(&file, &head)? {
        return Ok(Some(Definition { text, is_archive: true }));
    }
    file.rewind()?;

    // A damaged definition gets the server's explanation too.
    let is_named =
        |extension| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension));
    let is_definition = ["ovf", "vmx", "xml", "conf"].into_iter().any(is_named)
        || decode(&head).is_some_and(|text| novacron_import::detect(&text).is_some());
    if !is_definition {
        return Ok(None);
    }
    Ok(Some(Definition { text: read_text(file)?, is_archive: false }))
}

/// The configuration in a VMA archive, which `vzdump` may have compressed.
fn backup_configuration(file: &File, head: &[u8]) -> io::Result<Option<String>> {
    let mut input: Box<dyn Read> = match head {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::stream::read::Decoder::new(file)?),
        _ => Box::new(file),
    };
    let mut magic = [0; vma::MAGIC.len()];
    if input.read_exact(&mut magic).is_err() || magic != vma::MAGIC {
        return Ok(None);
    }
    let archive = vma::Archive::open(vma::MAGIC.chain(input)).map_err(io::Error::other)?;
    Ok(Some(archive.configuration))
}

/// Skips over the disks without reading them. The server reports a damaged archive.
fn descriptor_of(file: File) -> io::Result<Option<String>> {
    let mut archive = tar::Archive::new(file);
    for entry in archive.entries_with_seek()?.take(ENTRIES_MAX).map_while(io::Result::ok) {
        let name = String::from_utf8_lossy(&entry.path_bytes()).to_ascii_lowercase();
        let name = name.rsplit('/').next().unwrap_or_default();
        // macOS stores the attributes of `NAME` in `._NAME`.
        if name.rsplit('.').next() == Some("ovf") && !name.starts_with("._") {
            return read_text(entry).map(Some);
        }
    }
    Ok(None)
}

fn read_text(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.take(DEFINITION_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > DEFINITION_BYTES_MAX {
        let limit = DEFINITION_BYTES_MAX >> 10;
        return Err(io::Error::other(format!("the definition is larger than {limit} KiB")));
    }
    decode(&bytes).ok_or_else(|| io::Error::other("the definition is not text"))
}

/// VMware on Windows writes the system's code page.
fn decode(bytes: &[u8]) -> Option<String> {
    let text: String = text::decode(bytes).unwrap_or_else(|_| text::decode_declared(bytes));
    let text = text.trim_end_matches('\0');
    (!text.contains('\0')).then(|| text.to_owned())
}

/// Whether these are the disks of the descriptor's default deployment option. The image that an OVA
/// becomes has only those.
pub fn are_default_disks(descriptor: &str, disks: &[ImportDisk]) -> bool {
    let wanted = disks.iter().map(|disk| (disk.source.as_deref(), disk.size.map(|size| size.0)));
    let wanted: Vec<_> = wanted.collect();
    let Ok(vm) = novacron_import::read(descriptor, &novacron_import::Options::default()) else {
        return false;
    };
    let found: Vec<_> = vm.disks.iter().map(|disk| (disk.source.as_deref(), disk.size)).collect();
    found == wanted
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn disk(name: &str, source: &str, file: &str) -> ImportDisk {
        serde_json::from_value(json!({"name": name, "slot": name, "source": source, "file": file}))
            .unwrap()
    }

    #[test]
    fn the_disks_of_another_configuration_are_told_from_the_default_ones() {
        let descriptor = "<Envelope><References><File id='a' href='a.vmdk'/></References>
            <VirtualSystem id='vm'><VirtualHardwareSection><Item><ResourceType>17</ResourceType>
            <HostResource>/file/a</HostResource></Item></VirtualHardwareSection></VirtualSystem>
            </Envelope>";
        assert!(are_default_disks(descriptor, &[disk("root", "a.vmdk", "a.vmdk")]));
        assert!(!are_default_disks(descriptor, &[disk("root", "b.vmdk", "b.vmdk")]));
        assert!(!are_default_disks(descriptor, &[]));
    }

    #[test]
    fn a_missing_definition_is_reported_as_missing() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("db.vmx");
        assert!(not_a_definition(missing.to_str().unwrap()).message.contains("no such file"));
        assert!(not_a_definition("-").message.contains("not a VM definition"));
    }

    #[test]
    fn a_vmx_is_read_in_the_encoding_that_it_declares() {
        let text = decode(b".encoding = \"Shift_JIS\"\n\x83\x7c\x95\x5c").unwrap();
        assert!(text.ends_with("ポ表"), "{text}");
        assert_eq!(decode(b"B\xfcro \x80").unwrap(), "Büro €");
    }
}
