//! `backup attach` and `backup detach`

use clap::Args;
use novacron_model::backup::restore::BackupAttachRequest;
use novacron_model::request::DetachRequest;
use novacron_model::{Object, Task, Vm, Volume};

use super::NOUN;
use crate::args::WaitArgs;
use crate::client::ApiRequest;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::task;

const VM: ResourceKind<Vm> = ResourceKind::new(&[]);
const VOLUME: ResourceKind<Volume> = ResourceKind::new(&[]);

#[derive(Debug, Clone, Args)]
pub struct AttachArgs {
    /// Name of the backup
    backup: String,
    /// VM that gets the disk [default: the VM of the backup]
    #[arg(long, value_name = "VM")]
    to: Option<String>,
    /// Name of the disk in the backup [default: the first]
    #[arg(long)]
    disk: Option<String>,
    /// Name of the read-only volume [default: VM-backup]
    #[arg(long = "name", visible_alias = "as", value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Clone, Args)]
pub struct DetachArgs {
    /// Name of the read-only volume
    volume: String,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn attach(session: &Session, args: AttachArgs) -> Result<()> {
    let mut body = Partial::<BackupAttachRequest>::new();
    body.set_some(field!(vm), args.to.as_ref());
    body.set_some(field!(disk), args.disk);
    body.set_some(field!(name), args.name);

    let vm = match args.to {
        Some(vm) => vm,
        None => session.get(&NOUN, &args.backup).await?.spec.vm.to_string(),
    };

    let path = NOUN.path(&session.project, &args.backup) + "/attach";
    let response = session.client.call(ApiRequest::post(path, &body)).await?;

    let volume = field!(Object<Task>, spec.target.name).decode(&response.value)?;
    let disks = session.get(&VM, &vm).await?.spec.disks;
    let disk =
        disks.iter().find(|disk| disk.volume.as_ref().is_some_and(|name| name.as_str() == volume));
    let serial = disk.map(|disk| format!(", with serial number \"{}\"", disk.name));

    let sentence = format!(
        "{} attached read-only to {} as {}{}",
        NOUN.display_name(&args.backup),
        VM.display_name(&vm),
        VOLUME.display_name(&volume),
        serial.unwrap_or_default()
    );
    let target = VOLUME.path(&session.project, &volume);
    task::wait_and_report(session, response, &args.wait, &sentence, Some(target)).await
}

pub async fn detach(session: &Session, args: DetachArgs) -> Result<()> {
    let status = session.get(&VOLUME, &args.volume).await?.status;
    let shown = VOLUME.display_name(&args.volume);
    if !status.is_read_only() {
        return Err(Failure::usage(format!("{shown} is not an attached backup"))
            .hint("`novacron volume list` shows its VM, and `novacron volume detach --help` how to detach it"));
    }

    if let Some(attachment) = &status.attachment {
        let path = VM.path(&session.project, attachment.vm.as_str()) + "/detach";
        let body = Partial::<DetachRequest>::new().with(field!(volume), &args.volume);
        let request = ApiRequest::post(path, &body);
        if let Some(id) = &session.client.call(request).await?.task {
            task::done(session, id, args.wait.timeout).await?;
        }
    }

    let request = ApiRequest::delete(VOLUME.path(&session.project, &args.volume));
    let response = session.client.call(request).await?;
    let sentence = format!("{shown} detached and deleted");
    task::wait_and_report(session, response, &args.wait, &sentence, None).await
}
