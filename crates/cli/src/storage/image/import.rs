//! `image import`: uploads a file with progress, or has the node download a URL.
//!
//! Only the node validates the image format and its checksum (`--sha256`), and only once.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use clap::Args;
use novacron_model::Image;
use novacron_model::request::Draft;
use novacron_model::storage::catalogue::{image_name, is_entry};
use novacron_model::storage::checksum;
use novacron_model::storage::image::{ImageFormat, ImageMachine, ImageSource, ImageSpec};

use super::{NOUN, catalogue, upload};
use crate::args::{LabelArgs, WaitArgs, draft};
use crate::client::ApiResponse;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::{output, task};

const FORMATS: [&str; 12] = [
    "auto",
    "raw",
    "raw_compressed",
    "qcow2",
    "vmdk",
    "vhd",
    "vhdx",
    "vdi",
    "qed",
    "qcow",
    "parallels",
    "iso",
];

#[derive(Debug, Clone, Default, Args)]
pub struct ImportArgs {
    /// File (disk image, OVA, ISO or bundle; may be compressed), - for stdin, http(s) URL, or
    /// catalogue name (debian/12)
    #[arg(value_name = "PATH|URL|NAME")]
    source: String,
    /// Name of the image [default: derived from the source]
    #[arg(long, value_name = "IMAGE")]
    name: Option<String>,
    /// Expected SHA-256 or SHA-512 of the source: HEX, sha256:HEX or a line of sha256sum
    #[arg(long, value_name = "HEX", visible_alias = "checksum", alias = "sha512")]
    sha256: Option<String>,
    /// Format that the source must have; a raw source is taken byte for byte [default: raw for
    /// block devices, *.raw and *-flat.vmdk; compressed raw for *.raw.gz and the like; else auto]
    #[arg(long, value_parser = FORMATS)]
    format: Option<String>,
    /// Operating system of the image, such as "Debian 12"
    #[arg(long, value_name = "TEXT")]
    os: Option<String>,
    /// Storage pool for the image
    #[arg(long)]
    pool: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn import(session: &Session, args: &ImportArgs) -> Result<()> {
    let name = args.name.clone().map_or_else(|| name_from(&args.source), Ok)?;
    let response = begin(session, args, &name).await?;
    let sentence = format!("{} is ready", NOUN.display_name(&name));
    task::wait_and_report(
        session,
        response,
        &args.wait,
        &sentence,
        Some(NOUN.path(&session.project, &name)),
    )
    .await
}

/// Imports a file or URL unless an image with the derived name exists, and returns that name.
pub async fn ensure_imported(session: &Session, source: &str) -> Result<String> {
    let name = name_from(source)?;
    match session.read(&NOUN, &name).await {
        Ok(_) => output::note(format!("using the existing {}", NOUN.display_name(&name))),
        Err(failure) if failure.exit == NOT_FOUND => {
            let args = ImportArgs { source: source.to_owned(), ..ImportArgs::default() };
            let response = begin(session, &args, &name).await?;
            task::finish(session, response).await?;
        }
        Err(failure) => return Err(failure),
    }
    Ok(name)
}

/// Uploads a local file or block device, and waits until the image is ready.
pub async fn import_file(
    session: &Session,
    file: &Path,
    name: &str,
    pool: Option<&str>,
    format: Option<ImageFormat>,
) -> Result<()> {
    let draft = upload_draft(name, pool);
    task::finish(session, upload::send(session, name, file, &draft, format).await?).await
}

/// Uploads a raw disk from a stream, and waits until the image is ready.
pub async fn import_stream(
    session: &Session,
    reader: super::content::Reader,
    name: &str,
    pool: Option<&str>,
) -> Result<()> {
    let draft = upload_draft(name, pool);
    let sent = upload::send_stream(session, name, reader, &draft, Some(ImageFormat::Raw)).await?;
    task::finish(session, sent).await
}

fn upload_draft(name: &str, pool: Option<&str>) -> Partial<Draft<Image>> {
    let mut spec = Partial::<ImageSpec>::new();
    spec.set(field!(source), ImageSource::Upload {});
    spec.set_some(field!(pool), pool);
    draft(name, &LabelArgs::default(), &spec)
}

/// Imports an exported VM as an image. Returns the machine description that the export contains.
pub async fn import_vm_export(
    session: &Session,
    source: &str,
    name: &str,
    pool: Option<&str>,
) -> Result<ImageMachine> {
    let pool = pool.map(str::to_owned);
    let args = ImportArgs { source: source.to_owned(), pool, ..ImportArgs::default() };
    let response = begin(session, &args, name).await?;
    task::finish(session, response).await?;
    let image = session.get(&NOUN, name).await?;
    let Some(machine) = image.status.content.and_then(|content| content.machine) else {
        let message =
            format!("{source} contains no VM; it was imported as {}", NOUN.display_name(name));
        let hint = format!("`novacron launch {name} {name}` creates a VM from it");
        return Err(Failure::failed(message).hint(hint));
    };
    Ok(machine)
}

async fn begin(session: &Session, args: &ImportArgs, name: &str) -> Result<ApiResponse> {
    let mut spec = Partial::<ImageSpec>::new();
    spec.set_some(field!(sha256), args.sha256.as_deref().map(checksum::parse).transpose()?);
    spec.set_some(field!(format), args.format.as_deref().filter(|format| *format != "auto"));
    spec.set_some(field!(os), args.os.as_deref());
    spec.set_some(field!(pool), args.pool.as_deref());

    if is_catalogue_entry(&args.source) {
        return catalogue::begin(session, &args.source, name, spec, &args.labels).await;
    }

    let implied = raw_format(&args.source).filter(|_| args.format.is_none());
    if is_url(&args.source) {
        spec.set(field!(source), ImageSource::Url(args.source.clone()));
        return upload::create(session, &draft(name, &args.labels, &spec), implied).await;
    }

    spec.set(field!(source), ImageSource::Upload {});
    let draft = draft(name, &args.labels, &spec);
    upload::send(session, name, Path::new(&args.source), &draft, implied).await
}

/// The format of a source that is known to be a raw disk, without a look at what its guest wrote.
fn raw_format(source: &str) -> Option<ImageFormat> {
    if std::fs::metadata(source).is_ok_and(|file| file.file_type().is_block_device()) {
        return Some(ImageFormat::Raw);
    }
    ImageFormat::of_file_name(without_query(source)).filter(|format| format.is_raw())
}

fn without_query(source: &str) -> &str {
    if is_url(source) { source.split(['?', '#']).next().unwrap_or(source) } else { source }
}

/// Whether `source` names a catalogue entry. A local file with the same name takes precedence.
fn is_catalogue_entry(source: &str) -> bool {
    is_entry(source) && !Path::new(source).exists()
}

/// Removes the extensions of image, archive and compression formats from a lower-case name.
pub(super) fn without_extensions(file: &str) -> &str {
    const EXTENSIONS: &str =
        "gz xz zst zstd bz2 tar tgz txz qcow2 qcow raw img iso vmdk vhd vhdx vdi qed hds ova ovf";
    match file.rsplit_once('.') {
        Some((stem, extension)) if EXTENSIONS.split(' ').any(|known| known == extension) => {
            without_extensions(stem)
        }
        _ => file,
    }
}

fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

/// Derives an image name: `https://x/debian-12.qcow2?y` and `./Debian_12.qcow2` both give
/// `debian-12`.
pub fn name_from(source: &str) -> Result<String> {
    if source == "-" || source.starts_with("/dev/fd/") || source == "/dev/stdin" {
        return Err(Failure::usage("an import from a pipe needs a name")
            .hint("add --name NAME, or name the VM"));
    }
    if is_catalogue_entry(source) {
        return Ok(image_name(source));
    }

    let file = without_query(source).trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let file = file.to_ascii_lowercase();
    let stem = without_extensions(&file);

    let label: String =
        stem.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let label: String = label.trim_matches('-').chars().take(63).collect();
    if label.is_empty() {
        return Err(Failure::usage(format!("\"{source}\" gives no name")).hint("add --name NAME"));
    }
    Ok(label.trim_end_matches('-').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_named_after_its_source() {
        let name = |source: &str| name_from(source).unwrap();
        assert_eq!(name("https://example.org/a/debian-12.qcow2?x=1"), "debian-12");
        assert_eq!(name("./My Disk_2.img"), "my-disk-2");
        assert_eq!(name("micro.tar.gz"), "micro");
        assert_eq!(name("micro.tar"), "micro");
        assert_eq!(name("Disk.vhd.bz2"), "disk");
        assert_eq!(name("ubuntu/24.04"), "ubuntu-24-04");
        assert_eq!(name("Win11.ISO"), "win11");
        assert_eq!(name_from("/").unwrap_err().exit, 2);
    }
}
