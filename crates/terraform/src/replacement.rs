//! Checks a plan that replaces an object, and says what that deletes.

use novacron_client::failure::{Failure, Result};
use novacron_model::key::display_kind;
use novacron_model::{KindId, Scope};
use serde_json::Value;

use crate::plugin::diagnostics::warning;
use crate::plugin::messages::Diagnostic;
use crate::update::Update;
use crate::value::{items, text};

/// The kinds whose objects cannot be made again from a configuration.
const HOLD_DATA: [KindId; 5] =
    [KindId::Vm, KindId::Volume, KindId::Snapshot, KindId::Backup, KindId::BackupKey];

/// `causes` are the paths of the attributes that require the replacement.
pub fn validate(update: Update<'_>, config: &Value, causes: &[String]) -> Result<()> {
    let Update { objects, .. } = update;
    let refusal = |field: &str, message: &str, hint: String| {
        Err(Failure { field: Some(field.to_owned()), ..Failure::usage(message).hint(hint) })
    };

    let is_in_project = objects.kind().info().scope == Scope::Project;
    if is_in_project && config["project"].is_null() && objects.project != objects.api.project {
        let message = "the replacement would be created in the provider's project";
        return refusal("project", message, format!("set project = \"{}\"", objects.project));
    }

    let is_metadata = |cause: &String| cause == "labels" || cause == "annotations";
    if objects.kind() == KindId::BackupKey && causes.iter().all(is_metadata) {
        let message = "the labels and annotations of a backup key cannot be changed";
        return refusal(&causes[0], message, "restore the earlier value".to_owned());
    }
    Ok(())
}

pub async fn data_loss_warning(update: Update<'_>, causes: &[String]) -> Option<Diagnostic> {
    let Update { objects, baseline, .. } = update;
    let name = text(&baseline["name"]);
    let own = objects.display_name(name);

    // A user who may plan need not be allowed to delete.
    let preview = objects.preview_delete(name).await.unwrap_or_default();
    let display =
        |object: &Value| format!("{} {}", display_kind(text(&object["kind"])), object["name"]);
    let others: Vec<_> =
        items(&preview["goes"]).iter().map(display).filter(|other| *other != own).collect();
    let warnings: Vec<_> = items(&preview["warnings"]).iter().map(text).collect();
    if !HOLD_DATA.contains(&objects.kind()) && others.is_empty() {
        return None;
    }

    let mut detail = vec![format!("Changing {} replaces {own}.", causes.join(", "))];
    if !others.is_empty() {
        detail.push(format!("This also deletes {}.", others.join(", ")));
    } else if objects.kind() == KindId::Vm {
        detail.push("This also deletes any disks that were created with it.".to_owned());
    }
    detail.extend(warnings.iter().map(|warning| format!("Note: {warning}")));
    Some(warning(format!("Replacing {own} deletes data"), detail.join("\n")))
}
