//! `set`: changes fields and labels with a merge patch.

use novacron_model::Kind;
use novacron_model::compute::vm::Pending;
use serde_json::{Value, json};

use crate::args::LabelArgs;
use crate::client::ApiRequest;
use crate::decode::decode_field;
use crate::failure::{Failure, Result};
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;

/// Patches `spec` (an object with only the fields that were given) and labels.
pub async fn set<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    labels: &LabelArgs,
    spec: Value,
) -> Result<()> {
    let object = patch(session, noun, name, labels, spec).await?;
    report(session, noun, name, &object)
}

/// Sends the patch and returns the changed object.
pub async fn patch<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    labels: &LabelArgs,
    spec: Value,
) -> Result<Value> {
    let mut patch = json!({});
    if let Some(labels) = labels.patch() {
        patch["meta"] = json!({"labels": labels});
    }
    if spec.as_object().is_some_and(|spec| !spec.is_empty()) {
        patch["spec"] = spec;
    }
    if patch == json!({}) {
        return Err(
            Failure::usage("nothing to set").hint("add an option, such as --label KEY=VALUE")
        );
    }
    let call = ApiRequest::patch(noun.path(&session.project, name), &patch);
    Ok(session.client.call(call).await?.value)
}

/// Prints the result of a patch.
pub fn report<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    object: &Value,
) -> Result<()> {
    session.report(&format!("{} changed", noun.display_name(name)), object)?;
    print_pending_changes(session, object);
    Ok(())
}

/// Prints the changes that take effect only after the guest restarts.
pub fn print_pending_changes(session: &Session, object: &Value) {
    // Only a VM's status has `pending`; for other kinds the list is empty.
    let pending: Vec<Pending> = decode_field(&object["status"], "pending").unwrap_or_default();
    let pending = crate::compute::vm::format_pending(&pending);
    if session.is_table() && !pending.is_empty() {
        output::note(pending);
    }
}
