//! Builds an image's files from the received source: inspects it, unpacks or converts it if
//! necessary, and otherwise uses it unchanged.

use std::path::{Path, PathBuf};

use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Name, Result};
use uuid::Uuid;

use super::bundle::{self, Bundle};
use super::detect::{self, Detected};
use super::record::{self, Disk, Record};
use super::writeback::BackgroundWriteback;
use super::{
    CD, Importer, Progress, ReceivedSource, SOURCE, Staging, WORK, checksum, report, step,
};
use crate::io_error;
use crate::qemu_img::{Check, Format};

impl Importer {
    pub(super) async fn make(
        &self,
        image: Uuid,
        staging: &Path,
        received: &ReceivedSource,
        progress: Progress<'_>,
    ) -> Result<()> {
        let work = Staging::fresh(staging.join(WORK))?;
        let source = staging.join(SOURCE);
        step(progress, steps::CHECK);
        let mut record = Record::new(received);
        let unknown = received.sha256.is_empty();
        let sum = unknown.then(|| checksum::begin(&source, received.size)).transpose()?;
        let detected = detect::detect(&source)?;
        record.set_format(detected.format());
        let unconverted = match detected {
            Detected::Bundle => {
                step(progress, steps::UNPACK);
                let mut bundle =
                    bundle::unpack(&source, &work.path, self.limits.virtual_size).await?;
                record.set_disks(&self.make_disks(&mut bundle, &work.path, progress).await?);
                record.set_bundle(bundle);
                false
            }
            Detected::Iso => {
                keep(&source, &work.path.join(CD))?;
                record.set_iso();
                true
            }
            _ => {
                let disk = self.make_disk(&source, &work.path, None, progress).await?;
                record.set_disks(&[disk]);
                disk.unconverted
            }
        };
        record.unconverted = unconverted;
        // A kept source can be hashed at any time; a discarded one must be hashed now.
        if let Some(sum) = sum.filter(|_| !unconverted) {
            record.sha256 = sum.end().await?;
        }
        record.write(&work.path)?;
        self.pool.publish_image(image, &work.path).await
    }

    /// Builds a bundle's disks in `work`, in bundle order.
    async fn make_disks(
        &self,
        bundle: &mut Bundle,
        work: &Path,
        progress: Progress<'_>,
    ) -> Result<Vec<Disk>> {
        let mut disks = Vec::new();
        for packed in &bundle.disks {
            let name = packed.name.as_ref();
            disks.push(self.make_disk(&packed.path, work, name, progress).await?);
            std::fs::remove_file(&packed.path).map_err(io_error::at(&packed.path, "remove"))?;
        }
        // Use each disk's actual size, not the size that the bundle declares.
        let declared = bundle.machine.iter_mut().flat_map(|machine| &mut machine.disks);
        for (declared, made) in declared.zip(&disks) {
            declared.size = made.size;
        }
        Ok(disks)
    }

    /// Builds a disk in `work` from a file of unknown format. `name` is its name in a whole-VM
    /// bundle.
    async fn make_disk(
        &self,
        from: &Path,
        work: &Path,
        name: Option<&Name>,
        progress: Progress<'_>,
    ) -> Result<Disk> {
        let (format, size, as_is) = match detect::detect(from)? {
            Detected::Qcow2(header) => (Format::Qcow2, header.virtual_size, header.is_plain()),
            Detected::Raw(size) => (Format::Raw, size, true),
            Detected::Vmdk(size) => (Format::Vmdk, size, false),
            Detected::Vhdx(size) => (Format::Vhdx, size, false),
            what @ (Detected::Bundle | Detected::Iso) => {
                let what = if what == Detected::Iso { "an ISO" } else { "itself a bundle" };
                return Err(Error::invalid("spec.source", format!("a bundle's disk is {what}"))
                    .hint("a bundle's disk is a qcow2 or a raw file"));
            }
        };
        if size > self.limits.virtual_size {
            let message = format!("the virtual size {size} exceeds {}", self.limits.virtual_size);
            return Err(Error::new(Code::TooLarge, message).at("spec.source"));
        }
        let clean = format != Format::Qcow2 || self.qemu_img.check(from).await? == Check::Clean;
        let file = |format| work.join(record::disk_file(name, format));
        if clean
            && as_is
            && let Some(format) = link_unconverted(from, format, size, file)?
        {
            return Ok(Disk { format, size, unconverted: true });
        }
        let disk = Disk { format: DiskFormat::Qcow2, size, unconverted: false };
        let mut percent = |done| report(progress, steps::CONVERT, done, 100);
        percent(0);
        let to = file(disk.format);
        let _beside = BackgroundWriteback::begin(&to);
        let to = (to.as_path(), Format::Qcow2);
        self.qemu_img.convert((from, format), to, size, &mut percent).await?;
        Ok(disk)
    }
}

/// Hard-links a disk into the image; `None` if the format or the file system does not allow it.
fn link_unconverted(
    from: &Path,
    format: Format,
    size: Bytes,
    file: impl Fn(DiskFormat) -> PathBuf,
) -> Result<Option<DiskFormat>> {
    let format = match format {
        Format::Raw => DiskFormat::Raw,
        Format::Qcow2 => DiskFormat::Qcow2,
        Format::Vmdk | Format::Vhdx => return Ok(None),
    };
    let to = file(format);
    if std::fs::hard_link(from, &to).is_err() {
        return Ok(None);
    }
    let len = std::fs::metadata(&to).map_err(io_error::at(&to, "read"))?.len();
    if format == DiskFormat::Raw && len != size.0 {
        // Pad to whole sectors. After a crash, the file may already be padded and read-only.
        let file = std::fs::OpenOptions::new().write(true).open(&to);
        let filled = file.and_then(|file| file.set_len(size.0));
        filled.map_err(io_error::at(&to, "write"))?;
    }
    Ok(Some(format))
}

/// Hard-links an unchanged file into the image, or copies it if hard links are not supported.
fn keep(from: &Path, to: &Path) -> Result<()> {
    let linked = std::fs::hard_link(from, to);
    linked.or_else(|_| std::fs::copy(from, to).map(drop)).map_err(io_error::at(to, "write"))
}
