//! What a definition states about the format and the size of a disk. The content of a raw disk is
//! the guest's, so it must never decide the format.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use novacron_model::Bytes;
use novacron_model::compute::import::ImportDisk;
use novacron_model::storage::image::{ImageContent, ImageFormat};

use crate::failure::{Failure, Result};

/// Hypervisors round the size of a disk to a cylinder or to a whole unit.
const ROUNDING_MAX: u64 = 8 << 20;
const HINT: &str = "copy the disk again, or accept this file with --no-disk-check";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Expected {
    pub format: Option<ImageFormat>,
    pub size: Option<Bytes>,
}

impl Expected {
    /// A file with another name than in the definition may be a converted copy.
    pub fn of_file(disk: &ImportDisk, path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_device = path.metadata().is_ok_and(|found| found.file_type().is_block_device());
        let is_plain = path.extension().is_none_or(|end| end.eq_ignore_ascii_case("img"));
        let format = match disk.format {
            format if disk.file.as_deref() == Some(&name) => format,
            // Only qcow2 is stored directly on block devices.
            format if is_device && format != Some(ImageFormat::Qcow2) => Some(ImageFormat::Raw),
            format @ Some(ImageFormat::Raw | ImageFormat::Qcow2) if is_plain => format,
            _ => ImageFormat::of_file_name(&name),
        };
        Self { format, size: disk.size }
    }

    /// Fails if the imported disk is in another format or is smaller.
    pub fn check(self, found: &ImageContent) -> Result<()> {
        let wanted =
            self.format.map(|format| if format.is_raw() { ImageFormat::Raw } else { format });
        if let Some(wanted) = wanted
            && let Some(found) = found.format
            && found != wanted
        {
            let message = format!("its format is {found}, but should be {wanted}");
            return Err(Failure::failed(message).hint(HINT));
        }

        let tolerance = if found.format == Some(ImageFormat::Raw) { 0 } else { ROUNDING_MAX };
        let size = found.virtual_size;
        if let Some(wanted) = self.size
            && size.0.saturating_add(tolerance) < wanted.0
        {
            let message = format!("it has {size}, but the definition states {wanted}");
            return Err(Failure::failed(message).hint(HINT));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_definition_decides_the_format_unless_the_file_is_a_converted_copy() {
        let format = |file: &str, stated: &str, path: &str| {
            let disk = json!({"name": "root", "slot": "a", "file": file, "format": stated});
            Expected::of_file(&serde_json::from_value(disk).unwrap(), Path::new(path)).format
        };
        assert_eq!(format("a.qcow2", "raw", "a.qcow2"), Some(ImageFormat::Raw));
        assert_eq!(format("lv", "raw", "copy.img"), Some(ImageFormat::Raw));
        assert_eq!(format("lv", "raw", "lv.qcow2"), Some(ImageFormat::Qcow2));
        assert_eq!(format("a.vmdk", "vmdk", "a-flat.vmdk"), Some(ImageFormat::Raw));
        assert_eq!(format("lv", "raw", "lv.raw.zst"), Some(ImageFormat::RawCompressed));
        assert_eq!(format("lv", "raw", "lv.qcow2.zst"), None);
    }

    #[test]
    fn a_smaller_disk_or_another_format_is_refused() {
        let check = |format: &str, size: u64| {
            let found = json!({"kind": "disk", "format": format, "virtual_size": size});
            let expected = Expected { format: Some(ImageFormat::Raw), size: Some(Bytes(4096)) };
            expected.check(&serde_json::from_value(found).unwrap()).is_ok()
        };
        assert!(check("raw", 4096) && check("raw", 8192));
        assert!(!check("raw", 3584) && !check("qcow2", 4096));
    }
}
