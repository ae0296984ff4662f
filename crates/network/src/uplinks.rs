//! The links of this host's uplinks.
//!
//! ```text
//!  bridge mode    eno2 ─┬─ bond ncbID ─┬──────────────────── bridge ncsID ──── taps
//!                 eno3 ─┘              └─ VLAN nctID20 ───── bridge ncsID20 ── taps
//!
//!  macvtap mode   eno1, the host's own ─┬─────────────────── macvlan ncsID, macvtaps
//!                                       └─ VLAN nctID20 ──── macvlan ncsID20, macvtaps
//! ```
//!
//! A file holds the layout that is in effect, and a trial layout while a change is being verified.
//! It is written before any link changes. After a crash, the next daemon rolls a stored trial back.
//! The mode is stored too, so that a boot with a late DHCP lease cannot take the host's NIC.

mod build;
mod carriers;
mod health;
mod inventory;
mod layout;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_model::network::host_nic::HostNic;
use novacron_model::network::uplink::{BondMode, UplinkLink, UplinkMode};
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::carriers::{Carriers, LinkMonitor};
use self::inventory::Inventory;
use self::layout::Layout;
use crate::linux::io_failed;

const FILE: &str = "uplinks.json";

/// What the cluster wants of an uplink on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredUplink {
    pub name: String,
    pub uid: Uuid,
    pub settings: UplinkSettings,
    /// The tags of its networks. They take effect without a trial.
    pub vlans: BTreeSet<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkSettings {
    pub nics: Vec<String>,
    pub bond: Option<BondMode>,
    pub mtu: Option<u32>,
}

/// An uplink as it is on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedUplink {
    /// The desired settings are in effect.
    pub is_current: bool,
    /// Why they cannot be applied.
    pub obstacle: Option<String>,
    pub link: UplinkLink,
    /// Why `link` is not `up`.
    pub problem: Option<String>,
    pub mode: Option<UplinkMode>,
    pub nics: Vec<String>,
}

/// The stored state of one uplink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    uid: Uuid,
    applied: Option<Layout>,
    trial: Option<Layout>,
    vlans: BTreeSet<u16>,
    /// The NICs that the uplink has taken, as they were before.
    taken: BTreeMap<String, OriginalNic>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalNic {
    mtu: u32,
    is_up: bool,
}

/// The records of all uplinks, by name.
struct Records {
    path: PathBuf,
    all: BTreeMap<String, Record>,
}

impl Records {
    fn read(path: PathBuf) -> Result<Self> {
        let unreadable = |error: &dyn std::fmt::Display| {
            Error::unavailable(format!("cannot read {}: {error}", path.display()))
        };
        let all = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| unreadable(&error))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(unreadable(&error)),
        };
        Ok(Self { path, all })
    }

    /// Stores a record, or removes it.
    fn put(&mut self, name: &str, record: Option<&Record>) -> Result<()> {
        if self.all.get(name) == record {
            return Ok(());
        }

        let mut all = self.all.clone();
        all.remove(name);
        all.extend(record.map(|record| (name.to_owned(), record.clone())));

        let json = serde_json::to_vec(&all).map_err(|error| Error::internal(error.to_string()))?;
        AtomicFile::new(&self.path).write(json).map_err(|error| io_failed(&self.path, &error))?;
        self.all = all;
        Ok(())
    }

    /// Makes the links match a record. A NIC stays listed as taken until it has been released.
    fn build(&mut self, name: &str, mut record: Record) -> Result<()> {
        let layout = record.trial.as_ref().or(record.applied.as_ref());
        let owned = layout.map_or_default(Layout::owned_nics);
        if owned.iter().any(|nic| !record.taken.contains_key(nic)) {
            let inventory = Inventory::read()?;
            for nic in owned.iter().filter_map(|nic| inventory.get(nic)) {
                let original = OriginalNic { mtu: nic.mtu, is_up: nic.is_enabled() };
                record.taken.entry(nic.name.clone()).or_insert(original);
            }
        }

        // Stored before any link changes, so that the NICs can be given back after a crash.
        self.put(name, Some(&record))?;
        let mut taken = record.taken.clone();
        let built = build::converge(name, layout, &record.vlans, &mut taken);

        // A build that has failed may still have released NICs.
        record.taken = taken;
        self.put(name, Some(&record)).and(built)
    }

    fn remove(&mut self, name: &str) -> Result<()> {
        let Some(record) = self.all.get(name).cloned() else { return Ok(()) };
        self.build(name, Record { applied: None, trial: None, ..record })?;
        self.put(name, None)
    }

    /// Repairs the layout that is in effect, which undoes a trial, and reports the uplink's state.
    /// It does not apply changed settings.
    fn reconcile(&mut self, desired: &DesiredUplink) -> Result<ObservedUplink> {
        let name = desired.name.as_str();
        // An uplink that was created again under the same name must not inherit the old layout.
        if self.all.get(name).is_some_and(|record| record.uid != desired.uid) {
            self.remove(name)?;
        }

        let record = self.all.get(name).cloned();
        let record =
            record.map(|record| Record { trial: None, vlans: desired.vlans.clone(), ..record });
        let failure = record.clone().and_then(|record| self.build(name, record).err());
        let applied = record.and_then(|record| record.applied);

        let inventory = Inventory::read()?;
        let is_current = match &applied {
            Some(layout) => layout.settings == desired.settings,
            None => desired.settings.nics.is_empty(),
        };
        let obstacle = if is_current { None } else { self.plan(desired, &inventory).err() };
        let (link, problem) = match &applied {
            Some(layout) => health::assess(name, layout, &inventory, failure),
            None if is_current => (UplinkLink::Unused, None),
            None => (UplinkLink::Down, None),
        };

        let in_use = applied.filter(|layout| !layout.settings.nics.is_empty());
        Ok(ObservedUplink {
            is_current,
            obstacle: obstacle.map(|error| error.with_hint()),
            link,
            problem,
            mode: in_use.as_ref().map(|layout| layout.mode),
            nics: in_use.map_or_default(|layout| layout.settings.nics),
        })
    }

    fn plan(&self, desired: &DesiredUplink, inventory: &Inventory) -> Result<Layout> {
        if crate::privileges::missing_privilege().is_some() {
            return Err(Error::unsupported("uplinks need root (CAP_NET_ADMIN)"));
        }
        Layout::plan(desired, self.all.get(&desired.name), inventory)
    }

    fn begin_trial(&mut self, desired: &DesiredUplink) -> Result<()> {
        let inventory = Inventory::read()?;
        let layout = self.plan(desired, &inventory)?;

        let record = self.all.get(&desired.name).cloned().unwrap_or_default();
        let vlans = desired.vlans.clone();
        self.build(&desired.name, Record { uid: desired.uid, trial: Some(layout), vlans, ..record })
    }
}

/// Builds and repairs the uplinks of this host. Their links outlive the daemon.
#[derive(Clone)]
pub struct HostUplinks {
    path: PathBuf,
    lock: Arc<Mutex<()>>,
}

impl HostUplinks {
    pub fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE), lock: Arc::default() }
    }

    async fn with_records<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Records) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { path, lock } = self.clone();
        let task = spawn_blocking(move || {
            let _exclusive = lock.lock();
            work(&mut Records::read(path)?)
        });
        task.await.map_err(|error| Error::internal(format!("the uplink driver failed: {error}")))?
    }

    /// Builds the layouts that are in effect, and so undoes a trial. It needs no cluster.
    pub async fn restore(&self) -> Result<()> {
        self.with_records(|records| {
            let stored = records.all.clone().into_iter();
            let build = |(name, record): (String, Record)| {
                records.build(&name, Record { trial: None, ..record })
            };
            stored.map(build).fold(Ok(()), Result::and)
        })
        .await
    }

    /// Removes the links of all uplinks of a data directory.
    pub fn remove_all(data_dir: &Path) -> Result<()> {
        let mut records = Records::read(data_dir.join(FILE))?;
        let names: Vec<String> = records.all.keys().cloned().collect();
        names.iter().map(|name| records.remove(name)).fold(Ok(()), Result::and)
    }

    /// Repairs the layouts that are in effect, and removes the uplinks that are not listed. Returns
    /// the state of the others, in their order.
    pub async fn reconcile(
        &self,
        desired: Vec<DesiredUplink>,
    ) -> Result<Vec<Result<ObservedUplink>>> {
        self.with_records(move |records| {
            let mut deleted: Vec<String> = records.all.keys().cloned().collect();
            deleted.retain(|name| desired.iter().all(|uplink| uplink.name != *name));
            for name in deleted {
                if let Err(error) = records.remove(&name) {
                    tracing::warn!(%error, uplink = name, "cannot remove a deleted uplink");
                }
            }

            Ok(desired.iter().map(|uplink| records.reconcile(uplink)).collect())
        })
        .await
    }

    /// Applies new settings until the next [`Self::restore`] or [`Self::reconcile`].
    pub async fn begin_trial(&self, desired: DesiredUplink) -> Result<()> {
        self.with_records(move |records| records.begin_trial(&desired)).await
    }

    /// The state of a trial's links, and what is wrong with them.
    pub async fn assess_trial(&self, name: String) -> Result<(UplinkLink, Option<String>)> {
        self.with_records(move |records| {
            let trial = records.all.get(&name).and_then(|record| record.trial.as_ref());
            let trial = trial.ok_or_else(|| Error::internal("the uplink has no trial"))?;
            Ok(health::assess(&name, trial, &Inventory::read()?, None))
        })
        .await
    }

    /// Keeps the settings of a trial.
    pub async fn confirm_trial(&self, name: String) -> Result<()> {
        self.with_records(move |records| {
            let Some(mut record) = records.all.get(&name).cloned() else { return Ok(()) };
            record.applied = record.trial.take().or(record.applied);
            records.put(&name, Some(&record))
        })
        .await
    }

    /// The host's NICs, sorted by name.
    pub async fn nics(&self) -> Result<Vec<HostNic>> {
        let list = |records: &mut Records| {
            Ok(Inventory::read()?.nics(&records.all.keys().cloned().collect::<Vec<_>>()))
        };
        self.with_records(list).await
    }
}

#[async_trait]
impl LinkMonitor for HostUplinks {
    async fn carriers(&self) -> Result<Carriers> {
        let read = spawn_blocking(Carriers::read).await;
        read.map_err(|error| Error::internal(format!("cannot read the host's links: {error}")))?
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        crate::links::notifications().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot watch the host's links; they are checked periodically");
            Box::pin(futures::stream::pending())
        })
    }
}
