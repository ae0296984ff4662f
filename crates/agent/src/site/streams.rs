//! Carries a connection from a source's node to its standby's node.
//!
//! ```text
//!  worker ─▶ replica ══ between the sites ══▶ gateway ─▶ the standby's node
//! ```
//!
//! Only replicas have a site's key. A source on a replica needs no first hop, and a standby on the
//! gateway no last one.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::site::replicated_vm::{self, ReplicatedVmRole, VmReplication};
use novacron_model::site::report::StreamTarget;
use novacron_model::{Code, Error, Member, Name, Object, Result, Vm};
use novacron_replication::{Receiver, TakenOver};
use novacron_store::object;
use tokio::io;
use tokio::time::timeout;
use uuid::Uuid;

use crate::cluster::rpc::{PeerRequest, frame};
use crate::compute::access::Duplex;
use crate::node::Node;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a standby's actor has to take a connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);
const RELAY_BUFFER_BYTES: usize = 256 << 10;

pub(super) async fn connect(node: &Node, section: &VmReplication) -> Result<Box<dyn Duplex>> {
    let VmReplication { site_uid, replication_id, vm_id, epoch, .. } = *section;
    let target = StreamTarget { replication_id, vm_id, epoch, supports_takeover_notice: true };
    if let Some(sites) = &node.config.sites {
        return sites.connect(site_uid, target).await;
    }

    let mut last_error = Error::unavailable("no node can connect to the other site");
    let members = object::list::<Member>(&node.store.snapshot(), None);
    for replica in members.iter().filter(|member| member.spec.replica) {
        let through_replica = async {
            let mut stream =
                call(node, replica.name(), PeerRequest::ToSite { site_uid, target }).await?;
            let answer: Result<()> = frame::read_json(&mut stream).await.map_err(relay_error)?;
            Ok::<_, Error>(answer.map(|()| stream))
        };
        match timeout(CONNECT_TIMEOUT, through_replica).await {
            Ok(Ok(Ok(stream))) => return Ok(stream),
            Ok(Ok(Err(error))) => last_error = error,
            // That replica is down, or is a witness.
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(last_error)
}

async fn call(node: &Node, peer: &str, request: PeerRequest) -> Result<Box<dyn Duplex>> {
    let mut stream = node.config.peers.call_for_data(&Name::new(peer)?).await?;
    frame::write_json(&mut stream, &request).await.map_err(relay_error)?;
    Ok(stream)
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn relay_error(error: io::Error) -> Error {
    Error::unavailable(format!("the connection between two nodes has failed: {error}"))
}

/// Connects a worker to the standby of one of its own VMs.
pub(crate) async fn relay_to_site(
    node: &Node,
    from: &Name,
    site_uid: Uuid,
    target: StreamTarget,
    mut connection: Box<dyn Duplex>,
) -> io::Result<()> {
    let connect = async {
        let (vm, section) = find_vm(node, site_uid, target)?;
        let is_source =
            matches!(section.role, ReplicatedVmRole::Source | ReplicatedVmRole::Finishing);
        let sites = node.config.sites.as_ref().filter(|_| is_source && node_of(&vm) == Some(from));
        let refusal = || Error::new(Code::Denied, "the node does not run this VM");
        sites
            .ok_or_else(refusal)?
            .connect(site_uid, StreamTarget { epoch: target.epoch.min(section.epoch), ..target })
            .await
    };

    match connect.await {
        Ok(stream) => {
            frame::write_json(&mut connection, &Ok::<(), Error>(())).await?;
            relay(connection, stream).await;
            Ok(())
        }
        Err(error) => frame::write_json(&mut connection, &Err::<(), Error>(error)).await,
    }
}

/// Either end reports a broken connection itself.
async fn relay(mut first: Box<dyn Duplex>, mut second: Box<dyn Duplex>) {
    let size = RELAY_BUFFER_BYTES;
    drop(io::copy_bidirectional_with_sizes(&mut first, &mut second, size, size).await);
}

/// Handles a connection that this node has accepted as a gateway.
pub(crate) async fn accept(
    node: Arc<Node>,
    site_uid: Uuid,
    target: StreamTarget,
    connection: Box<dyn Duplex>,
) {
    let pass_on = async {
        let standby = find_standby(&node, site_uid, target);
        let remote = standby.ok().and_then(|vm| node_of(&vm).cloned());
        let Some(remote) = remote.filter(|name| *name != node.config.node) else {
            return deliver(&node, site_uid, target, connection).await;
        };

        match call(&node, remote.as_str(), PeerRequest::FromSite { site_uid, target }).await {
            Ok(stream) => relay(connection, stream).await,
            Err(error) => Receiver::new(connection).fail(error).await,
        }
    };
    node.shutdown.run_until_cancelled(pass_on).await;
}

/// Handles a connection that a gateway has passed on. A worker cannot speak for a site.
pub(crate) async fn accept_relayed(
    node: &Node,
    from: &Name,
    site_uid: Uuid,
    target: StreamTarget,
    connection: Box<dyn Duplex>,
) {
    let member = object::get::<Member>(&node.store.snapshot(), None, from.as_str());
    if member.is_ok_and(|member| member.is_some_and(|member| member.spec.replica)) {
        deliver(node, site_uid, target, connection).await;
    }
}

/// Gives the connection to the actor of a standby on this node.
async fn deliver(node: &Node, site_uid: Uuid, target: StreamTarget, connection: Box<dyn Duplex>) {
    let reserve = async {
        let vm = find_standby(node, site_uid, target)?;
        let not_ready = || {
            let reason =
                vm.status.replication_report.as_ref().and_then(|report| report.error.as_ref());
            let reason =
                reason.or(vm.status.reason.as_ref()).map_or("it is being created", String::as_str);
            Error::unavailable(format!("the standby is not ready: {reason}"))
        };

        let channel = node.site_replication.find(vm.meta.uid).ok_or_else(not_ready)?;
        let permit = timeout(ACCEPT_TIMEOUT, channel.connections.clone().reserve_owned()).await;
        permit.ok().and_then(std::result::Result::ok).ok_or_else(not_ready)
    };

    let receiver = Receiver::new(connection);
    match reserve.await {
        Ok(permit) => drop(permit.send(receiver)),
        Err(error) => receiver.fail(error).await,
    }
}

fn find_standby(node: &Node, site_uid: Uuid, target: StreamTarget) -> Result<Object<Vm>> {
    let (vm, section) = find_vm(node, site_uid, target)?;
    if target.epoch < section.epoch {
        // The typed notice stops a guest, so only a site that runs the VM may send it.
        let taken_over = TakenOver { epoch: section.epoch };
        let is_source =
            matches!(section.role, ReplicatedVmRole::Source | ReplicatedVmRole::Finishing);
        if is_source && target.supports_takeover_notice {
            return Err(taken_over.into_error());
        }
        return Err(Error::conflict(taken_over.to_string()));
    }
    match section.role {
        ReplicatedVmRole::Standby => Ok(vm),
        ReplicatedVmRole::Diverged => {
            Err(Error::conflict("the other site has not discarded its unsent writes"))
        }
        _ => Err(Error::conflict("the other site's VM is not a standby")),
    }
}

fn find_vm(
    node: &Node,
    site_uid: Uuid,
    target: StreamTarget,
) -> Result<(Object<Vm>, VmReplication)> {
    let (index, value) = replicated_vm::index_row(site_uid, target.replication_id, target.vm_id);
    let vms = object::indexed::<Vm>(&node.store.snapshot(), &index, &value);
    let with_section = |vm: Object<Vm>| Some((vm.status.replication.clone()?, vm));
    let (section, vm) = vms
        .into_iter()
        .find_map(with_section)
        .ok_or_else(|| Error::conflict("the other site has not created the standby yet"))?;
    Ok((vm, section))
}

fn node_of(vm: &Object<Vm>) -> Option<&Name> {
    vm.status.placement.as_ref()?.node.as_ref()
}
