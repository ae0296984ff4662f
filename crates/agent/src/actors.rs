//! Registry of running actors: one slot (`ActorSlot`) per object that has an actor. An idle object has
//! none.
//!
//! A wake-up is only a hint, but it is never lost: an actor that is woken while it works must
//! reconcile once more before it can release its slot.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use novacron_store::Key;
use tokio::sync::Notify;
use uuid::Uuid;

/// All actor slots of an agent.
#[derive(Debug, Default)]
pub(crate) struct Actors {
    seats: Mutex<ActorSlots>,
    /// Maps a guest's uid to the key of the object whose actor receives its events.
    guests: Mutex<HashMap<Uuid, Key>>,
}

type ActorSlots = HashMap<Key, SlotState>;

#[derive(Debug)]
struct SlotState {
    wake: Arc<Notify>,
    woken: bool,
}

impl Actors {
    /// Wakes the object's actor; returns `true` if it has one.
    pub fn wake(&self, family: &Key) -> bool {
        let mut seats = lock(&self.seats);
        let Some(place) = seats.get_mut(family) else { return false };
        place.woken = true;
        place.wake.notify_one();
        true
    }

    /// Acquires the object's slot for a new actor; `None` if the slot is taken.
    pub fn acquire_slot(self: &Arc<Self>, family: &Key) -> Option<ActorSlot> {
        let mut seats = lock(&self.seats);
        if seats.contains_key(family) {
            return None;
        }
        let wake = Arc::new(Notify::new());
        seats.insert(family.clone(), SlotState { wake: wake.clone(), woken: false });
        Some(ActorSlot {
            actors: self.clone(),
            family: family.clone(),
            wake,
            guest: None,
            left: false,
        })
    }

    /// Wakes the actor of the guest with this uid.
    pub fn wake_guest(&self, uid: Uuid) {
        let family = lock(&self.guests).get(&uid).cloned();
        if let Some(family) = family {
            self.wake(&family);
        }
    }

    /// Object keys of the guests that have an actor.
    pub fn guests(&self) -> Vec<Key> {
        lock(&self.guests).values().cloned().collect()
    }

    /// Keys of all objects that currently have an actor.
    pub fn seated(&self) -> Vec<Key> {
        lock(&self.seats).keys().cloned().collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An actor slot: the exclusive right to act on one object. Dropping it, even in a panic, releases
/// the slot.
#[derive(Debug)]
pub(crate) struct ActorSlot {
    actors: Arc<Actors>,
    family: Key,
    wake: Arc<Notify>,
    guest: Option<Uuid>,
    left: bool,
}

impl ActorSlot {
    pub fn object_key(&self) -> &Key {
        &self.family
    }

    /// Events of this guest wake the actor from now on.
    pub fn register_guest(&mut self, uid: Uuid) {
        let mut guests = lock(&self.actors.guests);
        if let Some(former) = self.guest.replace(uid) {
            guests.remove(&former);
        }
        guests.insert(uid, self.family.clone());
    }

    /// Marks all wake-ups so far as handled. Call it before reading the state.
    pub fn look(&self) {
        if let Some(place) = lock(&self.actors.seats).get_mut(&self.family) {
            place.woken = false;
        }
    }

    /// Waits for a wake-up.
    pub async fn wait_for_wakeup(&self) {
        self.wake.notified().await;
    }

    /// Releases the slot; returns `false` and keeps it if a wake-up arrived since the last `look`.
    pub fn leave(&mut self) -> bool {
        let mut seats = lock(&self.actors.seats);
        if seats.get(&self.family).is_some_and(|place| place.woken) {
            return false;
        }
        self.free(&mut seats);
        drop(seats);
        self.left = true;
        true
    }

    /// Runs with the slots locked, so that it cannot remove the guest entry of a successor actor.
    fn free(&self, seats: &mut ActorSlots) {
        if let Some(guest) = self.guest {
            lock(&self.actors.guests).remove(&guest);
        }
        seats.remove(&self.family);
    }
}

impl Drop for ActorSlot {
    fn drop(&mut self) {
        if !self.left {
            self.free(&mut lock(&self.actors.seats));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_that_comes_late_keeps_the_actor() {
        let actors = Arc::new(Actors::default());
        let family = Key::new("vm/p/web");
        let mut seat = actors.acquire_slot(&family).unwrap();
        assert!(actors.acquire_slot(&family).is_none(), "one actor for each object");
        seat.look();
        assert!(actors.wake(&family));
        assert!(!seat.leave());
        seat.look();
        assert!(seat.leave());
        assert!(!actors.wake(&family));
        drop(seat);
        assert!(actors.acquire_slot(&family).is_some());
    }

    #[test]
    fn a_seat_is_free_again_after_a_panic() {
        let actors = Arc::new(Actors::default());
        let family = Key::new("vm/p/web");
        let seat = actors.acquire_slot(&family);
        let thread = std::thread::spawn(move || {
            let _seat = seat;
            panic!("planted");
        });
        assert!(thread.join().is_err());
        assert!(actors.acquire_slot(&family).is_some());
    }
}
