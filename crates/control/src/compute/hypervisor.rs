//! Remote hypervisors: admission, and the choice of the gateway node.
//!
//! The gateway is a member with a replica, because only those can decrypt the password. It is
//! replaced once its node lease has expired. Each of its transactions requires that the `gateway`
//! section is unchanged, so a replaced gateway can no longer write.

pub(crate) mod alerts;
pub mod inventory;

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::hypervisor::{
    HypervisorGateway, HypervisorSpec, HypervisorStatus, RemoteHost,
};
use novacron_model::request::Draft;
use novacron_model::{
    DiscoveredVm, Error, Hypervisor, Level, Member, Name, Node, Object, Result, Seconds, Time, Vm,
    key,
};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, check_immutable, display_keys, first_name,
    require_unchanged, require_unchanged_record,
};
use crate::cluster::data_key::key_holders;
use crate::cluster::health::HEALTH;
use crate::events::{self, CONTROL, EventDraft};
use crate::plan::Plan;
use crate::storage::storage_placement::{is_awaited, is_witness};
use crate::tls_trust;

/// Status section with the gateway node.
pub const GATEWAY: &str = "gateway";
/// Status section of a node or VM on a remote hypervisor.
pub(crate) const REMOTE: &str = "remote";
const CONNECTION: &str = "connection";

/// Index of the managed VMs by hypervisor name, on their spec.
pub const VMS_INDEX: &str = "hypervisor";
/// Index of the managed VMs by the name of their discovered VM, on `vm#remote`.
pub const COUNTERPART_INDEX: &str = "counterpart";
/// Index of the nodes by hypervisor name, on `node#remote`.
const HOSTS_INDEX: &str = "host-of";

const TEXT_BYTES_MAX: usize = 256;
const LIST_MAX: usize = 256;
/// How often a hypervisor without a usable gateway is reconsidered.
const NO_NODE_RETRY: Seconds = Seconds(5);

impl Resource for Hypervisor {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let mut spec = draft.spec;
        resolve_spec(request, &mut spec, None)?;

        let hypervisor = Object::<Self> { meta, spec, status: HypervisorStatus::default() };
        request.put_new(&mut txn, &hypervisor, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        check_immutable(old, &new)?;
        resolve_spec(request, &mut new.spec, Some(&old.spec))?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// Removes a remote hypervisor with the objects that mirror its inventory: the nodes for its
    /// hosts, and its discovered VMs. Fails while it runs VMs that this cluster manages. Nothing on
    /// the hypervisor changes.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let state = request.state;
        let name = old.name();
        let managed = state.indexed(VMS_INDEX, name, "");
        if !managed.is_empty() {
            let message = format!("hypervisor \"{name}\" still runs {}", display_keys(&managed));
            let hint = format!(
                "delete them, or keep them there, as with `novacron hypervisor release {name} {}` \
                 in the VM's project",
                first_name(&managed)
            );
            return Err(Error::conflict(message).hint(hint));
        }

        let unused = Precondition::NoIndex(VMS_INDEX.to_owned(), name.to_owned());
        let mut txn = Txn::new().require(unused);
        // The node that mirrors the inventory writes this section with every change, so a host or
        // VM that it adds meanwhile fails this commit and is not left behind.
        require_unchanged_record(&mut txn, state, &section_key(name, CONNECTION));

        let prefix = discovered_prefix(name);
        txn.deletes.extend(state.scan(&prefix, &prefix).map(|record| record.key.clone()));
        for (node, _) in hosts(state, name) {
            object::remove(&mut txn, state, None, &node);
        }
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

impl Resource for DiscoveredVm {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::unsupported("discovered VMs cannot be created directly"))
    }

    fn complete(state: &Snapshot, discovered: &mut Object<Self>) {
        discovered.status.managed_as = manager(state, discovered.name()).map(|vm| vm.reference());
    }
}

/// Validates the spec, and normalizes its TLS fingerprint and encrypts its password in place. In an
/// update, `old` is the stored spec. Its password is kept only for the same URL and TLS trust, so
/// that an editor of the spec cannot have it sent to another server.
fn resolve_spec(
    request: &Request<'_>,
    spec: &mut HypervisorSpec,
    old: Option<&HypervisorSpec>,
) -> Result<()> {
    if !spec.kind.is_remote() {
        return Err(Error::invalid("spec.kind", "the kind must be vsphere or hyperv"));
    }
    check_url(&spec.url)?;
    check_text("spec.user", &spec.user)?;

    if let Some(datastore) = &spec.datastore {
        check_text("spec.datastore", datastore)?;
    }
    for network in &spec.networks {
        check_text("spec.networks", network)?;
    }
    if spec.networks.len().max(spec.projects.len()) > LIST_MAX {
        let message = format!("a hypervisor has at most {LIST_MAX} networks and projects");
        return Err(Error::invalid("spec", message));
    }

    tls_trust::check(spec.fingerprint.as_mut(), spec.ca.as_deref())?;
    encrypt_password(request, spec, old)
}

/// Encrypts a new password, or keeps the stored one if the server is the same.
fn encrypt_password(
    request: &Request<'_>,
    spec: &mut HypervisorSpec,
    old: Option<&HypervisorSpec>,
) -> Result<()> {
    // An editor of the spec must not be able to send the stored password to another server.
    let is_same_server = |old: &&HypervisorSpec| {
        old.url == spec.url && old.fingerprint == spec.fingerprint && old.ca == spec.ca
    };
    let existing = old.filter(is_same_server).and_then(|old| old.password.clone());

    let field = "spec.password";
    let hint =
        "enter the password (CLI: --password-stdin), also when the URL or the certificate changes";
    spec.password =
        request.secret(field, spec.password.take(), existing).map_err(|error| error.hint(hint))?;
    if spec.password.is_none() {
        return Err(Error::invalid(field, "the password is required").hint(hint));
    }
    Ok(())
}

fn check_url(url: &str) -> Result<()> {
    let is_alphanumeric_or = |text: &str, extra: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(c))
    };
    let rest = url.strip_prefix("https://").unwrap_or_default();
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));

    let is_valid_host = !host.is_empty() && is_alphanumeric_or(host, ".-_:[]");
    let is_valid_path = is_alphanumeric_or(path, "-_/");
    if url.len() <= TEXT_BYTES_MAX && is_valid_host && is_valid_path {
        return Ok(());
    }
    Err(Error::invalid("spec.url", "the URL must have the form https://HOST[:PORT][/PATH]")
        .hint("such as https://vcenter.example.com"))
}

fn check_text(field: &str, text: &str) -> Result<()> {
    if (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control) {
        return Ok(());
    }
    let message = format!("{field} must be 1 to {TEXT_BYTES_MAX} bytes without control characters");
    Err(Error::invalid(field, message))
}

/// Refuses an operation that needs the node's daemon.
pub fn check_local(node: &Object<Node>) -> Result<()> {
    let Some(remote) = &node.status.remote else { return Ok(()) };
    let message = format!(
        "driver {} does not support this operation on node \"{}\"",
        remote.driver,
        node.name()
    );
    Err(Error::unsupported(message)
        .hint(format!("use the tools of hypervisor \"{}\"", remote.hypervisor)))
}

/// The key of a status section of a hypervisor.
pub fn section_key(hypervisor: &str, section: &str) -> String {
    key::section(&key::object::<Hypervisor>(None, hypervisor), section)
}

fn discovered_prefix(hypervisor: &str) -> String {
    key::object::<DiscoveredVm>(None, &format!("{hypervisor}."))
}

/// The nodes that stand for a hypervisor's hosts.
pub fn hosts(state: &Snapshot, hypervisor: &str) -> Vec<(Object<Node>, RemoteHost)> {
    let nodes = object::indexed::<Node>(state, HOSTS_INDEX, hypervisor).into_iter();
    nodes.filter_map(|node| node.status.remote.clone().map(|remote| (node, remote))).collect()
}

/// The VM that manages the discovered VM with this name.
pub(crate) fn manager(state: &Snapshot, discovered: &str) -> Option<Object<Vm>> {
    object::indexed::<Vm>(state, COUNTERPART_INDEX, discovered).into_iter().next()
}

/// The keys of all hypervisors, whose gateways may change when a node does.
pub(crate) fn all(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<Hypervisor>(None);
    let keys = state.scan(&prefix, &prefix).map(|record| record.key.clone());
    keys.filter(|key| key.section().is_none()).collect()
}

/// Chooses the gateway of a remote hypervisor: the node that talks to it for the cluster. The
/// gateway is replaced only when it is no longer a candidate, such as when it is lost, or has no
/// replica of the store and so cannot decrypt the password.
pub(crate) fn plan(state: &Snapshot, hypervisor_key: &str, now: Time) -> Result<Plan> {
    let Some(hypervisor) = object::by_key::<Hypervisor>(state, hypervisor_key)? else {
        return Ok(Plan::default());
    };

    let candidates = gateway_candidates(state);
    let old = hypervisor.status.gateway.as_ref();
    if old.is_some_and(|old| candidates.iter().any(|candidate| candidate.node == old.node)) {
        return Ok(Plan::default());
    }

    // The first node that is ready, or else the first of all.
    let best = candidates.into_iter().min_by_key(|candidate| !candidate.is_ready);
    let Some(GatewayCandidate { node, .. }) = best else {
        return Ok(Plan::wake(now.plus(NO_NODE_RETRY)));
    };

    let mut txn = Txn::new();
    require_unchanged(&mut txn, None, &hypervisor);
    require_unchanged_record(&mut txn, state, &key::section(hypervisor_key, GATEWAY));
    if let Some(old) = old {
        // A gateway may call the hypervisor only while it holds its node lease, and a lost node has
        // none. If the old one returns first, this commit fails, so the two never act at once.
        let node_key = key::object::<Node>(None, old.node.as_str());
        require_unchanged_record(&mut txn, state, &key::section(&node_key, HEALTH));
        // A gateway that is no candidate only because it cannot be decoded still has its lease.
        object::by_key::<Node>(state, &node_key)?;
        object::get::<Member>(state, None, old.node.as_str())?;

        let name = hypervisor.name();
        let text = format!("node \"{node}\" took over hypervisor \"{name}\" from \"{}\"", old.node);
        let event = EventDraft {
            actor: CONTROL,
            level: Level::Warning,
            kind: "hypervisor.taken_over",
            object: Some(hypervisor.reference()),
            text,
        };
        events::note(&mut txn, now, event)?;
    }

    // Every transaction of a gateway requires that this section is unchanged, so the old one can no
    // longer write. The epoch counts takeovers, so that a node that is chosen again opens a new
    // session.
    let gateway = HypervisorGateway { node, epoch: old.map_or(1, |old| old.epoch + 1) };
    object::put_section(&mut txn, state, hypervisor_key, GATEWAY, &gateway, Vec::new())?;
    Ok(Plan::commit(txn))
}

struct GatewayCandidate {
    node: Name,
    is_ready: bool,
}

/// The members that can be gateways.
fn gateway_candidates(state: &Snapshot) -> Vec<GatewayCandidate> {
    let candidate = |name: &str| {
        // A node that cannot be decoded is no candidate.
        let node = object::get::<Node>(state, None, name).ok()?;
        let is_lost = node.as_ref().is_some_and(|node| node.status.is_lost());
        if is_lost || is_witness(state, name) || is_awaited(state, name) {
            return None;
        }

        let is_ready = node.is_some_and(|node| node.status.state == NodeState::Ready);
        Some(GatewayCandidate { node: Name::new(name).ok()?, is_ready })
    };
    key_holders(state).iter().filter_map(|member| candidate(member.name())).collect()
}
