//! Automatic rebalancing within a budget of moves.
//!
//! The moves are charged in the transaction that creates their task, so neither a restart nor a
//! change of leader can exceed the budget.

use novacron_model::compute::balance::{Rebalancer, RebalancerSettings, VmUsage};
use novacron_model::request::BalanceRequest;
use novacron_model::task::Action;
use novacron_model::tenancy::project;
use novacron_model::{Error, Object, Project, Result, Task, Time};
use novacron_store::version::LEARNED_MODELS;
use novacron_store::{Key, Put, Snapshot, Txn, object};
use uuid::Uuid;

use super::{execute, propose_for};
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::cluster::member::version;
use crate::index;

const SETTINGS: &str = "rebalancer/settings";
/// The times of the moves that were charged in the last period.
const SPENT: &str = "rebalancer/spent";
const ACTOR: &str = "rebalancer";

pub fn status(state: &Snapshot, now: Time) -> Result<Rebalancer> {
    let settings: RebalancerSettings = state.read(SETTINGS)?.unwrap_or_default();
    let spent = u32::try_from(spent_moves(state, settings, now)?.len()).unwrap_or(u32::MAX);
    Ok(Rebalancer { settings, moves_left: settings.moves.saturating_sub(spent) })
}

fn spent_moves(state: &Snapshot, settings: RebalancerSettings, now: Time) -> Result<Vec<Time>> {
    let mut times: Vec<Time> = state.read(SPENT)?.unwrap_or_default();
    times.retain(|time| time.plus(settings.period) > now);
    Ok(times)
}

/// Replaces the settings.
pub fn configure(request: &Request<'_>, settings: RebalancerSettings) -> Result<Admitted> {
    version::require(request.state, LEARNED_MODELS, "automatic rebalancing")?;

    if settings.moves > 1000 {
        return Err(Error::invalid("moves", "the budget must be at most 1000 moves"));
    }
    if !(60..=30 * 86_400).contains(&settings.period.0) {
        return Err(Error::invalid("period", "the period must be between 1 minute and 30 days"));
    }
    if !(1..=50).contains(&settings.threshold) {
        let message = "the threshold must be between 1 and 50 percentage points";
        return Err(Error::invalid("threshold", message));
    }

    let mut txn = Txn::new();
    txn.puts.push(Put::json(Key::new(SETTINGS), &settings)?);
    Ok(Admitted::done(txn))
}

/// Whether a run may start: the budget has a move left, and no VMs are being moved.
pub fn may_run(state: &Snapshot, now: Time) -> Result<bool> {
    if status(state, now)?.moves_left == 0 {
        return Ok(false);
    }

    let moves_vms = |task: &Object<Task>| {
        matches!(
            task.spec.action,
            Action::Balance
                | Action::BulkMigrate
                | Action::Drain
                | Action::Migrate
                | Action::Update
                | Action::Shutdown
        )
    };
    let open_tasks = object::try_indexed::<Task>(state, index::TASK, index::OPEN)?;
    Ok(!open_tasks.iter().any(moves_vms))
}

/// Starts a balance task with the UID `uid` if the imbalance has reached the threshold. The
/// transaction is empty otherwise, and while VMs are being moved or the period's budget of moves is
/// spent.
pub fn run(state: &Snapshot, usage: Option<&VmUsage>, now: Time, uid: Uuid) -> Result<Txn> {
    if !may_run(state, now)? {
        return Ok(Txn::new());
    }

    let Rebalancer { settings, moves_left } = status(state, now)?;
    let body =
        BalanceRequest { gain: None, load: Some(settings.load), max_moves: Some(moves_left) };
    let balance = propose_for(state, &body, usage, now)?;
    let threshold_thousandths = settings.threshold * 10;
    if balance.moves.is_empty() || balance.before < threshold_thousandths {
        return Ok(Txn::new());
    }

    // The budget is kept as one timestamp for each move in the period. Moves are charged in
    // advance, so those that fail count too.
    let mut move_times = spent_moves(state, settings, now)?;
    move_times.extend(std::iter::repeat_n(now, balance.moves.len()));

    let default_project = object::expect::<Project>(state, None, project::DEFAULT)?;
    let mut fresh_uid = || uid;
    let mut request = Request::for_controller(ACTOR, state, now, &default_project, &mut fresh_uid);
    let mut txn = execute::start(&mut request, balance)?.txn;

    // Two runs must not spend the same budget.
    require_unchanged_record(&mut txn, state, SETTINGS);
    require_unchanged_record(&mut txn, state, SPENT);
    txn.puts.push(Put::json(Key::new(SPENT), &move_times)?);
    Ok(txn)
}
