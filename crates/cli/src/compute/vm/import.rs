//! `import`: creates a VM from a file that `export` wrote, or from another hypervisor's VM.
//!
//! The server translates a foreign definition into a plan. Its disks are then uploaded as images,
//! and the VM is created from them. Nothing is uploaded until the plan has passed admission and
//! every file has been found.

mod expected;
mod files;
mod locate;
mod remote;
mod report;
mod retry;

use std::path::{Path, PathBuf};

use clap::Args;
use novacron_model::compute::import::{ImportDisk, ImportNetwork, ImportPlan, ImportRequest};
use novacron_model::compute::vm::{Run, VmSpec};
use novacron_model::storage::image::ImageFormat;
use novacron_model::{Code, KindId, Object, Pool};

use self::expected::Expected;
use self::files::Definition;
use self::remote::RemoteVm;
use super::NOUN;
use crate::args::{LabelArgs, WaitArgs, draft};
use crate::client::path::collection_of;
use crate::client::{ApiRequest, ApiResponse, segment};
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::storage::image;
use crate::{output, task};

#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// OVA, OVF, .vmx, libvirt XML, Proxmox .conf or .vma, or a file written by `export`; an
    /// archive may also be - for stdin or an http(s) URL; with --from, the name or ID of a VM
    #[arg(value_name = "PATH|URL")]
    source: String,
    /// Name of the VM [default: the name stored in the file]
    #[arg(value_name = "VM")]
    name: Option<String>,
    /// Copy a powered-off VM from this vSphere hypervisor, where it stays unchanged
    #[arg(long, value_name = "HYPERVISOR", conflicts_with_all = ["disks", "disk_dir"])]
    from: Option<String>,
    /// Check the import, and show the VM and every setting that is changed or dropped; needs no
    /// disks
    #[arg(long)]
    dry_run: bool,
    /// Name of the image that backs the VM's disks [default: the VM argument, or the file's name]
    #[arg(long)]
    image: Option<String>,
    /// Storage pool for the VM's volumes and, if it is a directory, their images; for a file written by
    /// `export`, the pool of its image
    #[arg(long)]
    pool: Option<String>,
    /// Start the VM after the import
    #[arg(long)]
    start: bool,
    #[command(flatten)]
    mapping: MappingArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// The options that apply only to another hypervisor's definition.
#[derive(Debug, Clone, Default, PartialEq, Args)]
struct MappingArgs {
    /// Attach the NICs of a source network, or without SOURCE= all NICs, to this network; may be
    /// repeated
    #[arg(long = "network", value_name = "[SOURCE=]NETWORK")]
    networks: Vec<String>,
    /// File or block device of a disk, by its name or slot (scsi0=/dev/pve/vm-100-disk-0); may be
    /// repeated
    #[arg(long = "disk", value_name = "DISK=PATH")]
    disks: Vec<String>,
    /// Directory with the disk files [default: that of the definition]
    #[arg(long, value_name = "DIR")]
    disk_dir: Option<PathBuf>,
    /// Take each disk's format and size from its file, even if the definition states others
    #[arg(long)]
    no_disk_check: bool,
    /// Bus of all disks [default: virtio if the guest used it, otherwise sata]
    #[arg(long, value_name = "BUS", value_parser = ["virtio", "sata"])]
    disk_bus: Option<String>,
    /// Model of all NICs [default: virtio if the guest used it, otherwise e1000e]
    #[arg(long, value_name = "MODEL", value_parser = ["virtio", "e1000e"])]
    nic_model: Option<String>,
    /// Give the NICs new MAC addresses
    #[arg(long)]
    new_macs: bool,
    /// Give the VM a new SMBIOS UUID
    #[arg(long)]
    new_uuid: bool,
    /// VM to import from an OVF descriptor that has several
    #[arg(long, value_name = "NAME")]
    system: Option<String>,
    /// OVF deployment option [default: the descriptor's default]
    #[arg(long, value_name = "ID")]
    configuration: Option<String>,
}

/// Imports a VM: the server plans it from its definition, each disk becomes an image, and the VM is
/// created from those. The images are deleted if an upload fails or the VM is refused.
pub async fn import(session: &Session, args: &ImportArgs) -> Result<()> {
    let (definition, remote) = if let Some(hypervisor) = &args.from {
        let remote = RemoteVm::find(session, hypervisor, &args.source).await?;
        (remote.definition(session).await?, Some(remote))
    } else if let Some(definition) = files::read_definition(Path::new(&args.source))? {
        (definition, None)
    } else {
        return import_bundle(session, args).await;
    };

    let path = format!("/v1/projects/{}/vm-import-plans", segment(&session.project));
    let response = plan(session, &path, request(args, &definition), args, remote.as_ref()).await?;
    let mut plan: ImportPlan = decode(&response.value)?;
    if args.dry_run {
        session.print(&response.value, report::plan)?;
    }
    if let Some(refusal) = plan.refusal.take() {
        return Err(refusal.into());
    }
    plan.warnings.iter().for_each(|warning| output::note(format!("warning: {warning}")));

    let uploads = match &remote {
        Some(remote) => remote_uploads(args, remote, &plan),
        None => uploads(args, &definition, &plan),
    };
    let mut uploads = match uploads {
        // A dry run needs no disks.
        Err(failure) if args.dry_run && remote.is_none() && !definition.is_archive => {
            output::note(format!("warning: {}", failure.message));
            return Ok(());
        }
        uploads => uploads?,
    };
    for upload in &mut uploads {
        upload.image = free_image_name(session, args, &upload.image).await?;
    }
    if args.dry_run {
        return Ok(());
    }

    if session.is_table() && !plan.changes.is_empty() {
        output::note(report::changes(&plan));
    }

    // The planned spec is sent back with the fields that this version does not know.
    let mut spec = field!(ImportPlan, spec).partial(&response.value);
    let pool = image_pool(session, args).await?;
    let mut images = Vec::new();
    for upload in &uploads {
        if let Err(failure) = upload.run(session, pool, &mut images).await {
            delete_images(session, &images).await;
            return Err(name_disk(failure, upload.disk.map(|position| &plan.disks[position])));
        }
        match upload.disk {
            Some(position) => {
                let mut disks = spec.items(field!(disks));
                disks[position].set(field!(image), &upload.image);
                spec.set(field!(disks), disks);
            }
            None => spec.set(field!(image), &upload.image),
        }
    }

    let created = create(session, args, plan.name.as_str(), spec).await;
    if created.is_err() {
        delete_images(session, &images).await;
    }
    wait(session, args, plan.name.as_str(), created?).await
}

/// Asks for the plan. A server of an earlier release refuses the fields that only improve it.
async fn plan(
    session: &Session,
    path: &str,
    basic: Partial<ImportRequest>,
    args: &ImportArgs,
    remote: Option<&RemoteVm>,
) -> Result<ApiResponse> {
    let mut body = basic.clone();
    body.set_if_true(field!(start), args.start);
    body.set_some(field!(discovered_vm), remote.map(RemoteVm::object_name));

    match session.client.call(ApiRequest::post(path, &body)).await {
        Err(failure) if refuses_optional_field(&failure) => {
            session.client.call(ApiRequest::post(path, &basic)).await
        }
        response => response,
    }
}

/// Whether the server does not know `start` or `discovered_vm`. A server that knows them reports
/// neither as invalid.
fn refuses_optional_field(failure: &Failure) -> bool {
    let optional =
        [field!(ImportRequest, start).name(), field!(ImportRequest, discovered_vm).name()];
    failure.code == Some(Code::Invalid)
        && failure.field.as_deref().is_some_and(|field| optional.contains(&field))
}

/// The images of an earlier import outlive its VM, so a name that the user has not chosen gets a
/// number if it is taken.
async fn free_image_name(session: &Session, args: &ImportArgs, wanted: &str) -> Result<String> {
    const ATTEMPTS: u32 = 100;
    let attempts = if args.image.is_some() { 1 } else { ATTEMPTS };
    for number in 1..=attempts {
        let name = if number == 1 { wanted.to_owned() } else { format!("{wanted}-{number}") };
        novacron_model::Name::new(name.as_str())
            .map_err(|error| error.hint("use a shorter --image"))?;

        match session.read(&image::NOUN, &name).await {
            Ok(_) => {}
            Err(failure) if failure.exit == NOT_FOUND => {
                if name != wanted {
                    output::note(format!("image \"{wanted}\" exists already; using \"{name}\""));
                }
                return Ok(name);
            }
            // A role may allow the creation of images without allowing to read them.
            Err(_) => return Ok(name),
        }
    }

    let message = format!("{} exists already", image::NOUN.display_name(wanted));
    Err(novacron_model::Error::conflict(message).hint("delete it, or use another --image").into())
}

/// Adds the disk to an error about its image, which the user has not named.
fn name_disk(mut failure: Failure, disk: Option<&ImportDisk>) -> Failure {
    if let Some(disk) = disk.filter(|_| !failure.message.is_empty()) {
        let file = disk.file.as_deref().unwrap_or(&disk.slot);
        failure.message = format!("disk \"{}\" ({file}): {}", disk.name, failure.message);
    }
    failure
}

/// Parses `--network [FROM=]TO` flags.
pub fn import_networks(flags: &[String]) -> Vec<Partial<ImportNetwork>> {
    let networks = flags.iter().map(|text| {
        let network = Partial::<ImportNetwork>::new();
        match text.rsplit_once('=') {
            Some((from, to)) => network.with(field!(from), from).with(field!(to), to),
            None => network.with(field!(to), text),
        }
    });
    networks.collect()
}

fn request(args: &ImportArgs, definition: &Definition) -> Partial<ImportRequest> {
    let mapping = &args.mapping;
    let mut body = Partial::<ImportRequest>::new();
    body.set(field!(definition), &definition.text);
    body.set(field!(networks), import_networks(&mapping.networks));
    body.set(field!(new_macs), mapping.new_macs);
    body.set_some(field!(name), args.name.as_ref());
    body.set_if_true(field!(new_uuid), mapping.new_uuid);
    body.set_some(field!(pool), args.pool.as_ref());
    body.set_some(field!(disk_bus), mapping.disk_bus.as_ref());
    body.set_some(field!(nic_model), mapping.nic_model.as_ref());
    body.set_some(field!(system), mapping.system.as_ref());
    body.set_some(field!(configuration), mapping.configuration.as_ref());
    body
}

/// A file or a remote disk that becomes an image.
struct Upload<'a> {
    source: Source<'a>,
    image: String,
    /// The position of its disk; `None` for an OVA, which has all disks.
    disk: Option<usize>,
    expected: Expected,
}

enum Source<'a> {
    File(PathBuf),
    Remote(&'a RemoteVm, &'a ImportDisk),
}

impl Upload<'_> {
    /// Adds the image to `images` as soon as it exists.
    async fn run(
        &self,
        session: &Session,
        pool: Option<&str>,
        images: &mut Vec<String>,
    ) -> Result<()> {
        match &self.source {
            Source::File(file) => {
                image::import_file(session, file, &self.image, pool, self.expected.format).await?;
            }
            Source::Remote(vm, disk) => vm.copy_disk(session, disk, &self.image, pool).await?,
        }
        images.push(self.image.clone());
        if self.expected != Expected::default() {
            let image = session.get(&image::NOUN, &self.image).await?;
            image.status.content.map_or(Ok(()), |content| self.expected.check(&content))?;
        }
        match &self.source {
            Source::File(_) => Ok(()),
            Source::Remote(vm, _) => vm.require_unchanged(session).await,
        }
    }
}

fn remote_uploads<'a>(
    args: &ImportArgs,
    remote: &'a RemoteVm,
    plan: &'a ImportPlan,
) -> Result<Vec<Upload<'a>>> {
    remote.require_stopped()?;
    let image = args.image.as_deref().unwrap_or(plan.name.as_str());
    let uploads = plan.disks.iter().enumerate().map(|(position, disk)| Upload {
        source: Source::Remote(remote, disk),
        image: format!("{image}-{}", disk.name),
        disk: Some(position),
        expected: Expected {
            format: Some(ImageFormat::Raw),
            size: disk.size.filter(|_| !args.mapping.no_disk_check),
        },
    });
    Ok(uploads.collect())
}

/// The local files to import as images: an archive as a whole, or else the file of each disk.
fn uploads(
    args: &ImportArgs,
    definition: &Definition,
    plan: &ImportPlan,
) -> Result<Vec<Upload<'static>>> {
    let source = Path::new(&args.source);
    let mapping = &args.mapping;
    let image = args.image.as_deref().unwrap_or(plan.name.as_str());

    if definition.is_archive {
        if mapping.system.is_some() || mapping.disk_dir.is_some() || !mapping.disks.is_empty() {
            return Err(Failure::usage("an OVA or a backup is imported as a whole")
                .hint("unpack it, and import its .ovf or .conf file"));
        }
        if mapping.configuration.is_some()
            && !files::are_default_disks(&definition.text, &plan.disks)
        {
            return Err(Failure::usage(
                "this configuration has other disks than the OVA's default",
            )
            .hint("unpack the OVA with `tar xf FILE`, and import its .ovf file"));
        }

        let whole = Upload {
            source: Source::File(source.to_owned()),
            image: image.to_owned(),
            disk: None,
            expected: Expected::default(),
        };
        return Ok(if plan.disks.is_empty() { Vec::new() } else { vec![whole] });
    }

    let search = locate::Search::new(plan.format, source, mapping.disk_dir.as_deref());
    let found = search.locate(&plan.disks, &mapping.disks)?;

    let mut uploads = Vec::new();
    for (position, file) in found {
        let disk = &plan.disks[position];
        let expected = if mapping.no_disk_check {
            Expected::default()
        } else {
            Expected::of_file(disk, &file)
        };
        let image = format!("{image}-{}", disk.name);
        uploads.push(Upload { source: Source::File(file), image, disk: Some(position), expected });
    }
    Ok(uploads)
}

/// The pool for the images of a definition's disks: that of its volumes, unless it holds only
/// volumes. `None` is the default pool.
async fn image_pool<'a>(session: &Session, args: &'a ImportArgs) -> Result<Option<&'a str>> {
    let Some(name) = args.pool.as_deref() else { return Ok(None) };
    let path = collection_of(KindId::Pool, &session.project) + "/" + &segment(name);
    let pool: Object<Pool> = decode(&session.client.get(&path).await?)?;
    Ok((!pool.spec.kind.is_block()).then_some(name))
}

async fn delete_images(session: &Session, images: &[String]) {
    for name in images {
        let call = ApiRequest::delete(image::NOUN.path(&session.project, name));
        if session.client.call(call).await.is_err() {
            output::note(format!("{} was kept", image::NOUN.display_name(name)));
        }
    }
}

/// Imports a file as one image. The server fills in the rest of the VM's spec from that image.
async fn import_bundle(session: &Session, args: &ImportArgs) -> Result<()> {
    if args.dry_run || args.mapping != MappingArgs::default() {
        return Err(files::not_a_definition(&args.source));
    }
    if let Some(name) = &args.name
        && session.read(&NOUN, name).await.is_ok()
    {
        let message = format!("{} exists already", NOUN.display_name(name));
        return Err(novacron_model::Error::conflict(message).hint("use another name").into());
    }

    let wanted = args.image.clone().or_else(|| args.name.clone());
    let wanted = wanted.map_or_else(|| image::name_from(&args.source), Ok)?;
    let image = free_image_name(session, args, &wanted).await?;
    let pool = args.pool.as_deref();
    let machine = image::import_vm_export(session, &args.source, &image, pool).await?;

    let name = args.name.as_deref().unwrap_or(machine.name.as_str());
    let spec = Partial::<VmSpec>::new().with(field!(image), &image);
    match create(session, args, name, spec).await {
        Ok(response) => wait(session, args, name, response).await,
        Err(failure) => Err(retry::add_hint(session, failure, &machine, name, &image).await),
    }
}

async fn create(
    session: &Session,
    args: &ImportArgs,
    name: &str,
    mut spec: Partial<VmSpec>,
) -> Result<ApiResponse> {
    spec.set(field!(run), if args.start { Run::Running } else { Run::Stopped });
    session.create(&NOUN, &draft(name, &LabelArgs::default(), &spec)).await
}

async fn wait(
    session: &Session,
    args: &ImportArgs,
    name: &str,
    response: ApiResponse,
) -> Result<()> {
    let done = if args.start { "is running" } else { "created" };
    let sentence = format!("{} {done}", NOUN.display_name(name));
    let path = NOUN.path(&session.project, name);
    task::wait_and_report(session, response, &args.wait, &sentence, Some(path)).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failed_upload_names_its_disk() {
        let disk = json!({"name": "disk1", "slot": "vdb", "file": "data.img"});
        let disk: ImportDisk = serde_json::from_value(disk).unwrap();
        let failure = name_disk(Failure::usage("the image is empty"), Some(&disk));
        assert_eq!(failure.message, "disk \"disk1\" (data.img): the image is empty");
        assert_eq!(name_disk(Failure::silent(1), Some(&disk)), Failure::silent(1));
    }

    #[test]
    fn an_unknown_field_is_recognized_in_any_wording() {
        let invalid = |field: &str| Failure::from(novacron_model::Error::invalid(field, "unknown"));
        assert!(refuses_optional_field(&invalid("start")));
        assert!(refuses_optional_field(&invalid("discovered_vm")));
        assert!(!refuses_optional_field(&invalid("name")));
    }
}
