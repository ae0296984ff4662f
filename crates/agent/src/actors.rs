//! Registry of running actors: one [`ActorSlot`] per object that has an actor. An idle object has
//! none.
//!
//! A wake-up is only a hint, but it is never lost: an actor that is woken while it works must
//! reconcile once more before it can release its slot.

use std::collections::HashMap;
use std::sync::Arc;

use novacron_store::Key;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

/// All actor slots of an agent.
#[derive(Debug, Default)]
pub(crate) struct Actors {
    slots: Mutex<ActorSlots>,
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
    pub fn wake(&self, key: &Key) -> bool {
        let mut slots = self.slots.lock();
        let Some(entry) = slots.get_mut(key) else { return false };
        entry.woken = true;
        entry.wake.notify_one();
        true
    }

    /// Acquires the object's slot for a new actor; `None` if the slot is taken.
    pub fn acquire_slot(self: &Arc<Self>, key: &Key) -> Option<ActorSlot> {
        let mut slots = self.slots.lock();
        if slots.contains_key(key) {
            return None;
        }

        let wake = Arc::new(Notify::new());
        slots.insert(key.clone(), SlotState { wake: wake.clone(), woken: false });
        Some(ActorSlot {
            actors: self.clone(),
            key: key.clone(),
            wake,
            guest: None,
            released: false,
        })
    }

    /// Wakes the actor of the guest with this uid.
    pub fn wake_guest(&self, uid: Uuid) {
        if let Some(key) = self.guest_key(uid) {
            self.wake(&key);
        }
    }

    /// The object key of a guest that has an actor.
    pub fn guest_key(&self, uid: Uuid) -> Option<Key> {
        self.guests.lock().get(&uid).cloned()
    }

    /// Object keys of the guests that have an actor.
    pub fn guests(&self) -> Vec<Key> {
        self.guests.lock().values().cloned().collect()
    }

    /// Keys of all objects that currently have an actor.
    pub fn active_keys(&self) -> Vec<Key> {
        self.slots.lock().keys().cloned().collect()
    }
}

/// An actor slot: the exclusive right to act on one object. Dropping it, even in a panic, releases
/// the slot.
#[derive(Debug)]
pub(crate) struct ActorSlot {
    actors: Arc<Actors>,
    key: Key,
    wake: Arc<Notify>,
    guest: Option<Uuid>,
    released: bool,
}

impl ActorSlot {
    pub fn object_key(&self) -> &Key {
        &self.key
    }

    /// Events of this guest wake the actor from now on.
    pub fn register_guest(&mut self, uid: Uuid) {
        let mut guests = self.actors.guests.lock();
        if let Some(previous) = self.guest.replace(uid) {
            self.unregister(&mut guests, previous);
        }
        guests.insert(uid, self.key.clone());
    }

    /// Marks all wake-ups so far as handled. Call it before reading the state.
    pub fn clear_wakeup(&self) {
        if let Some(entry) = self.actors.slots.lock().get_mut(&self.key) {
            entry.woken = false;
        }
    }

    /// Waits for a wake-up.
    pub async fn wait_for_wakeup(&self) {
        self.wake.notified().await;
    }

    /// Releases the slot; returns `false` and keeps it if a wake-up arrived since the last
    /// `clear_wakeup`.
    pub fn try_release(&mut self) -> bool {
        let mut slots = self.actors.slots.lock();
        if slots.get(&self.key).is_some_and(|entry| entry.woken) {
            return false;
        }

        self.remove_from(&mut slots);
        drop(slots);
        self.released = true;
        true
    }

    /// Runs with the slots locked, so that it cannot remove the guest entry of a successor actor.
    fn remove_from(&self, slots: &mut ActorSlots) {
        if let Some(guest) = self.guest {
            self.unregister(&mut self.actors.guests.lock(), guest);
        }
        slots.remove(&self.key);
    }

    /// Keeps the entry if the guest's VM was renamed and the actor of its new key has taken over.
    fn unregister(&self, guests: &mut HashMap<Uuid, Key>, guest: Uuid) {
        if guests.get(&guest) == Some(&self.key) {
            guests.remove(&guest);
        }
    }
}

impl Drop for ActorSlot {
    fn drop(&mut self) {
        if !self.released {
            self.remove_from(&mut self.actors.slots.lock());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_wakeup_keeps_the_slot() {
        let actors = Arc::new(Actors::default());
        let key = Key::new("vm/p/web");
        let mut slot = actors.acquire_slot(&key).unwrap();
        assert!(actors.acquire_slot(&key).is_none(), "one actor for each object");
        slot.clear_wakeup();
        assert!(actors.wake(&key));
        assert!(!slot.try_release());
        slot.clear_wakeup();
        assert!(slot.try_release());
        assert!(!actors.wake(&key));
        drop(slot);
        assert!(actors.acquire_slot(&key).is_some());
    }

    #[test]
    fn slot_is_released_after_a_panic() {
        let actors = Arc::new(Actors::default());
        let key = Key::new("vm/p/web");
        let slot = actors.acquire_slot(&key);
        let thread = std::thread::spawn(move || {
            let _slot = slot;
            panic!("injected");
        });
        assert!(thread.join().is_err());
        assert!(actors.acquire_slot(&key).is_some());
    }
}
