//! `delete`: previews what will be deleted and kept, asks for confirmation, and waits for the
//! deletion.

use std::fmt::Write;

use clap::Args;
use novacron_model::ObjectRef;
use novacron_model::key::display_kind;
use novacron_model::request::DeletePreview;

use super::batch::BatchResult;
use super::selector::Selector;
use crate::args::WaitArgs;
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::Result;
use crate::resource_kind::KindNames;
use crate::session::Session;
use crate::{output, prompt, task};

#[derive(Debug, Clone, Default, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    pub selector: Selector,

    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub yes: bool,

    // `delete_help` describes it for each kind.
    /// Has no effect on this kind of object
    #[arg(long)]
    pub force: bool,

    /// Delete a VM that has deletion protection
    #[arg(long)]
    pub unprotect: bool,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Previews the deletions, asks once, and deletes the objects whose preview succeeded.
pub async fn delete(session: &Session, noun: &KindNames, args: &DeleteArgs) -> Result<()> {
    let mut batch = BatchResult::default();
    let mut names = Vec::new();
    for name in &args.selector.names(session, noun).await? {
        if let Some(preview) = batch.take(preview(session, noun, name, args).await)? {
            output::note(describe(&noun.display_name(name), (noun.kind, name), &preview));
            names.push(name.clone());
        }
    }
    if names.is_empty() {
        return batch.end();
    }
    prompt::confirm("Delete?", args.yes)?;

    // All deletions start before the first wait, so that they run at the same time.
    let mut started = Vec::new();
    for name in names {
        let call = ApiRequest::delete(path(session, noun, &name, args, false));
        if let Some(response) = batch.take(session.client.call(call).await)? {
            started.push((name, response));
        }
    }

    for (name, response) in started {
        let message = format!("{} deleted", noun.display_name(&name));
        batch.take(task::wait_and_report(session, response, &args.wait, &message, None).await)?;
    }
    batch.end()
}

/// Fails if the server would refuse the deletion, so that the user is not asked in vain.
async fn preview(
    session: &Session,
    noun: &KindNames,
    name: &str,
    args: &DeleteArgs,
) -> Result<DeletePreview> {
    let call = ApiRequest::delete(path(session, noun, name, args, true));
    let preview: DeletePreview = decode(&session.client.call(call).await?.value)?;
    match preview.refusal {
        Some(refusal) => Err(refusal.into()),
        None => Ok(preview),
    }
}

fn path(
    session: &Session,
    noun: &KindNames,
    name: &str,
    args: &DeleteArgs,
    dry_run: bool,
) -> String {
    let pairs = [("dry_run", dry_run), ("force", args.force), ("unprotect", args.unprotect)];
    let pairs = pairs.into_iter().filter(|(_, on)| *on).map(|(name, _)| (name, "true"));
    noun.path(&session.project, name) + &crate::client::path::query(pairs)
}

/// Says what the deletion of the object with this kind and name does. `subject` starts the sentence.
pub fn describe(subject: &str, (kind, name): (&str, &str), preview: &DeletePreview) -> String {
    let mut text = format!("{subject} will be deleted");

    let others =
        display_names(preview.goes.iter().filter(|other| other.kind != kind || other.name != name));
    if !others.is_empty() {
        let _ = write!(text, ", along with {}", others.join(", "));
    }

    let stays = display_names(preview.stays.iter());
    if !stays.is_empty() {
        let verb = if stays.len() == 1 { "is kept" } else { "are kept" };
        let _ = write!(text, "; {} {verb}", stays.join(", "));
    }

    for warning in &preview.warnings {
        let _ = write!(text, "\nwarning: {warning}");
    }
    text
}

fn display_names<'a>(objects: impl Iterator<Item = &'a ObjectRef>) -> Vec<String> {
    objects.map(|object| format!("{} \"{}\"", display_kind(&object.kind), object.name)).collect()
}

#[cfg(test)]
mod tests {
    use novacron_model::Vm;

    use super::*;
    use crate::resource_kind::ResourceKind;

    #[test]
    fn preview_lists_deleted_and_kept_objects() {
        let noun = ResourceKind::<Vm>::new(&[]);
        let object = |kind: &str, name: &str| ObjectRef {
            kind: kind.into(),
            project: None,
            name: name.into(),
            uid: uuid::Uuid::nil(),
        };
        let preview = DeletePreview {
            goes: vec![object("vm", "web"), object("volume", "web-root")],
            stays: vec![object("volume", "data")],
            ..DeletePreview::default()
        };
        assert_eq!(
            describe(&noun.display_name("web"), ("vm", "web"), &preview),
            "VM \"web\" will be deleted, along with volume \"web-root\"; volume \"data\" is kept"
        );
        assert_eq!(
            describe(&noun.display_name("web"), ("vm", "web"), &DeletePreview::default()),
            "VM \"web\" will be deleted"
        );
    }
}
