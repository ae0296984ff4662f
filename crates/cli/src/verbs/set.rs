//! `set`: changes fields and labels with a merge patch.

use http::header::IF_MATCH;
use novacron_model::{Code, Kind, Meta, Object, Vm};
use serde_json::Value;

use crate::args::LabelArgs;
use crate::client::ApiRequest;
use crate::decode::object_meta;
use crate::failure::{Failure, Result};
use crate::output;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;

/// An attempt fails only if another write succeeds, so this many parallel commands all finish.
const MAX_PATCH_ATTEMPTS: u32 = 32;

/// Patches `spec` (an object with only the fields that were given) and labels.
pub async fn set<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    labels: &LabelArgs,
    spec: Partial<K::Spec>,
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
    spec: Partial<K::Spec>,
) -> Result<Value> {
    let request = patch_request(session, noun, name, labels, spec)?;
    Ok(session.client.call(request).await?.value)
}

/// Like [`patch`], for a patch that `build` derives from the current object, such as a whole list.
///
/// If the object changes between the read and the write, the patch is built again, so that neither
/// change is lost. A change of status does not count: the `ETag` covers only spec and metadata.
pub async fn read_and_patch<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    labels: &LabelArgs,
    mut build: impl FnMut(&Value) -> Result<Partial<K::Spec>>,
) -> Result<Value> {
    let is_stale = |failure: &Failure| failure.code == Some(Code::PreconditionFailed);
    let mut attempt = 1;
    loop {
        let current =
            session.client.call(ApiRequest::get(noun.path(&session.project, name))).await?;
        let mut request = patch_request(session, noun, name, labels, build(&current.value)?)?;
        // A proxy that compresses responses may weaken the `ETag` header, which then never matches.
        if let Some(revision) = field!(Meta, revision).get(object_meta(&current.value)).as_u64() {
            request = request.header(IF_MATCH, format!("\"{revision}\""));
        }

        match session.client.call(request).await {
            Err(failure) if is_stale(&failure) && attempt < MAX_PATCH_ATTEMPTS => attempt += 1,
            result => return result.map(|response| response.value),
        }
    }
}

/// The request that patches `spec` and labels. Fails if neither has a change.
pub fn patch_request<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
    labels: &LabelArgs,
    spec: Partial<K::Spec>,
) -> Result<ApiRequest> {
    let mut patch = Partial::<Object<K>>::new();
    patch.set_some(field!(meta.labels), labels.patch());
    patch.set_nonempty(field!(spec), spec);
    if patch.is_empty() {
        return Err(
            Failure::usage("nothing to set").hint("add an option, such as --label KEY=VALUE")
        );
    }

    Ok(ApiRequest::patch(noun.path(&session.project, name), &patch))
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
    let pending = field!(Object<Vm>, status.pending).decode(object).unwrap_or_default();
    let pending = crate::compute::vm::format_pending(&pending);
    if session.is_table() && !pending.is_empty() {
        output::note(pending);
    }
}
