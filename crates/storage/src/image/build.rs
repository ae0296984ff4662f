//! Builds an image's files from the received source: inspects it, unpacks or converts it if
//! necessary, and otherwise uses it unchanged.

use std::path::{Path, PathBuf};

use novacron_model::storage::image::{ImageFormat, descriptor};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Name, Result};
use uuid::Uuid;

use super::bundle::{self, Bundle, PackedDisk};
use super::compression::decompress;
use super::detect::{self, Detected};
use super::file_set::{self, FileSet, MainFile};
use super::ova::{self, Ova};
use super::ovf::{DiskSource, Ovf};
use super::record::{self, Disk, Record};
use super::{
    CD, CONTAINER, Importer, Progress, ReceivedSource, SOURCE, Staging, UNPACKED, WORK, archive,
    checksum, extents, extract, report, step, vma, vmdk,
};
use crate::early_sync;
use crate::qemu_img::{Check, Format};
use crate::{io_error, layers};

/// The directories and input files of one build.
struct Build<'a> {
    /// Becomes the image's directory.
    work: &'a Path,
    /// Holds intermediate files.
    unpacked: &'a Path,
    files: FileSet,
    progress: Progress<'a>,
}

impl Importer {
    /// Builds an image from the received source file in `staging`, and publishes it in the pool
    /// with its metadata record. `format` is the format that the source must have. With `None`, any
    /// supported format is accepted.
    pub(super) async fn build_image(
        &self,
        image: Uuid,
        staging: &Path,
        received: &ReceivedSource,
        format: Option<ImageFormat>,
        progress: Progress<'_>,
    ) -> Result<()> {
        // `work` becomes the image's directory, and `unpacked` holds intermediate files. What is
        // left of them is removed on every return.
        let work = Staging::fresh(staging.join(WORK))?;
        let unpacked = Staging::fresh(staging.join(UNPACKED))?;
        let source = staging.join(SOURCE);

        step(progress, steps::CHECK);
        let mut record = Record::new(received);

        // A local file may have been received without hashing. It is hashed during the build.
        let hashing = if received.sha256.is_empty() {
            Some(checksum::begin(&source, received.size)?)
        } else {
            None
        };

        // If the source is an OVF or VMDK descriptor from a URL, these are the files that it names.
        let files = FileSet::downloaded(staging)?;
        let mut build = Build { work: &work.path, unpacked: &unpacked.path, files, progress };

        // `main` is the file that the image is built from, after decompressing and unpacking. The
        // image is unconverted if that is still the source file, and is used unchanged (`is_kept`).
        record.unconverted = if format.is_some_and(ImageFormat::is_raw) {
            // The format is `Raw` or `RawCompressed`, and only the latter is decompressed. A raw
            // disk may begin with anything, even a tar archive, so neither is unpacked.
            let file = MainFile { path: source.clone(), stated: format };
            let main = self.decompress_main_file(file, "source", &build).await?;
            // `main` is taken as raw without detection, so there is no format to compare.
            let is_kept = self.make_content(&main, None, &build, &mut record).await?;
            is_kept && main.path == source
        } else if let Some(ova) = ova::find_disks(&source) {
            // This OVA can be converted without unpacking it. Any other takes the next branch.
            require_format(format, ImageFormat::Ova)?;
            self.convert_ova(&source, &ova, &build, &mut record).await?;
            false
        } else {
            let main = self.unpack(&source, &mut build).await?;
            let is_kept = self.make_content(&main, format, &build, &mut record).await?;
            is_kept && main.path == source
        };

        if record.unconverted {
            // Cancel the hashing, so that the import need not wait for it. The image keeps its
            // source, which `Importer::sum` can hash later.
            drop(hashing);
        } else if let Some(hashing) = hashing {
            record.sha256 = hashing.end().await?;
        }

        tracing::debug!(%image, unconverted = record.unconverted, "built the image's files");
        record.write(&work.path)?;
        self.pool.publish_image(image, &work.path).await
    }

    /// Converts the disks of an OVA to qcow2 straight from the archive, without unpacking it, and
    /// describes the VM in `record`.
    async fn convert_ova(
        &self,
        archive: &Path,
        ova: &Ova,
        build: &Build<'_>,
        record: &mut Record,
    ) -> Result<()> {
        let file = std::fs::File::open(archive).map_err(io_error::at(archive, "read"))?;
        let mut machine = ova.ovf.machine()?;

        // `machine.disks` and `ova.disks` both follow the descriptor's list of disks.
        let mut disks = Vec::new();
        for (declared, range) in machine.disks.iter_mut().zip(&ova.disks) {
            // Validate the untrusted VMDK before `qemu-img` reads it. `size` is its virtual size.
            let size = vmdk::check_range(&file, range)?;
            self.check_virtual_size(size)?;

            tracing::debug!(disk = %declared.name, bytes = size.0, "converting a disk of an OVA");
            let to = build.work.join(record::disk_file(Some(&declared.name), DiskFormat::Qcow2));
            let options = layers::range_options(archive, range, Format::Vmdk.as_str());
            let mut percent = |done| report(build.progress, steps::CONVERT, done, 100);
            percent(0);
            let from = (options.as_str(), Format::Vmdk);
            let target = (to.as_path(), Format::Qcow2);
            let convert = Box::pin(self.qemu_img.convert_options(from, target, size, &mut percent));

            // Syncing during the conversion shortens the image's final sync.
            early_sync::during(&to, convert).await?;

            declared.size = size;
            disks.push(Disk { format: DiskFormat::Qcow2, size, unconverted: false });
        }

        record.set_format(Detected::Ovf.format());
        record.set_disks(&disks);

        // `set_bundle` ignores the bundle's disks, which `set_disks` has recorded.
        let machine = Some(machine);
        record.set_bundle(Bundle { os: String::new(), kernel: None, disks: Vec::new(), machine });
        Ok(())
    }

    /// Removes compression, unpacks an archive that is not a bundle, and returns the main file.
    async fn unpack(&self, source: &Path, build: &mut Build<'_>) -> Result<MainFile> {
        let decompressed = self.decompress(source, "source", build).await?;
        let is_tar = detect::detect(&decompressed)? == Detected::Bundle;
        if !is_tar || archive::is_bundle(&decompressed)? || archive::is_container(&decompressed)? {
            return Ok(MainFile { path: decompressed, stated: None });
        }

        step(build.progress, steps::UNPACK);
        let from = decompressed.clone();
        let to = build.unpacked.to_owned();
        let entries =
            extract::run(self.limits, move |extractor| archive::unpack(extractor, &from, &to))
                .await?;
        tracing::debug!(source = %source.display(), files = entries.len(), "unpacked an archive");
        let (main, files) = FileSet::of_archive(entries)?;
        build.files = files;

        // Free the space of the intermediate file. An interrupted import needs the source again.
        if decompressed != source {
            std::fs::remove_file(&decompressed).map_err(io_error::at(&decompressed, "remove"))?;
        }

        self.decompress_main_file(main, "main", build).await
    }

    /// Like [`Self::decompress`], but leaves a file that is stated to be `Raw` as it is, because a
    /// disk may begin like a compressed file.
    async fn decompress_main_file(
        &self,
        file: MainFile,
        name: &str,
        build: &Build<'_>,
    ) -> Result<MainFile> {
        if file.stated == Some(ImageFormat::Raw) {
            return Ok(file);
        }
        Ok(MainFile { path: self.decompress(&file.path, name, build).await?, ..file })
    }

    /// Decompresses a compressed file into the intermediate file `name`.
    async fn decompress(&self, from: &Path, name: &str, build: &Build<'_>) -> Result<PathBuf> {
        let started = || step(build.progress, steps::UNPACK);
        decompress(from, build.unpacked.join(name), self.limits, started).await
    }

    /// Builds the image's files in `build.work`, and describes them in `record`. `main` is the
    /// decompressed source, or the disk or descriptor that was chosen from its archive. Fails if
    /// its format differs from `required_format`. Returns `true` only if `main` became the image's
    /// disk or ISO unchanged, and thus `false` for a container image or a bundle.
    async fn make_content(
        &self,
        main: &MainFile,
        required_format: Option<ImageFormat>,
        build: &Build<'_>,
        record: &mut Record,
    ) -> Result<bool> {
        // A raw disk may begin with any bytes, so detection is skipped if the image's spec or the
        // file's name states that it is raw.
        let is_raw = main.stated.is_some_and(ImageFormat::is_raw);
        let main = main.path.as_path();
        let detected = detect::detect_unless_raw(main, is_raw)?;
        // `Detected::Bundle` stands for any tar archive, including a container image.
        let is_container = detected == Detected::Bundle && archive::is_container(main)?;
        let found = if is_container { ImageFormat::Oci } else { detected.format() };
        tracing::debug!(path = %main.display(), format = %found, "detected an image's format");

        require_format(required_format, found)?;
        // For a container, `set_container` replaces this format below.
        record.set_format(detected.format());

        // The arms for a container, an ISO and a single disk return. The others yield a `Bundle`,
        // which describes a VM or a kernel and lists the disks that are built below.
        let mut bundle = match detected {
            Detected::Bundle if is_container => {
                link_or_copy(main, &build.work.join(CONTAINER))?;
                record.set_container();
                return Ok(false);
            }
            Detected::Bundle => {
                step(build.progress, steps::UNPACK);
                bundle::unpack(main, build.work, self.limits.virtual_size).await?
            }
            // A Proxmox backup archive.
            Detected::Vma => {
                step(build.progress, steps::UNPACK);
                let from = main.to_owned();
                let to = build.unpacked.to_owned();
                extract::run(self.limits, move |extractor| vma::unpack(extractor, &from, &to))
                    .await?
            }
            Detected::Ovf => self.read_ovf(main, build).await?,
            Detected::Iso => {
                link_or_copy(main, &build.work.join(CD))?;
                record.set_iso();
                return Ok(true);
            }
            detected => {
                let disk = self.make_disk(main, detected, None, build).await?;
                record.set_disks(&[disk]);
                return Ok(disk.unconverted);
            }
        };

        let disks = self.make_disks(&mut bundle, build).await?;
        record.set_disks(&disks);
        record.set_bundle(bundle);
        Ok(false)
    }

    /// Reads an OVF descriptor, and puts an uncompressed file for each of its disks into
    /// `build.unpacked`. Returns the VM's definition and the list of those files.
    async fn read_ovf(&self, path: &Path, build: &Build<'_>) -> Result<Bundle> {
        let ovf = Ovf::parse(&descriptor::text_of(&read_descriptor(path)?))?;
        let machine = ovf.machine()?;

        // `machine.disks` and `ovf.disks()` both follow the descriptor's list of disks.
        let mut disks = Vec::new();
        for (disk, source) in machine.disks.iter().zip(ovf.disks()) {
            let name = format!("disk-{}", disk.name);
            let path = build.unpacked.join(&name);
            let is_raw = matches!(&source, DiskSource::File(_, Some(format)) if format.is_raw());

            match source {
                DiskSource::File(file, stated) => {
                    let from = build.files.resolve(&file)?;

                    // `is_raw` includes `RawCompressed`. Only `Raw` rules out compression, even if
                    // the disk begins like a compressed file.
                    let may_be_compressed = stated != Some(ImageFormat::Raw);

                    // `decompress` writes to `path`, or returns `from` if that is not compressed.
                    let was_decompressed =
                        may_be_compressed && self.decompress(from, &name, build).await? != from;
                    if !was_decompressed {
                        link_or_copy(from, &path)?;
                    }
                }
                DiskSource::Blank(size) => {
                    self.check_virtual_size(Bytes(size))?;
                    extents::create_blank(&path, size)?;
                }
            }
            disks.push(PackedDisk { name: Some(disk.name.clone()), path, is_raw });
        }

        Ok(Bundle { os: String::new(), kernel: None, disks, machine: Some(machine) })
    }

    fn check_virtual_size(&self, size: Bytes) -> Result<()> {
        if size <= self.limits.virtual_size {
            return Ok(());
        }

        let message = format!("the virtual size {size} exceeds {}", self.limits.virtual_size);
        Err(Error::new(Code::TooLarge, message)
            .at("spec.source")
            .hint("the limit is the setting [images] max_virtual_size"))
    }

    /// Builds a bundle's disks, in bundle order.
    async fn make_disks(&self, bundle: &mut Bundle, build: &Build<'_>) -> Result<Vec<Disk>> {
        let mut disks = Vec::new();
        for packed in &bundle.disks {
            let name = packed.name.as_ref();
            let detected = detect::detect_unless_raw(&packed.path, packed.is_raw)?;
            disks.push(self.make_disk(&packed.path, detected, name, build).await?);
            std::fs::remove_file(&packed.path).map_err(io_error::at(&packed.path, "remove"))?;
        }

        // Use each disk's actual size, not the size that the bundle declares.
        let declared = bundle.machine.iter_mut().flat_map(|machine| &mut machine.disks);
        for (declared, made) in declared.zip(&disks) {
            declared.size = made.size;
        }
        Ok(disks)
    }

    /// Puts the disk `from` into the image's directory: as a hard link if volumes can use it as it
    /// is, and otherwise converted to qcow2. `name` is its name in a whole-VM bundle.
    async fn make_disk(
        &self,
        from: &Path,
        detected: Detected,
        name: Option<&Name>,
        build: &Build<'_>,
    ) -> Result<Disk> {
        let mut from = from.to_owned();
        let (format, size, is_usable_as_is) = match detected {
            // A plain qcow2 disk was closed cleanly, and has no internal snapshots or bitmaps.
            Detected::Qcow2(header) => (Format::Qcow2, header.virtual_size, header.is_plain()),
            Detected::Raw(size) => (Format::Raw, size, true),
            Detected::Vmdk(size) => (Format::Vmdk, size, false),
            Detected::Vhdx(size) => (Format::Vhdx, size, false),
            // VHD, VDI, QED, QCOW version 1 or Parallels.
            Detected::Foreign(format, size) => (format, size, false),
            Detected::VmdkDescriptor => {
                // The original descriptor could name any file, so QEMU gets a generated one.
                let to = build.unpacked.join(format!("extents-{}", name.map_or("", Name::as_str)));
                std::fs::create_dir(&to).map_err(io_error::at(&to, "create"))?;
                let (path, size) = extents::prepare(&from, &build.files, &to)?;
                from = path;
                (Format::Vmdk, size, false)
            }
            what @ (Detected::Bundle | Detected::Vma | Detected::Ovf | Detected::Iso) => {
                let what = if what == Detected::Iso { "an ISO" } else { "itself a bundle" };
                return Err(Error::invalid("spec.source", format!("a bundle's disk is {what}"))
                    .hint("a bundle's disk is a qcow2 or a raw file"));
            }
        };
        self.check_virtual_size(size)?;

        // A qcow2 disk with damaged tables is refused here. One with leaked clusters has intact
        // data, and is converted, which drops those clusters.
        let from = from.as_path();
        let is_clean = format != Format::Qcow2 || self.qemu_img.check(from).await? == Check::Clean;

        let path_for = |format| build.work.join(record::disk_file(name, format));
        if is_clean
            && is_usable_as_is
            && let Some(format) = link_unconverted(from, format, size, path_for)?
        {
            return Ok(Disk { format, size, unconverted: true });
        }

        tracing::debug!(path = %from.display(), ?format, bytes = size.0, "converting a disk");
        let mut percent = |done| report(build.progress, steps::CONVERT, done, 100);
        percent(0);
        let to = path_for(DiskFormat::Qcow2);
        let target = (to.as_path(), Format::Qcow2);
        let convert = Box::pin(self.qemu_img.convert((from, format), target, size, &mut percent));

        // Syncing during the conversion shortens the image's final sync.
        early_sync::during(&to, convert).await?;
        Ok(Disk { format: DiskFormat::Qcow2, size, unconverted: false })
    }
}

fn require_format(stated: Option<ImageFormat>, found: ImageFormat) -> Result<()> {
    let Some(stated) = stated.filter(|stated| *stated != found) else { return Ok(()) };
    Err(Error::invalid("spec.format", format!("its format is {found}, but should be {stated}"))
        .hint("compare the file with the original"))
}

pub(super) fn read_descriptor(path: &Path) -> Result<Vec<u8>> {
    file_set::read_descriptor(path)?.ok_or_else(|| {
        let message = format!("the descriptor is larger than {}", Bytes(descriptor::BYTES_MAX));
        Error::invalid("spec.source", message).hint("compare the file with the original")
    })
}

/// Hard-links a disk of the virtual `size` into the image, and returns its format. `None` if the
/// format or the file system does not allow it; the caller then converts the disk.
///
/// A raw disk is padded with zeros to `size`. Through the link, that extends `from` too.
fn link_unconverted(
    from: &Path,
    format: Format,
    size: Bytes,
    path_for: impl Fn(DiskFormat) -> PathBuf,
) -> Result<Option<DiskFormat>> {
    let format = match format {
        Format::Raw => DiskFormat::Raw,
        Format::Qcow2 => DiskFormat::Qcow2,
        _ => return Ok(None),
    };

    let to = path_for(format);
    if let Err(error) = std::fs::hard_link(from, &to) {
        tracing::debug!(path = %from.display(), %error, "cannot hard-link a disk");
        return Ok(None);
    }

    let len = std::fs::metadata(&to).map_err(io_error::at(&to, "read"))?.len();
    if format == DiskFormat::Raw && len != size.0 {
        // Pad to whole sectors. The file is opened only if that is needed, because an attempt
        // before a crash may have padded it and made it read-only.
        let file = std::fs::OpenOptions::new().write(true).open(&to);
        let filled = file.and_then(|file| file.set_len(size.0));
        filled.map_err(io_error::at(&to, "write"))?;
    }
    Ok(Some(format))
}

/// Hard-links an unchanged file into the image, or copies it if hard links are not supported.
pub(super) fn link_or_copy(from: &Path, to: &Path) -> Result<()> {
    if std::fs::hard_link(from, to).is_err() {
        std::fs::copy(from, to).map_err(io_error::at(to, "write"))?;
    }
    Ok(())
}
