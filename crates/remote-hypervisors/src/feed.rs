//! Follows a hypervisor's inventory, copies it into the store, and detects loss of contact.

use std::collections::BTreeSet;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_control::compute::hypervisor::inventory::{Inventory, Mirror, stored_vms};
use novacron_control::compute::hypervisor::{COUNTERPART_INDEX, VMS_INDEX};
use novacron_driver::remote::{Changes, RemoteConnector};
use novacron_model::compute::hypervisor::discovered::object_name;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::{Code, Error, Result};
use novacron_store::Snapshot;
use tokio::time::sleep;
use tracing::warn;

use crate::session::{Contact, Session};

/// Discovered VMs per transaction.
const BATCH: usize = 200;
/// Hosts and VMs together.
const OBJECTS_MAX: usize = 20_000;
const TEXT_CHARS_MAX: usize = 256;
const DEVICES_MAX: usize = 64;

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// Hypervisors lock an account after a few failed logins, and listing too large an inventory is
/// expensive. A change of the spec retries at once.
const REJECTED_RETRY: Duration = Duration::from_mins(15);

/// Copies each change of the inventory into the store, and records a loss of contact. Never
/// returns.
pub(crate) async fn run(session: &Session) {
    // The IDs of the VMs whose stored copy may be out of date.
    let mut stale = BTreeSet::new();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut failed_before = true;

    loop {
        let error = match receive(session, &mut stale).await {
            Ok(()) => {
                backoff.reset();
                failed_before = false;
                if let Err(error) = publish(session, &mut stale).await {
                    warn!(%error, hypervisor = session.name(), "cannot store the inventory");
                }
                continue;
            }
            Err(error) => error,
        };

        let is_rejected = matches!(error.code, Code::Unauthenticated | Code::TooLarge);
        // One broken connection or expired session is not a loss of contact.
        if !std::mem::replace(&mut failed_before, true) && !is_rejected {
            continue;
        }

        while let Err(error) = report_unreachable(session, &error).await {
            warn!(%error, hypervisor = session.name(), "cannot record the loss of contact");
            sleep(RETRY_MIN).await;
        }
        sleep(if is_rejected { REJECTED_RETRY } else { backoff.next_delay() }).await;
    }
}

/// Waits for changes and applies them to the session's view. Adds the IDs to store again to
/// `stale`.
async fn receive(session: &Session, stale: &mut BTreeSet<String>) -> Result<()> {
    if session.driver.get().is_none() {
        let driver = session.service.connector.connect(&session.hypervisor.spec).await?;
        session.driver.get_or_init(|| driver);
    }

    let changes = session.connected_driver()?.changes().await?;
    if changes.hosts.len() + changes.vms.len() > OBJECTS_MAX {
        // In this session, the feed would report only changes to the listing that is dropped here.
        session.connected_driver()?.close().await;
        let message = format!("the inventory has more than {OBJECTS_MAX} hosts and VMs");
        return Err(Error::new(Code::TooLarge, message).hint("limit what its user can see"));
    }

    // Stored VMs may have been removed while there was no contact.
    if changes.complete && session.view().contact != Contact::Reachable {
        let stored = stored_vms(&session.service.store.snapshot(), session.name());
        stale.extend(stored.into_iter().map(|vm| vm.id));
    }

    let is_check_due = changes.complete || session.view().inventory.datastore_error.is_some();
    apply(&mut session.view().inventory, changes, stale);
    if is_check_due {
        // The hypervisor stays usable if its user may not read the datastores.
        match datastore_error(session).await {
            Ok(error) => session.view().inventory.datastore_error = error,
            Err(error) => warn!(%error, hypervisor = session.name(), "cannot list the datastores"),
        }
    }
    Ok(())
}

/// Why the datastore in the spec cannot be used for new VMs.
async fn datastore_error(session: &Session) -> Result<Option<Error>> {
    let Some(wanted) = &session.hypervisor.spec.datastore else { return Ok(None) };
    let names = session.connected_driver()?.datastores().await?;
    let Some(names) = names.filter(|names| !names.contains(wanted)) else { return Ok(None) };

    let mut known = names.join(", ");
    clean(&mut known);
    let hint = if known.is_empty() {
        "check that its user may see the datastores".to_owned()
    } else {
        format!("choose from {known}")
    };
    let message = format!("hypervisor \"{}\" has no datastore \"{wanted}\"", session.name());
    Ok(Some(Error::invalid("spec.datastore", message).hint(hint)))
}

/// Merges changes into the inventory. Adds the IDs of changed VMs and removed objects to `stale`.
fn apply(inventory: &mut Inventory, mut changes: Changes, stale: &mut BTreeSet<String>) {
    if changes.complete {
        let listed: BTreeSet<&String> = changes.vms.iter().map(|vm| &vm.id).collect();
        changes.removed = inventory.vms.keys().filter(|id| !listed.contains(id)).cloned().collect();
        inventory.hosts.clear();
    }

    if !changes.product.is_empty() {
        clean(&mut changes.product);
        inventory.product = changes.product;
    }

    for id in changes.removed {
        inventory.hosts.remove(&id);
        inventory.vms.remove(&id);
        stale.insert(id);
    }

    for mut host in changes.hosts {
        for text in [&mut host.id, &mut host.name, &mut host.cpu_model] {
            clean(text);
        }
        inventory.hosts.insert(host.id.clone(), host);
    }

    for vm in changes.vms.into_iter().map(cleaned) {
        if inventory.vms.get(&vm.id) != Some(&vm) {
            stale.insert(vm.id.clone());
            inventory.vms.insert(vm.id.clone(), vm);
        }
    }
}

/// Bounds what a hypervisor, or a guest through it, can put into the store and onto a terminal.
pub(crate) fn cleaned(mut vm: VmInfo) -> VmInfo {
    vm.disks.truncate(DEVICES_MAX);
    vm.nics.truncate(DEVICES_MAX);
    vm.other_devices.truncate(DEVICES_MAX);
    vm.addresses.retain(|address| address.parse::<std::net::IpAddr>().is_ok());
    vm.addresses.truncate(DEVICES_MAX);

    let disks = vm.disks.iter_mut().flat_map(|disk| [&mut disk.path, &mut disk.controller]);
    let nics = vm.nics.iter_mut().flat_map(|nic| [&mut nic.network, &mut nic.mac, &mut nic.model]);
    let own = [&mut vm.id, &mut vm.uuid, &mut vm.name, &mut vm.host, &mut vm.os];
    for text in disks.chain(nics).chain(own) {
        clean(text);
    }
    vm
}

fn clean(text: &mut String) {
    *text = text.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX).collect();
}

async fn publish(session: &Session, stale: &mut BTreeSet<String>) -> Result<()> {
    let ids: Vec<String> = stale.iter().cloned().collect();
    for batch in ids.chunks(BATCH) {
        session
            .commit(|state| mirror(session, state).vms(&session.view().inventory, batch))
            .await?;
    }
    session.commit(|state| mirror(session, state).reachable(&session.view().inventory)).await?;
    stale.clear();

    let current = session.service.store.snapshot();
    let manager =
        |id: &String| current.indexed(COUNTERPART_INDEX, &object_name(session.name(), id), "");
    let keys: Vec<_> = ids.iter().flat_map(manager).collect();
    session.enqueue(keys);

    set_contact(session, Contact::Reachable);
    Ok(())
}

async fn report_unreachable(session: &Session, error: &Error) -> Result<()> {
    set_contact(session, Contact::Unreachable);
    // The TLS library puts this before the message of a certificate verifier.
    let message = error.message.replace("unexpected error: ", "");
    let error = Error { message, ..error.clone() };
    session.commit(|state| mirror(session, state).unreachable(&error)).await
}

/// Reconciles all VMs if the contact has changed.
fn set_contact(session: &Session, contact: Contact) {
    let before = std::mem::replace(&mut session.view().contact, contact);
    if before != contact {
        session.enqueue(session.service.store.snapshot().indexed(VMS_INDEX, session.name(), ""));
    }
}

fn mirror<'a>(session: &'a Session, state: &'a Snapshot) -> Mirror<'a> {
    let hypervisor = &session.hypervisor;
    let fresh_uid = session.service.fresh_uid;
    Mirror { state, hypervisor, now: session.now(), fresh_uid }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vm(id: &str, name: &str) -> VmInfo {
        VmInfo { id: id.into(), name: name.into(), ..VmInfo::default() }
    }

    #[test]
    fn a_complete_listing_marks_only_changed_and_removed_vms() {
        let (mut inventory, mut stale) = (Inventory::default(), BTreeSet::new());
        let listing = |vms| Changes { complete: true, vms, ..Changes::default() };
        apply(&mut inventory, listing(vec![vm("1", "a"), vm("2", "b"), vm("3", "c")]), &mut stale);
        stale.clear();
        apply(&mut inventory, listing(vec![vm("1", "a"), vm("2", "new\x1b")]), &mut stale);
        assert_eq!(stale, BTreeSet::from(["2".to_owned(), "3".to_owned()]));
        assert_eq!(inventory.vms.into_values().collect::<Vec<_>>(), [vm("1", "a"), vm("2", "new")]);
    }
}
