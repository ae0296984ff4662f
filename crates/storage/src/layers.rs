//! Builds `--image-opts` for QEMU's tools, with an explicit format for each layer so that nothing
//! is probed. [`super::qcow2::check_names`] checks the other files that a header may name.

use std::path::Path;

use novacron_model::storage::volume::DiskFormat;

/// The options for a disk and its backing image, if it has one.
pub fn options(disk: (&Path, DiskFormat), image: Option<(&Path, DiskFormat)>) -> String {
    let own = own_options(disk);
    let Some((image, format)) = image else { return own };
    let (format, image) = (format.as_str(), doubled_commas(image));
    format!("{own},backing.driver={format},backing.file.driver=file,backing.file.filename={image}")
}

/// The options for the top layer only.
pub fn own_options((path, format): (&Path, DiskFormat)) -> String {
    file_options(path, format.as_str())
}

/// The options for one file in the format that QEMU calls `driver`.
pub fn file_options(path: &Path, driver: &str) -> String {
    format!("driver={driver},file.driver=file,file.filename={}", doubled_commas(path))
}

fn doubled_commas(path: &Path) -> String {
    path.to_string_lossy().replace(',', ",,")
}

#[cfg(test)]
mod tests {
    use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};

    use super::*;

    #[test]
    fn every_layer_has_its_format() {
        let disk = (Path::new("/pools/a,b/web"), Qcow2);
        let own = "driver=qcow2,file.driver=file,file.filename=/pools/a,,b/web";
        assert_eq!(own_options(disk), own);
        assert_eq!(options(disk, None), own);
        let below = "backing.driver=raw,backing.file.driver=file,backing.file.filename=/i,,";
        assert_eq!(options(disk, Some((Path::new("/i,"), Raw))), format!("{own},{below}"));
    }
}
