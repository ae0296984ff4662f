//! Silences: admission, expiry, and the alerts that they match.

use novacron_model::monitoring::alert::{AlertSpec, AlertState, labels_match};
use novacron_model::monitoring::silence::{SilenceSpec, SilenceStatus};
use novacron_model::request::Draft;
use novacron_model::{Alert, Error, Object, ProjectName, Result, Seconds, Silence, Time};
use novacron_store::{Snapshot, Txn, object};

use super::validate;
use crate::admission::{Admitted, ProjectRef, Request, Resource, check_immutable};
use crate::plan::Plan;

/// Per project.
const SILENCES_MAX: usize = 200;
const DURATION_MAX: Seconds = Seconds(366 * 86_400);

impl Resource for Silence {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        validate::scope(request, draft.spec.scope)?;
        check(&draft.spec, request.now)?;

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        validate::count::<Self>(request, SILENCES_MAX)?;

        let silence = Object::<Self> { meta, spec: draft.spec, status: SilenceStatus::default() };
        request.put_new(&mut txn, &silence, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check_immutable(old, &new)?;
        check(&new.spec, request.now)?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, silence: &mut Object<Self>) {
        let Ok(project) = ProjectRef::of(state, silence) else { return };
        let is_silenced = |alert: &&Object<Alert>| {
            alert.status.state != AlertState::Resolved
                && alert.status.evaluation.silenced_by.contains(&silence.meta.name)
        };
        let alerts = object::list::<Alert>(state, Some(project.uid));
        silence.status.alerts = alerts.iter().filter(is_silenced).count() as u64;
    }
}

fn check(spec: &SilenceSpec, now: Time) -> Result<()> {
    if spec.matchers.is_empty() {
        return Err(Error::invalid("spec.matchers", "a silence needs at least one matcher")
            .hint("to silence every alert, match alertname=*"));
    }
    validate::labels("spec.matchers", &spec.matchers)?;
    validate::line("spec.comment", &spec.comment, validate::TEXT_BYTES_MAX)?;

    let effective_start = now.max(spec.starts.unwrap_or(now));
    if spec.ends <= effective_start || spec.ends > now.plus(DURATION_MAX) {
        let message = "a silence must end after its start, in the future and within a year";
        return Err(Error::invalid("spec.ends", message));
    }
    Ok(())
}

/// Deletes a silence that has ended.
pub(crate) fn plan(state: &Snapshot, key: &str, now: Time) -> Result<Plan> {
    let Some(silence) = object::by_key::<Silence>(state, key)? else { return Ok(Plan::default()) };
    if now < silence.spec.ends {
        return Ok(Plan::wake(silence.spec.ends));
    }

    let mut txn = Txn::new();
    object::remove(&mut txn, state, Some(ProjectRef::of(state, &silence)?.uid), &silence);
    Ok(Plan::commit(txn))
}

/// The names of the silences that apply to an alert in a project.
pub(super) fn matching(
    silences: &[Object<Silence>],
    project: Option<&ProjectName>,
    alert: &AlertSpec,
    now: Time,
) -> Vec<String> {
    let applies = |silence: &&Object<Silence>| {
        silence.meta.project.as_ref() == project
            && silence.spec.scope == alert.scope
            && silence.spec.is_active(now)
            && labels_match(&silence.spec.matchers, &alert.labels)
    };
    silences.iter().filter(applies).map(|silence| silence.meta.name.clone()).collect()
}
