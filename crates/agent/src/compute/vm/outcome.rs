//! Updates an actor's state after an effect was attempted. Pure.

use novacron_model::Error;
use novacron_model::compute::vm::{Failure, Runtime};
use novacron_model::task::Action;

use super::view::{ActorState, Effect, Unpluggable, View};
use super::{hotplug_plan, running, stopped};

/// The runtime and actor memory after `effect`, which failed if there is an `error`. The actor
/// observes again before its next decision.
pub fn after(view: &View<'_>, effect: &Effect, error: Option<&Error>) -> (Runtime, ActorState) {
    let mut runtime = view.runtime.clone();
    let mut memory = view.memory.clone();
    let orders = &view.vm.status.orders;
    let task = view.vm.status.migration.as_ref().map(|migration| migration.task);
    match effect {
        Effect::Start { .. } => {
            memory = ActorState::default();
            if let Some(error) = error {
                runtime = stopped::start_failed(view, error);
            }
        }
        Effect::Press(_) => memory.pressed = Some(running::pressed_now(view)),
        Effect::Resume if running::stop_wanted(view).is_some() => {
            memory.woken = Some(view.demand());
        }
        Effect::Pause | Effect::Resume => {
            memory.tried = Some(view.vm.meta.generation);
            let verb = if *effect == Effect::Pause { Action::Pause } else { Action::Resume };
            fail(&mut runtime, view, verb, 0, error);
        }
        Effect::Reset => {
            runtime.done.reset = orders.reset;
            fail(&mut runtime, view, Action::Reset, orders.reset, error);
        }
        Effect::Restore { .. } => {
            runtime.done.restore = orders.restore;
            fail(&mut runtime, view, Action::Restore, orders.restore, error);
        }
        Effect::Change(change) => {
            hotplug_plan::note(view, &mut runtime, &mut memory, change, error);
        }
        Effect::Plug => {
            let since = view.uptime;
            memory.unpluggable =
                error.map(|error| Unpluggable { reason: error.message.clone(), since });
        }
        Effect::Expect | Effect::Send | Effect::Ship => {
            memory.moving.trouble = task.zip(error.cloned());
        }
        Effect::Split => {
            (memory.moving.tried, memory.moving.trouble) = (task, task.zip(error.cloned()));
        }
        Effect::GiveUp(why) => memory.moving.trouble = task.map(|task| (task, why.clone())),
        Effect::Switch => memory.moving.tried = task,
        Effect::Destroy
        | Effect::Snapshot(_)
        | Effect::CleanUp
        | Effect::Guard
        | Effect::Release
        | Effect::TakeBack
        | Effect::LetGo
        | Effect::Serve
        | Effect::Measure
        | Effect::Tell(..) => {}
    }
    (runtime, memory)
}

fn fail(runtime: &mut Runtime, view: &View<'_>, action: Action, order: u64, error: Option<&Error>) {
    let Some(error) = error else { return };
    let generation = view.vm.meta.generation;
    runtime.failure = Some(Failure { action, generation, order, error: error.clone() });
}
