//! Status reports for the node and its pools.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_base::task::spawn;
use novacron_driver::Hypervisor;
use novacron_host::zfs::ArcLimits;
use novacron_model::cluster::condition;
use novacron_model::cluster::host::HostSystem;
use novacron_model::cluster::member::{DATA_ADDRESS, MemberRole};
use novacron_model::cluster::node::{HypervisorReport, NodeReport};
use novacron_model::network::host_nic::HostNic;
use novacron_model::storage::pool::{self, PoolNode, PoolUsage};
use novacron_model::{
    Error, Kind, Member, Node as NodeKind, Object, Pool as PoolKind, Result, Time, key,
};
use novacron_store::version::{
    DATA_NETWORK, ENCRYPTED_OVERLAY, HOST_OPERATIONS, HOST_PORT_POLICY, OVERLAY_EXCLUSION,
    REPORTED_BRIDGES, THIN_POOL_GEOMETRY, UPLINKS, ZFS_REPORTS,
};
use novacron_store::{Key, Selection, Snapshot, Watch, object};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use uuid::Uuid;

use crate::node::Node;
use crate::report;
use crate::storage::pool_probe::PoolProbe;
use crate::storage::volume_usage;

/// Free space that changed by less than 1 % of the total is not worth a commit.
const FREE_SPACE_DIVISOR: u64 = 100;
/// How long a pool may take to respond. A pool on a mount whose server is gone never does.
const TIMEOUT: Duration = Duration::from_secs(10);
/// From the start of the query, so that a slow write cannot make that time out.
const WRITE_TEST_TIMEOUT: Duration = Duration::from_secs(7);

/// Reading the node's addresses runs a program, and every node's changes wake this loop.
const ADDRESSES_MAX_AGE: Duration = Duration::from_secs(5);

const BRIDGES_MAX: usize = 256;

/// The facts that change while the daemon runs, and when they were read.
struct HostState {
    read_at: Instant,
    addresses: Vec<Ipv4Addr>,
    bridges: Vec<String>,
    nics: Vec<HostNic>,
    system: Option<HostSystem>,
    zfs_arc: Option<ArcLimits>,
    supports_wireguard: bool,
}

impl HostState {
    /// Reads the host's links, addresses and operating system state. If the NICs cannot be read,
    /// the result keeps those of `last_report`.
    async fn read(node: &Node, last_report: Option<&NodeReport>) -> Self {
        let network = &node.config.network;
        let nics = match network.uplinks() {
            Some(uplinks) => uplinks.nics().await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot read the host's NICs");
                last_report.map_or_default(|report| report.nics.clone())
            }),
            None => Vec::new(),
        };

        // A simulated node has no host commands, and none of this machine's memory.
        let mut zfs_arc = None;
        let mut system = None;
        if let Some(commands) = &node.config.host_commands {
            zfs_arc = ArcLimits::read(Path::new("/"));
            // The size of ZFS's cache (ARC) is stored only once the cluster's version has the
            // field.
            let reported_arc = if node.has_version(ZFS_REPORTS) { zfs_arc } else { None };
            system = Some(HostSystem {
                kernel: novacron_host::system::kernel_release(),
                reboot_reason: novacron_host::system::reboot_reason(),
                actions: commands.actions(),
                zfs_arc_bytes: reported_arc.map(ArcLimits::reserved),
            });
        }

        let addresses = network.node_addresses().await;
        Self {
            read_at: Instant::now(),
            addresses,
            bridges: network.host_bridges().await,
            nics,
            system,
            zfs_arc,
            supports_wireguard: network.supports_wireguard().await,
        }
    }

    /// Adds the facts that the cluster's version allows to the node's report.
    fn add_to_report(&self, node: &Node, report: &mut NodeReport) {
        report.addresses.clone_from(&self.addresses);
        report.remarks.extend(self.zfs_arc.and_then(ArcLimits::warning));

        if node.has_version(REPORTED_BRIDGES) {
            report.bridges = self.bridges.iter().take(BRIDGES_MAX).cloned().collect();
        }
        if node.has_version(UPLINKS) {
            report.nics.clone_from(&self.nics);
        }
        if node.has_version(HOST_OPERATIONS) {
            report.system.clone_from(&self.system);
        }
        if node.has_version(ENCRYPTED_OVERLAY) {
            report.supports_wireguard = self.supports_wireguard;
        }
    }
}

/// Unfinished usage queries, by pool uid. A query on a hung mount never returns, so each pool gets
/// at most one.
type UsageQueries = HashMap<Uuid, UsageQuery>;
type UsageQuery = AbortOnDropHandle<Result<PoolUsage>>;

/// Reports the node and its pools, periodically and whenever a node or pool changes. A failure is
/// retried with a back-off; it is normal until the node's object exists.
pub(crate) async fn run(node: Arc<Node>) {
    let started = node.now();
    let mut backoff = Backoff::new(Duration::from_millis(200), node.config.timing.usage);
    let mut subscriptions = watches(&node);
    let mut queries = UsageQueries::new();
    let mut probe = PoolProbe::default();
    let mut host_cache = None;

    while !node.shutdown.is_cancelled() {
        let result = report(&node, started, &mut queries, &mut probe, &mut host_cache).await;
        let delay = match result {
            Ok(()) => {
                backoff.reset();
                node.config.timing.usage
            }
            Err(error) => {
                tracing::debug!(%error, "node not reported yet");
                backoff.next_delay()
            }
        };

        let [nodes, pools] = &mut subscriptions;
        let event = tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = sleep(delay) => continue,
            changes = nodes.next() => changes,
            changes = pools.next() => changes,
        };
        match event {
            // The store has shut down.
            None => return,
            // Each round reads everything anyway, so only the watch position is lost.
            Some(Err(_)) => subscriptions = watches(&node),
            Some(Ok(_)) => {}
        }
    }
}

/// Watches nodes and pools from the current revision.
fn watches(node: &Node) -> [Watch; 2] {
    [NodeKind::KIND, PoolKind::KIND].map(|kind| {
        let prefix = format!("{kind}/");
        node.store.watch(Selection::Prefix(prefix), node.store.snapshot().revision())
    })
}

async fn report(
    node: &Arc<Node>,
    started: Time,
    queries: &mut UsageQueries,
    probe: &mut PoolProbe,
    host: &mut Option<HostState>,
) -> Result<()> {
    report_node(node, started, host).await?;
    report_pools(node, queries, probe).await?;
    volume_usage::sample(node).await
}

/// Stores the node's report and its address in the data network, each only if it has changed.
/// `started` is the agent's start time. `cache` keeps the host's state between calls, because
/// reading it runs a program.
async fn report_node(node: &Node, started: Time, cache: &mut Option<HostState>) -> Result<()> {
    let state = node.store.snapshot();
    let own = object::expect::<NodeKind>(&state, None, node.name())?;

    let mut report = node_report(node, started);
    if let Some(passthrough) = node.config.hypervisor.passthrough() {
        report.devices = passthrough.inventory().await;
    }

    // QEMU may have been updated since the daemon started.
    let qemu = &node.config.hypervisor;
    if let Some(version) = qemu.installed_version().await {
        let mut drivers = report.hypervisors.iter_mut();
        if let Some(entry) = drivers.find(|entry| entry.driver == qemu.capabilities().driver) {
            entry.version = version;
        }
    }

    let host = match cache.take() {
        Some(cached) if cached.read_at.elapsed() < ADDRESSES_MAX_AGE => cached,
        _ => HostState::read(node, own.status.report.as_ref()).await,
    };
    host.add_to_report(node, &mut report);
    *cache = Some(host);

    // This picks from the addresses just added to `report`, and may add a warning to it.
    report_data_address(node, &state, &mut report).await?;

    if own.status.report.as_ref() == Some(&report) {
        return Ok(());
    }
    let key = Key::from(key::object::<NodeKind>(None, node.name()));
    let mut txn = report::section(&state, &key, "report", &report)?;

    // What worked before a reboot has yet to be observed again.
    let has_booted = own.status.report.is_some_and(|old| old.boot_id != report.boot_id);
    if has_booted && !own.status.conditions.is_empty() {
        txn = txn.delete(key::section(key.as_str(), condition::SECTION));
    }
    commit(node, &key, txn).await
}

/// Stores the node's address in its data network in its `Member`, and adds a warning to `report` if
/// it has none.
///
/// A stored address that is gone is kept until another one appears, so that bulk data does not move
/// to the cluster's network whenever a link flaps.
async fn report_data_address(node: &Node, state: &Snapshot, report: &mut NodeReport) -> Result<()> {
    let member = object::get::<Member>(state, None, node.name())?;
    let Some(member) = member else { return Ok(()) };
    if !node.has_version(DATA_NETWORK) {
        return Ok(());
    }

    let subnet = node.config.host.data_network;
    let is_in_subnet = |address: &Ipv4Addr| subnet.is_some_and(|subnet| subnet.contains(*address));
    let present: Vec<Ipv4Addr> = report.addresses.iter().copied().filter(is_in_subnet).collect();
    if let Some(subnet) = subnet
        && present.is_empty()
    {
        report.remarks.push(format!("has no address in its data_network {subnet}"));
    }

    let stored = member.status.data_address;
    let address = match stored {
        Some(old) if is_in_subnet(&old) && (present.is_empty() || present.contains(&old)) => stored,
        _ => present.first().copied(),
    };
    if address == stored {
        return Ok(());
    }

    let key = Key::from(key::object::<Member>(None, node.name()));
    let txn = match address {
        Some(address) => report::section(state, &key, DATA_ADDRESS, &address)?,
        None => novacron_store::Txn::new().delete(key::section(key.as_str(), DATA_ADDRESS)),
    };
    commit(node, &key, txn).await?;
    tracing::info!(?address, "the node's address in the data network has changed");
    Ok(())
}

/// The part of the node's report that comes from its configuration and its drivers. The caller
/// fills in the fields that are left empty here. A field that the cluster's version lacks is unset.
fn node_report(node: &Node, started: Time) -> NodeReport {
    let host = &node.config.host;
    let host_ports = if node.has_version(HOST_PORT_POLICY) { host.ports.clone() } else { None };

    NodeReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        hostname: host.hostname.clone(),
        boot_id: host.boot_id.clone(),
        started,
        cpus: host.cpus,
        cpu_model: host.cpu_model.clone(),
        memory: host.memory,
        huge_pages: host.huge_pages,
        cells: host.cells.clone(),
        devices: Vec::new(),
        addresses: Vec::new(),
        bridges: Vec::new(),
        nics: Vec::new(),
        system: None,
        host_ports,
        lacks_packet_filter: !node.config.network.can_filter()
            && node.has_version(OVERLAY_EXCLUSION),
        supports_wireguard: false,
        hypervisors: node.drivers.enabled().into_iter().map(driver_report).collect(),
        remarks: host.remarks.clone(),
        simulated: host.simulated,
    }
}

fn driver_report(driver: &dyn Hypervisor) -> HypervisorReport {
    let driver = driver.capabilities();
    HypervisorReport {
        driver: driver.driver.to_owned(),
        version: driver.version.clone(),
        accelerator: driver.accelerator.clone(),
        reason: driver.reason.clone(),
        powers: driver.optional.iter().map(|capability| (*capability).to_owned()).collect(),
        lacks: driver.lacks.iter().map(|part| (*part).to_owned()).collect(),
        cpu: driver.cpu.clone(),
        machine_types: driver.machine_types.clone(),
    }
}

async fn report_pools(
    node: &Arc<Node>,
    queries: &mut UsageQueries,
    probe: &mut PoolProbe,
) -> Result<()> {
    let state = node.store.snapshot();
    let pools = object::list::<PoolKind>(&state, None);

    // A pool that cannot be decoded has not been deleted, and guests may be using it.
    if pools.len() == object::keys::<PoolKind>(&state, None).len() {
        node.close_pools(&pools).await;
    }

    let member = object::get::<Member>(&state, None, node.name())?;
    let is_witness = member.is_some_and(|member| member.spec.role == MemberRole::Witness);
    // A witness needs no thin pool and no SAN, and its error would hide those of the hosts.
    let is_for_hosts =
        |pool: &Object<PoolKind>| pool.spec.replication.is_some() || pool.spec.san.is_some();
    let pools = pools.iter().filter(|pool| !is_witness || !is_for_hosts(pool));

    // The queries run at once, so that several hung pools take no longer than one.
    for pool in pools.clone() {
        queries.entry(pool.meta.uid).or_insert_with(|| start_query(node, pool));
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut results = Vec::new();
    for pool in pools {
        results.push((pool, wait_for_query(pool, queries, deadline).await));
    }

    probe.record(node, &state, &results);
    for (pool, usage) in results {
        report_pool(node, &state, pool, usage, queries).await?;
    }
    Ok(())
}

/// Stores a pool's usage or its error if that has changed enough.
async fn report_pool(
    node: &Arc<Node>,
    state: &Snapshot,
    pool: &Object<PoolKind>,
    usage: Result<PoolUsage>,
    queries: &UsageQueries,
) -> Result<()> {
    // The paths to a SAN's LUN are read separately, so that a pool that fails reports them too.
    let paths = match node.pool_if_open(state, pool.name()).await {
        Some(open) => open.paths().await,
        None => Vec::new(),
    };
    let usage = usage.map(|usage| PoolUsage { paths: paths.clone(), ..usage });
    node.metrics.set_pool_usage(pool.meta.uid, usage.as_ref().ok().cloned());

    let old = pool.status.on(node.name());
    let is_san = pool.spec.san.is_some();

    // While a slow SAN login is retried, keep the stored error, which says more than a timeout.
    // Such a pool has no paths yet, and `wait_for_query` has left its timed-out query in `queries`.
    let is_logging_in = is_san && paths.is_empty() && queries.contains_key(&pool.meta.uid);
    if is_logging_in && old.is_some_and(|old| old.error.is_some()) {
        return Ok(());
    }

    // A pool that fails keeps its last known sizes.
    let mut usage = usage.unwrap_or_else(|error| PoolUsage {
        // Only a text is stored. A SAN's hint says what to check on the array, so it is included.
        error: Some(if is_san { error.with_hint() } else { error.message }),
        paths,
        ..old.cloned().unwrap_or_default()
    });
    // A field is stored only once the cluster's version has it.
    if let Some(mount) = &mut usage.mount
        && !node.has_version(ZFS_REPORTS)
    {
        mount.record_size_bytes = None;
    }
    if !node.has_version(THIN_POOL_GEOMETRY) {
        usage.geometry = None;
    }
    if old.is_some_and(|old| !should_report(old, &usage)) {
        return Ok(());
    }

    let key = Key::from(key::object::<PoolKind>(None, pool.name()));
    let section = format!("{}/{}", pool::NODES, node.name());
    let section_value = PoolNode { node: node.config.node.clone(), usage };
    let txn = report::section(state, &key, &section, &section_value)?;
    commit(node, &key, txn).await?;

    let was_failing = old.is_some_and(|old| old.error.is_some());
    match section_value.usage.error.as_deref() {
        Some(error) if !was_failing => tracing::warn!(pool = pool.name(), error, "the pool fails"),
        None if was_failing => tracing::info!(pool = pool.name(), "the pool works again"),
        _ => {}
    }
    Ok(())
}

fn start_query(node: &Arc<Node>, pool: &Object<PoolKind>) -> UsageQuery {
    let name = pool.name().to_owned();
    let span = node.span().clone();
    let node = node.clone();
    let write_test = pool.status.write_test;
    let mut passed_write_test = pool.status.on(node.name()).and_then(|old| old.passed_write_test);

    let query = async move {
        let write_deadline = Instant::now() + WRITE_TEST_TIMEOUT;
        let pool = node.pool(&node.store.snapshot(), &name).await?;
        let usage = pool.usage().await?;

        // A pool that takes no writes, such as a full one, is not lost. Nor is one that is slow to.
        if passed_write_test != write_test {
            match timeout_at(write_deadline, pool.test_write()).await {
                Ok(Ok(())) => passed_write_test = write_test,
                Ok(Err(error)) => tracing::warn!(pool = name, %error, "cannot write to the pool"),
                Err(_) => tracing::warn!(pool = name, "a write to the pool has timed out"),
            }
        }
        Ok(PoolUsage { passed_write_test, ..usage })
    };
    AbortOnDropHandle::new(spawn(query.instrument(span)))
}

/// Waits for a pool's usage. A query that times out stays in `queries` and keeps running. The next
/// round waits for it instead of starting another, so that queries do not pile up on a hung mount.
async fn wait_for_query(
    pool: &Object<PoolKind>,
    queries: &mut UsageQueries,
    deadline: Instant,
) -> Result<PoolUsage> {
    if let Some(query) = queries.get_mut(&pool.meta.uid)
        && let Ok(result) = timeout_at(deadline, query).await
    {
        queries.remove(&pool.meta.uid);
        let aborted = |error| Error::internal(format!("the pool usage query was aborted: {error}"));
        return result.map_err(aborted)?;
    }

    let storage = match pool.spec.kind {
        pool::PoolKind::Rbd => "the Ceph cluster",
        pool::PoolKind::San => "the LUN",
        _ => "its disk",
    };
    let location = pool.spec.path.as_deref().unwrap_or(storage);
    Err(Error::unavailable(format!("{location} is not responding")))
}

fn should_report(old: &PoolUsage, new: &PoolUsage) -> bool {
    let free_changed = old.free.0.abs_diff(new.free.0) > old.total.0 / FREE_SPACE_DIVISOR;
    free_changed
        || old.is_full() != new.is_full()
        || old.total != new.total
        || old.path != new.path
        || old.error != new.error
        || old.mount != new.mount
        || old.paths != new.paths
        || old.geometry != new.geometry
        || old.passed_write_test != new.passed_write_test
}

/// Stores a report, also on a full disk. The scheduler learns of that disk from the pool's report,
/// which a round reaches only after the node's own have been stored.
async fn commit(node: &Node, key: &Key, txn: novacron_store::Txn) -> Result<()> {
    node.commit(txn.allow_when_store_full()).await.map_err(|error| {
        report::warn(key, &error);
        Error::unavailable(error.to_string())
    })
}

#[cfg(test)]
mod tests {
    use novacron_model::Bytes;

    use super::*;

    #[test]
    fn free_space_change_of_one_percent_is_not_reported() {
        let usage =
            |free| PoolUsage { total: Bytes(1000), free: Bytes(free), ..PoolUsage::default() };
        assert!(!should_report(&usage(500), &usage(490)));
        assert!(should_report(&usage(500), &usage(489)));
        let broken = PoolUsage { error: Some("gone".into()), ..usage(500) };
        assert!(should_report(&usage(500), &broken));
    }
}
