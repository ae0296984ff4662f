//! A test whose copies stay after its task has ended, so that people can log in to them.
//!
//! They are deleted when their time is up, on request, and before the plan's next run.

use novacron_model::backup::dr_plan::{DrMode, DrRequest, DrRun};
use novacron_model::{DrPlan, Error, Level, Object, Replication, Result, Seconds, Time, key};
use novacron_store::version::SITE_READINESS;
use novacron_store::{Snapshot, Txn, object};

use super::run::delete_copies;
use super::{LAST_TEST, require_idle};
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::cluster::member::version;
use crate::controller::Controller;

const KEEP_MAX: Seconds = Seconds(7 * 24 * 3600);
/// How long a failover waits for the copies to free their memory. One that cannot be deleted, for
/// example during its migration, must not hold the failover up.
const FAILOVER_WAIT: Seconds = Seconds(30);
/// The copies do not wake the plan.
const POLL_INTERVAL: Seconds = Seconds(1);

pub(super) fn check_request(state: &Snapshot, mode: DrMode, body: DrRequest) -> Result<()> {
    let Some(keep) = body.keep else { return Ok(()) };
    if mode != DrMode::Test {
        return Err(Error::invalid("keep", "only the copies of a test can be kept"));
    }
    if !(Seconds(1)..=KEEP_MAX).contains(&keep) {
        return Err(Error::invalid("keep", "copies are kept for between a second and a week"));
    }
    version::require(state, SITE_READINESS, "keeping the copies of a test")
}

/// Has the copies of the last test deleted now.
pub fn end_test(request: &mut Request<'_>, plan: &Object<DrPlan>) -> Result<Admitted> {
    let name = plan.name();
    let mut txn = Txn::new();
    require_idle(request, &mut txn, plan)?;
    let Some(test) = plan.status.kept_test() else {
        return Err(Error::conflict(format!("DR plan \"{name}\" keeps no copies of a test")));
    };

    let state = request.state;
    let scope = request.scope::<DrPlan>();
    let plan_key = key::object::<DrPlan>(scope, name);
    require_unchanged(&mut txn, scope, plan);
    require_unchanged_record(&mut txn, state, &key::section(&plan_key, LAST_TEST));

    // The test's own end is in the past by the leader's clock, whatever this node's says.
    let ended = DrRun { kept_until: test.finished, ..test.clone() };
    object::put_section(&mut txn, state, &plan_key, LAST_TEST, &ended, Vec::new())?;

    let message = format!("the test of DR plan \"{name}\" was ended");
    request.record_event(&mut txn, "dr-plan.end-test", &plan.reference(), message)?;
    Ok(Admitted::done(txn))
}

/// What a kept test needs from its plan's controller.
#[derive(Default)]
pub(super) struct KeptTest {
    pub wake_at: Option<Time>,
    /// The plan's next run must wait for the deletion of the copies.
    pub delays_run: bool,
}

/// Takes the next step of deleting the copies, if that is due.
pub(super) fn advance(controller: &mut Controller<'_>, plan: &Object<DrPlan>) -> Result<KeptTest> {
    let Some(test) = plan.status.kept_test() else { return Ok(KeptTest::default()) };
    let now = controller.now;
    let run = plan.status.run.as_ref();
    let is_due = test.kept_until <= Some(now) || run.is_some() || is_plan_ending(controller, plan)?;
    if !is_due {
        return Ok(KeptTest { wake_at: test.kept_until, delays_run: false });
    }

    if delete_copies(controller, test) {
        controller.store(
            LAST_TEST,
            Some(&DrRun { kept_until: None, ..test.clone() }),
            Vec::new(),
        )?;
        let message = format!("the test copies of DR plan \"{}\" were deleted", plan.name());
        controller.record_event(Level::Info, "dr-plan.copies-deleted", message)?;
    }

    // Another test always waits, because it replaces the list of these copies.
    let has_waited = |run: &DrRun| now < run.started || now >= run.started.plus(FAILOVER_WAIT);
    let delays_run = run.is_some_and(|run| run.mode == DrMode::Test || !has_waited(run));
    Ok(KeptTest { wake_at: Some(now.plus(POLL_INTERVAL)), delays_run })
}

/// Whether the plan is about to be deleted with its replication.
fn is_plan_ending(controller: &Controller<'_>, plan: &Object<DrPlan>) -> Result<bool> {
    let Some(name) = &plan.spec.replication else { return Ok(false) };
    let replication = controller.get::<Replication>(name)?;
    Ok(replication.is_some_and(|replication| replication.meta.deleting.is_some()))
}
