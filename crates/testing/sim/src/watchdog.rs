//! The fencing watchdog of a simulated machine. It outlives agents, and stops guests when the lease
//! expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_driver_sim::SimWorld;
use novacron_host::watchdog::{ExpiryAction, FencingWatchdog, GuestProcess};
use novacron_model::cluster::lease::Lease;
use novacron_model::{Error, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The watchdog for one boot of a machine. Clones share it.
#[derive(Clone)]
pub struct SimWatchdog(Arc<Shared>);

struct Shared {
    world: SimWorld,
    booted: Instant,
    rate: f64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lease: Option<Lease>,
    guests: BTreeMap<GuestProcess, ExpiryAction>,
    killed: BTreeMap<GuestProcess, &'static str>,
    disabled: bool,
    never_freezes: bool,
    is_file_server_down: bool,
    before_kill: Option<KillObserver>,
}

type KillObserver = Box<dyn Fn(&Handle) + Send>;

impl SimWatchdog {
    /// Starts a watchdog that runs until its last clone is dropped; must be called within a
    /// runtime. `rate` is its clock's speed relative to real time.
    pub fn new(world: SimWorld, rate: f64) -> Self {
        let shared = Shared { world, booted: Instant::now(), rate, state: Mutex::default() };
        let watchdog = Self(Arc::new(shared));
        tokio::spawn(watch(Arc::downgrade(&watchdog.0)));
        watchdog
    }

    /// Shows each guest that is about to be killed to `observer`.
    pub fn observe_kills(&self, observer: impl Fn(&Handle) + Send + 'static) {
        self.0.lock().before_kill = Some(Box::new(observer));
    }

    /// Makes every later check of a frozen guest's locks hang.
    pub fn stop_file_server(&self) {
        self.0.lock().is_file_server_down = true;
    }

    /// An injected bug: the lease is ignored.
    pub fn ignore(&self) {
        self.0.lock().disabled = true;
    }

    /// An injected bug: guests are killed instead of frozen.
    pub fn never_freeze(&self) {
        self.0.lock().never_freezes = true;
    }
}

async fn watch(watchdog: Weak<Shared>) {
    while let Some(watchdog) = watchdog.upgrade() {
        watchdog.fence_if_expired();
        drop(watchdog);
        sleep(POLL_INTERVAL).await;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn now(&self) -> Duration {
        self.booted.elapsed().mul_f64(self.rate)
    }

    fn is_alive(&self, guest: GuestProcess) -> bool {
        self.world.find(guest.uid).is_some_and(|handle| GuestProcess::from(&handle) == guest)
    }

    fn is_frozen(&self, guest: GuestProcess) -> bool {
        self.is_alive(guest) && self.world.is_stopped(guest.uid)
    }

    fn fence_if_expired(&self) {
        let state = &mut *self.lock();
        if state.disabled || state.lease.is_some_and(|lease| lease.holds(self.now())) {
            return;
        }

        state.guests.retain(|guest, _| self.is_alive(*guest));
        for (guest, action) in state.guests.clone() {
            if action == ExpiryAction::Kill || state.never_freezes {
                self.kill(state, guest, "");
            } else {
                self.world.set_stopped(guest.uid, true);
            }
        }
    }

    fn kill(&self, state: &mut State, guest: GuestProcess, reason: &'static str) {
        let Some(handle) = self.world.find(guest.uid).filter(|_| self.is_alive(guest)) else {
            return;
        };
        if let Some(observer) = &state.before_kill {
            observer(&handle);
        }
        state.killed.insert(guest, reason);
        self.world.crash(guest.uid);
    }
}

#[async_trait]
impl FencingWatchdog for SimWatchdog {
    fn now(&self) -> Duration {
        self.0.now()
    }

    async fn set(&self, lease: Lease) -> Result<()> {
        self.0.lock().lease = Some(lease);
        Ok(())
    }

    async fn guard(&self, guest: GuestProcess, action: ExpiryAction) -> Result<()> {
        self.0.lock().guests.insert(guest, action);
        Ok(())
    }

    async fn release(&self, guest: GuestProcess) -> Result<()> {
        if self.0.is_frozen(guest) {
            return Err(Error::unavailable("the guest is frozen"));
        }
        self.0.lock().guests.remove(&guest);
        Ok(())
    }

    fn guards(&self, guest: GuestProcess) -> bool {
        self.0.lock().guests.contains_key(&guest)
    }

    fn is_needed(&self) -> bool {
        !self.0.lock().guests.is_empty()
    }

    async fn frozen_guests(&self) -> Result<Vec<GuestProcess>> {
        Ok(self.0.lock().guests.keys().copied().filter(|guest| self.0.is_frozen(*guest)).collect())
    }

    async fn has_lost_locks(&self, _guest: GuestProcess) -> Result<bool> {
        if self.0.lock().is_file_server_down {
            return std::future::pending().await;
        }
        Ok(false)
    }

    async fn thaw(&self, guest: GuestProcess, lease_number: u64) -> Result<()> {
        let lease = self.0.lock().lease.filter(|lease| lease.number == lease_number);
        if !lease.is_some_and(|lease| lease.holds(self.0.now())) {
            return Err(Error::unavailable("the lease has expired"));
        }
        if self.0.is_alive(guest) {
            self.0.world.set_stopped(guest.uid, false);
        }
        Ok(())
    }

    async fn kill(&self, guest: GuestProcess, reason: &'static str) -> Result<()> {
        self.0.kill(&mut self.0.lock(), guest, reason);
        Ok(())
    }

    fn kill_reason(&self, guest: GuestProcess) -> Option<String> {
        self.0.lock().killed.get(&guest).map(|reason| (*reason).to_owned())
    }
}
