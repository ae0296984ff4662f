//! Finds the patch from a stored object to the declared one, and what admission makes of it.

use novacron_control::Resource;
use novacron_control::diff::adapt_existing;
use novacron_control::kind::{Controlled, Visitor, visit};
use novacron_model::diff::{Diff, DiffAction, changed_fields, difference, editable, without_nulls};
use novacron_model::kind::Mutability;
use novacron_model::{Error, Object, key};
use serde_json::{Value, json};

use super::{Comparison, set_unchanged};
use crate::authz::visibility;
use crate::monitoring::alerting;
use crate::problem::ApiResult;
use crate::resource::{self, Target, dry_run, patch, secrets};

impl Comparison<'_> {
    /// Checks the update of `current`. If only a new object can have the declared values, it fails
    /// and sets the action to `Replace`.
    pub(super) fn update(&self, current: &Value, diff: &mut Diff) -> ApiResult<()> {
        let Self { api, caller, row, .. } = self;
        diff.action = DiffAction::Update;
        let mut body = self.patch_for(current)?;
        if body == json!({}) {
            set_unchanged(diff, current);
            return Ok(());
        }

        // From here on, the result depends on fields that are hidden from those who only read.
        let target = self.target(current);
        if row.allows.update {
            self.require_permission("update")?;
            visibility::authorize_object(api, caller, row, "update", target)?;
        }

        // The patch may only spell a value differently, such as `4GiB` for a number of bytes. That
        // is no change even while the object is too busy for an update.
        let typed = visit::<TypedSteps>(row.id);
        let (stored, declared) = (typed.decode)(self, target, &body)?;
        let Some(field) = first_difference(&stored, &declared) else {
            set_unchanged(diff, current);
            return Ok(());
        };
        if !row.allows.update {
            diff.action = DiffAction::Replace;
            let message = format!("{field} differs and cannot be changed");
            return Err(Error::invalid(field, message).hint("delete the object first").into());
        }

        crate::autoscaling::check_queries(api, row.id, &body)?;
        alerting::check_queries(api, row, &body)?;
        let (planned, admitted) = (typed.admit)(self, target, &body).inspect_err(|refusal| {
            if self.needs_replacement(&refusal.error, &stored["spec"], &declared["spec"]) {
                diff.action = DiffAction::Replace;
            }
        })?;

        // Admission fills in defaults and normalizes values, which may undo the difference.
        diff.compare(Some(&stored), &admitted);
        if diff.changes.is_empty() {
            set_unchanged(diff, current);
            return Ok(());
        }

        // The API refuses another UID, so the patch cannot reach a new object of the same name.
        body["meta"]["uid"] = current["meta"]["uid"].clone();
        diff.body = Some(body);
        diff.planned = Some(planned);
        Ok(())
    }

    /// The smallest merge patch that gives `current` the declared values.
    fn patch_for(&self, current: &Value) -> ApiResult<Value> {
        let mut declared = self.request.object.clone();
        if let Some(meta) = declared["meta"].as_object_mut() {
            meta.remove("name");
        }

        let resets = self.request.reset_omitted;
        let scope = resource::scope_uid(&self.state, self.project())?;
        adapt_existing(&self.state, self.row.id, scope, &mut declared["spec"], current, resets)?;

        let before = editable(current);
        let mut wanted = if resets { editable(&Value::Null) } else { before.clone() };
        patch::merge(&mut wanted, &declared);
        if changed_fields(&before, &wanted).is_empty() {
            return Ok(json!({}));
        }
        Ok(difference(&before, &wanted))
    }

    /// Whether a refusal is about a field that neither an update nor a verb can change.
    fn needs_replacement(&self, refusal: &Error, old: &Value, new: &Value) -> bool {
        self.row.id.descriptor().fields.iter().any(|rule| {
            !matches!(rule.mutability, Mutability::ByVerbs(_))
                && rule.check("", old, new).is_err_and(|broken| broken.field == refusal.field)
        })
    }
}

/// The path of a field that differs. `declared` may repeat a secret in plain text.
fn first_difference(stored: &Value, declared: &Value) -> Option<String> {
    let change = changed_fields(stored, declared).into_iter().find(|change| {
        change.after.as_str().is_none_or(|text| secrets::digest(text) != change.before)
    })?;
    Some(change.field)
}

type Step = fn(&Comparison<'_>, Target<'_>, &Value) -> ApiResult<(Value, Value)>;

/// The steps that need the kind's types.
struct TypedSteps {
    decode: Step,
    admit: Step,
}

impl Visitor for TypedSteps {
    type Output = Self;

    fn visit<K: Controlled>() -> Self {
        Self { decode: decode::<K>, admit: admit::<K> }
    }
}

/// The stored object and the patched one, both in [`comparable`] form.
fn decode<K: Resource>(
    comparison: &Comparison<'_>,
    target: Target<'_>,
    body: &Value,
) -> ApiResult<(Value, Value)> {
    // Another object's sealed secret must not be decrypted for a comparison. The merge drops
    // nulls, so one beside the ciphertext must not hide it.
    resource::mask::refuse_ciphertext(&without_nulls(body))?;

    let old = target.find::<K>(&comparison.state)?;
    let new = patch::apply(&old, body)?;

    // The response tells whether a guess of a secret is right, so each attempt is recorded.
    if secrets::is_any_replaced(&old, &new) {
        let action = format!("{}.compare-secret", K::KIND);
        crate::audit::record_access(comparison.caller, &action, target);
    }
    Ok((comparable(comparison, &old), comparable(comparison, &new)))
}

/// The object that admission would store, as a response and in [`comparable`] form.
fn admit<K: Resource>(
    comparison: &Comparison<'_>,
    target: Target<'_>,
    body: &Value,
) -> ApiResult<(Value, Value)> {
    let Comparison { api, caller, state, .. } = comparison;
    let old = target.find::<K>(state)?;
    let object_key = key::object::<K>(resource::scope_uid(state, target.project)?, target.name);

    let mut written = None;
    let planned = dry_run::preview::<K>(api, state, caller, "update", target, &mut |request| {
        let admitted = secrets::admit_update(api, request, &old, patch::apply(&old, body)?)?;
        written = dry_run::written_object::<K>(&admitted, &object_key)?;
        Ok(admitted)
    })?;
    Ok((planned.value()?, comparable(comparison, written.as_ref().unwrap_or(&old))))
}

/// The editable fields, with a digest for each sealed secret. It must not reach a response.
fn comparable<K: Resource>(comparison: &Comparison<'_>, object: &Object<K>) -> Value {
    let mut fields = editable(&json!({ "meta": object.meta, "spec": object.spec }));
    secrets::make_comparable(comparison.api, &mut fields["spec"]);
    fields
}
