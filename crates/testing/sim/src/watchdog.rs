//! The fencing watchdog of a simulated machine. It outlives agents, and kills guests when the lease
//! expires.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_driver_sim::SimWorld;
use novacron_host::watchdog::FencingWatchdog;
use novacron_model::Result;
use novacron_model::cluster::lease::Lease;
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
    guests: Vec<Handle>,
    killed: Vec<Handle>,
    disabled: bool,
}

impl SimWatchdog {
    /// Starts a watchdog that runs until its last clone is dropped; must be called within a
    /// runtime. `rate` is its clock's speed relative to real time.
    pub fn new(world: SimWorld, rate: f64) -> Self {
        let shared = Shared { world, booted: Instant::now(), rate, state: Mutex::default() };
        let watchdog = Self(Arc::new(shared));
        tokio::spawn(watch(Arc::downgrade(&watchdog.0)));
        watchdog
    }

    /// An injected bug: the lease is ignored.
    pub fn ignore(&self) {
        self.0.lock().disabled = true;
    }
}

async fn watch(watchdog: Weak<Shared>) {
    while let Some(watchdog) = watchdog.upgrade() {
        watchdog.kill_expired();
        drop(watchdog);
        sleep(POLL_INTERVAL).await;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.booted.elapsed().mul_f64(self.rate)
    }

    fn kill_expired(&self) {
        let (now, mut state) = (self.now(), self.lock());
        if state.disabled || state.lease.is_some_and(|lease| lease.holds(now)) {
            return;
        }
        for guest in std::mem::take(&mut state.guests) {
            if self.world.kill(&guest) {
                state.killed.push(guest);
            }
        }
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

    async fn guard(&self, guest: &Handle) -> Result<()> {
        let mut state = self.0.lock();
        if !state.guests.contains(guest) {
            state.guests.push(guest.clone());
        }
        Ok(())
    }

    async fn release(&self, guest: &Handle) -> Result<()> {
        self.0.lock().guests.retain(|item| item != guest);
        Ok(())
    }

    fn guards(&self, guest: &Handle) -> bool {
        self.0.lock().guests.contains(guest)
    }

    fn is_needed(&self) -> bool {
        !self.0.lock().guests.is_empty()
    }

    fn was_fenced(&self, guest: &Handle) -> bool {
        self.0.lock().killed.contains(guest)
    }
}
