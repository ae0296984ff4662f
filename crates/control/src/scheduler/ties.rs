//! What ties a VM to nodes: its files, its networks, what its machine has, what its owner said.

use std::collections::BTreeSet;

use novacron_model::catalogue::ImageName;
use novacron_model::network::NetworkKind;
use novacron_model::project::PlacementPolicy;
use novacron_model::vm::{Firmware, On, VmSpec};
use novacron_model::{Bytes, Image, Name, Network, Object, Pool, Project, Result, Vm, Volume, key};
use novacron_store::{Snapshot, object};

use crate::admission::Home;
use crate::group::{self, Company};
use crate::journal::called;
use crate::{copying, index, migration, placing};

#[derive(Debug, Default)]
pub(crate) struct Ties {
    /// (`volume "data"`, its node): what the VM's own volumes are being copied from.
    pub(super) fixed: Vec<(String, Name)>,
    /// Volumes on pools of one node alone.
    pub local: Vec<Local>,
    /// (pool, node, bytes): what other VMs are bringing into the pools into which these are to come.
    pub(super) brought: Vec<(Name, Name, Bytes)>,
    /// Volumes that have no node yet, by family.
    pub(super) free: Vec<(String, Object<Volume>)>,
    /// Families of volumes that other nodes reach, too: they go where the VM goes.
    pub(super) follow: Vec<String>,
    /// The shared pools of all these.
    pub(super) pools: Vec<Object<Pool>>,
    /// For each image that other nodes would have to fetch, those that have it.
    pub(super) holders: Vec<BTreeSet<Name>>,
    /// Those that not every node has.
    pub(super) networks: Vec<Object<Network>>,
    /// What the machine has that some nodes cannot give, as they report it.
    pub(super) parts: Vec<&'static str>,
    pub(super) on: Option<On>,
    pub(super) companies: Vec<Company>,
    /// The project's.
    pub(super) policy: PlacementPolicy,
    /// Nodes that are out of the question, and why.
    pub barred: Vec<(Name, String)>,
}

/// A volume that other nodes do not reach.
#[derive(Debug)]
pub(crate) struct Local {
    pub volume: Object<Volume>,
    /// `volume "data"`
    pub(super) called: String,
    pub(super) node: Name,
    /// It comes along into this pool of the VM's next node. Without one the VM stays where it is.
    pub into: Option<Object<Pool>>,
}

/// What ties a VM to nodes that is moved: what lies on its node's own pools comes along, into pools of
/// the same names or into the one that is named.
pub(crate) fn moving(
    at: &Snapshot,
    home: &Home,
    vm: &Object<Vm>,
    into: Option<&Name>,
) -> Result<Ties> {
    let mut ties = ties(at, home, vm)?;
    for local in &mut ties.local {
        let pool = into.unwrap_or(&local.volume.spec.pool);
        local.into = object::get::<Pool>(at, None, pool.as_str())?;
    }
    let mut pools: Vec<&str> =
        ties.local.iter().filter_map(|local| Some(local.into.as_ref()?.name())).collect();
    pools.sort_unstable();
    pools.dedup();
    for pool in pools {
        ties.brought.extend(brought(at, vm, pool)?);
    }
    Ok(ties)
}

/// What the disks of other VMs hold that are on their way into a pool, by its node.
fn brought(at: &Snapshot, vm: &Object<Vm>, pool: &str) -> Result<Vec<(Name, Name, Bytes)>> {
    let prefix = key::prefix::<Vm>(None);
    let keys = at.index_keys(index::POOL, pool, &prefix);
    let under_way = keys
        .take_while(|key| key.as_str().starts_with(&prefix))
        .filter(|key| key.section() == Some(migration::MIGRATION));
    let mut found = Vec::new();
    for key in under_way {
        let Some(other) = object::by_key::<Vm>(at, key.family())? else { continue };
        let Some(migration) = other.status.migration.as_ref() else { continue };
        if other.meta.uid == vm.meta.uid {
            continue;
        }
        let home = Home::of(at, &other)?;
        for disk in migration.disks.iter().filter(|disk| migration.pool_of(disk).as_str() == pool) {
            let volume = object::get::<Volume>(at, Some(home.uid), disk.volume.as_str())?;
            let held = volume.and_then(|volume| volume.status.data).map(|data| data.used);
            let into = migration.pool_of(disk).clone();
            found.push((into, migration.to.clone(), held.unwrap_or_default()));
        }
    }
    Ok(found)
}

pub(crate) fn ties(at: &Snapshot, home: &Home, vm: &Object<Vm>) -> Result<Ties> {
    let project = object::expect::<Project>(at, None, home.name.as_str())?;
    let mut ties = Ties {
        parts: parts(&vm.spec),
        on: vm.spec.on.clone(),
        companies: group::companies(at, home, vm)?,
        policy: project.spec.placement,
        barred: unclean(vm),
        ..Ties::default()
    };
    let media = vm.spec.cdroms.iter().filter_map(|cdrom| cdrom.image.clone());
    let media = media.map(ImageName::from);
    let mut images: Vec<ImageName> = vm.spec.image.clone().into_iter().chain(media).collect();
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        if let Some(volume) = object::get::<Volume>(at, Some(home.uid), name.as_str())? {
            tie_volume(at, home, volume, &mut ties, &mut images)?;
        }
    }
    for name in vm.spec.nics.iter().flatten().filter_map(|nic| nic.network.as_ref()) {
        let network = object::get::<Network>(at, Some(home.uid), name.as_str())?;
        ties.networks.extend(network.filter(|network| network.spec.kind == NetworkKind::Bridge));
    }
    images.sort();
    images.dedup();
    for name in images {
        // One on a pool of a single node comes to whoever needs it.
        if let Some(image) = object::get::<Image>(at, Some(home.uid), name.as_str())? {
            match placing::shared(at, &image.spec.pool)? {
                Some(pool) => ties.pools.push(pool),
                None => ties.holders.push(holders(image)),
            }
        }
    }
    Ok(ties)
}

fn holders(image: Object<Image>) -> BTreeSet<Name> {
    let copies = image.status.copies.into_iter().filter(|copy| copy.ready.is_some());
    let first = image.status.location.map(|location| location.node);
    copies.map(|copy| copy.node).chain(first).collect()
}

/// Something of the VM may be there still, which would be taken for its guest.
fn unclean(vm: &Object<Vm>) -> Vec<(Name, String)> {
    let why = "it has yet to clean up after this VM";
    vm.status.left.iter().map(|left| (left.node.clone(), why.to_owned())).collect()
}

fn tie_volume(
    at: &Snapshot,
    home: &Home,
    volume: Object<Volume>,
    ties: &mut Ties,
    images: &mut Vec<ImageName>,
) -> Result<()> {
    let family = key::object::<Volume>(Some(home.uid), volume.name());
    let shared = placing::shared(at, &volume.spec.pool)?;
    if let Some(location) = &volume.status.location {
        if let Some(pool) = shared {
            ties.follow.push(family);
            ties.pools.push(pool);
        } else {
            let (called, node) = (called(&volume.reference()), location.node.clone());
            ties.local.push(Local { volume, called, node, into: None });
        }
        return Ok(());
    }
    ties.pools.extend(shared);
    if let Some(source) = copying::source(at, home, &volume)?
        && let Some(location) = &source.status.location
    {
        ties.fixed.push((called(&source.reference()), location.node.clone()));
    }
    images.extend(volume.spec.image.clone());
    ties.free.push((family, volume));
    Ok(())
}

fn parts(spec: &VmSpec) -> Vec<&'static str> {
    let firmware = match spec.firmware {
        Firmware::Bios => None,
        Firmware::Uefi => Some("uefi"),
        Firmware::UefiSecure => Some("uefi_secure"),
    };
    firmware.into_iter().chain(spec.tpm.then_some("tpm")).collect()
}
