//! The guests of this host, and the loop that notices changes of their domains.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn;
use novacron_driver::{GuestEvent, Handle, not_running};
use novacron_model::Result;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedMutexGuard, broadcast};
use uuid::Uuid;

use crate::guest::Guest;
use crate::network::Networks;
use crate::run_dir::RunDir;
use crate::xl::{self, Domain, DomainState};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A guest's lock is held during every operation on it, so none sees a half-built domain.
type SharedGuest = Arc<tokio::sync::Mutex<Guest>>;

pub struct Host {
    pub networks: Networks,
    pub events: broadcast::Sender<GuestEvent>,
    dir: PathBuf,
    guests: Mutex<BTreeMap<Uuid, SharedGuest>>,
}

/// A locked guest with a domain.
pub struct Live {
    pub guest: OwnedMutexGuard<Guest>,
    pub domain: Domain,
}

impl Host {
    /// Loads the guests that an earlier daemon started.
    pub fn load(data_dir: &Path) -> Result<Self> {
        let host = Self {
            networks: Networks::new(data_dir)?,
            events: broadcast::channel(256).0,
            dir: data_dir.join("xen"),
            guests: Mutex::default(),
        };

        let names = novacron_base::file::entry_names(&host.dir);
        for name in names.map_err(|error| crate::io_error("read", &host.dir, &error))? {
            if let Ok(uid) = name.parse() {
                host.add(uid)?;
            }
        }
        Ok(host)
    }

    pub fn run_dir(&self, uid: Uuid) -> RunDir {
        RunDir(self.dir.join(uid.to_string()))
    }

    /// Returns the guest with this uid, and adds it if needed.
    pub fn add(&self, uid: Uuid) -> Result<SharedGuest> {
        let mut guests = self.table();
        if let Some(guest) = guests.get(&uid) {
            return Ok(Arc::clone(guest));
        }

        let guest = Guest::load(uid, self.run_dir(uid), self.events.clone())?;
        Ok(Arc::clone(guests.entry(uid).or_insert(Arc::new(guest.into()))))
    }

    pub fn remove(&self, uid: Uuid) {
        self.table().remove(&uid);
    }

    pub fn uids(&self) -> Vec<Uuid> {
        self.table().keys().copied().collect()
    }

    pub async fn lock(&self, uid: Uuid) -> Option<OwnedMutexGuard<Guest>> {
        let guest = self.table().get(&uid).cloned()?;
        Some(guest.lock_owned().await)
    }

    /// Locks the guest of a handle, if that run still has a domain.
    pub async fn find_live(&self, handle: &Handle) -> Result<Option<Live>> {
        let Some(mut guest) = self.lock(handle.uid).await else { return Ok(None) };
        if guest.handle() != Some(handle) {
            return Ok(None);
        }
        Ok(guest.refresh().await?.map(|domain| Live { guest, domain }))
    }

    pub async fn live(&self, handle: &Handle) -> Result<Live> {
        self.find_live(handle).await?.ok_or_else(|| not_running(handle.uid))
    }

    /// Reports changes as events, and replaces the domains of guests that reboot.
    pub async fn watch(self: Arc<Self>) {
        loop {
            if let Err(error) = self.poll().await {
                tracing::warn!(%error, "cannot list the Xen domains");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(self: &Arc<Self>) -> Result<()> {
        let guests = self.table().clone();
        if guests.values().all(|guest| guest.try_lock().is_ok_and(|guest| guest.run.is_none())) {
            return Ok(());
        }

        let domains = xl::domains().await?;
        for (uid, guest) in guests {
            let Ok(mut guest) = guest.try_lock_owned() else { continue };
            // The list may be older than the guest's last operation, so it is only a hint.
            if guest.is_current(domains.iter().find(|domain| domain.uuid == uid)) {
                continue;
            }

            let host = Arc::clone(self);
            spawn(async move {
                if let Err(error) = host.reconcile(&mut guest).await {
                    tracing::warn!(%uid, %error, "cannot reconcile a Xen guest");
                }
            });
        }
        Ok(())
    }

    async fn reconcile(&self, guest: &mut Guest) -> Result<()> {
        match guest.refresh().await? {
            Some(domain) if domain.state == DomainState::Rebooting => {
                guest.boot(&self.networks, false).await
            }
            _ => Ok(()),
        }
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<Uuid, SharedGuest>> {
        self.guests.lock()
    }
}
