//! Builds `--image-opts` for QEMU's tools, with an explicit format for each layer so that nothing
//! is probed. [`super::qcow2::check_external_files`] checks the files that a header may name.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use novacron_model::storage::cluster_size;
use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Code, Error, Result};
use serde_json::{Value, json};

use crate::{keys, qcow2};

/// How long requests wait for an NBD server that has exited to be started again.
const NBD_RECONNECT_SECONDS: u32 = 60;

/// The options for a disk and its backing image, if it has one.
pub fn options(disk: (&Path, DiskFormat), image: Option<(&Path, DiskFormat)>) -> String {
    let own = own_options(disk);
    let Some((image, format)) = image else { return own };

    let format = format.as_str();
    let image = escape_commas(image);
    format!("{own},backing.driver={format},backing.file.driver=file,backing.file.filename={image}")
}

/// The options for the top layer only.
pub fn own_options((path, format): (&Path, DiskFormat)) -> String {
    file_options(path, format.as_str())
}

/// Like [`file_options`], for these bytes of the file. Their number is a multiple of 512.
pub fn range_options(path: &Path, range: &std::ops::Range<u64>, driver: &str) -> String {
    let offset = range.start;
    let size = range.end - range.start;
    let path = escape_commas(path);
    format!(
        "driver={driver},file.driver=raw,file.offset={offset},file.size={size},\
         file.file.driver=file,file.file.filename={path}"
    )
}

/// The options for one file or block device in the format that QEMU calls `driver`.
pub fn file_options(path: &Path, driver: &str) -> String {
    let is_device = path.metadata().is_ok_and(|metadata| metadata.file_type().is_block_device());
    let protocol = if is_device { "host_device" } else { "file" };
    format!("driver={driver},file.driver={protocol},file.filename={}", escape_commas(path))
}

/// The options of QEMU's protocol node for a source.
///
/// An NBD socket is named without its directory, whose path may be too long for a socket address.
/// The process must have the socket in its working directory.
pub fn protocol_node(source: &DiskSource) -> Result<Value> {
    Ok(match source {
        DiskSource::File(path) => json!({"driver": "file", "filename": utf8(path)?}),
        DiskSource::Block(path) => json!({"driver": "host_device", "filename": utf8(path)?}),
        DiskSource::Rbd(rbd) => json!({
            "driver": "rbd", "pool": rbd.pool, "image": rbd.image, "conf": utf8(&rbd.config)?,
            "user": rbd.user,
        }),
        DiskSource::Nbd(socket) => {
            let name = utf8(socket.file_name().map_or(socket.as_path(), Path::new))?;
            let server = json!({"type": "unix", "path": name});
            json!({"driver": "nbd", "server": server, "reconnect-delay": NBD_RECONNECT_SECONDS})
        }
    })
}

/// Like [`options`], for layers in any source.
pub fn source_options(
    disk: (&DiskSource, DiskFormat),
    backing: Option<(&DiskSource, DiskFormat)>,
) -> Result<String> {
    prefixed_options("", disk, backing)
}

fn prefixed_options(
    prefix: &str,
    disk: (&DiskSource, DiskFormat),
    backing: Option<(&DiskSource, DiskFormat)>,
) -> Result<String> {
    let mut options = Vec::new();
    for (layer_prefix, layer) in [("", Some(disk)), ("backing.", backing)] {
        let Some((source, format)) = layer else { continue };
        let node = json!({"driver": format.as_str(), "file": protocol_node(source)?});
        flatten(&format!("{prefix}{layer_prefix}"), &node, &mut options);
    }
    Ok(options.join(","))
}

/// The options for a disk whose header names no other file. Its key must be [passed](keys::pass).
pub fn checked_options(disk: &DiskLayers) -> Result<String> {
    checked_child_options("", disk)
}

/// Like [`checked_options`], for a tool that writes data and zeros concurrently.
///
/// Many versions of QEMU then lose writes to a qcow2 cluster that gets both (see
/// [`PARTIAL_ZERO_WRITE`](novacron_model::compute::qemu_defect::PARTIAL_ZERO_WRITE)). `blkdebug`
/// passes on only whole clusters of zeros, and has the others written as data. The tools may be of
/// another version than the guests' QEMU, so they always get it.
pub fn writer_options(disk: &DiskLayers) -> Result<String> {
    if disk.format != DiskFormat::Qcow2 {
        return checked_options(disk);
    }

    // The largest cluster size is a multiple of every other. The tool reports an unreadable header.
    let geometry = disk.source.path().and_then(|path| qcow2::device::geometry(path).ok().flatten());
    let Bytes(alignment) = geometry.map_or(cluster_size::MAX, |found| found.cluster_size);

    let image = checked_child_options("image.", disk)?;
    Ok(format!("driver=blkdebug,opt-write-zero={alignment},{image}"))
}

/// [`checked_options`] with a prefix, which names the disk as the child of another node.
fn checked_child_options(prefix: &str, disk: &DiskLayers) -> Result<String> {
    if let Some(path) = disk.source.path() {
        qcow2::check_external_files((path, disk.format), disk.backing.is_some())?;
    }

    let backing = disk.backing.as_ref().map(|(source, format)| (source, *format));
    let layers = prefixed_options(prefix, (&disk.source, disk.format), backing)?;
    Ok(layers + &keys::child_options(prefix, disk.key.as_ref()))
}

/// Appends the fields of a JSON object as options with dotted names, such as `file.driver=rbd`.
fn flatten(prefix: &str, node: &Value, options: &mut Vec<String>) {
    let Some(fields) = node.as_object() else { return };
    for (key, value) in fields {
        match value {
            Value::Object(_) => flatten(&format!("{prefix}{key}."), value, options),
            Value::String(text) => {
                options.push(format!("{prefix}{key}={}", text.replace(',', ",,")));
            }
            other => options.push(format!("{prefix}{key}={other}")),
        }
    }
}

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().ok_or_else(|| {
        Error::new(Code::Invalid, format!("the path {} is not valid UTF-8", path.display()))
    })
}

fn escape_commas(path: &Path) -> String {
    path.to_string_lossy().replace(',', ",,")
}

#[cfg(test)]
mod tests {
    use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};

    use super::*;

    #[test]
    fn sources_become_dotted_options() {
        let (disk, backup) =
            (DiskSource::Block("/dev/vg/a,b".into()), DiskSource::Nbd("/data/nbd/x.sock".into()));
        let options = source_options((&disk, Qcow2), Some((&backup, Raw))).unwrap();
        for option in [
            "file.driver=host_device",
            "file.filename=/dev/vg/a,,b",
            "backing.driver=raw",
            "backing.file.server.path=x.sock",
            "backing.file.reconnect-delay=60",
        ] {
            assert!(options.contains(option), "{options}");
        }
    }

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
