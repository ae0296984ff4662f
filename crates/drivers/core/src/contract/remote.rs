//! The contract of drivers for remote hypervisors. A gateway repeats operations after a takeover,
//! so each one that promises to be idempotent is called twice.

use novacron_model::Bytes;
use novacron_model::compute::driver::{Capability, Driver};
use novacron_model::compute::hypervisor::inventory::{PowerState, VmInfo};
use novacron_model::compute::vm::Firmware;

use crate::remote::{Changes, NewVm, PowerAction, RemoteHypervisor};

/// Takes one new VM through its lifecycle. Migration needs a hypervisor with two hosts.
pub async fn remote_vm_lifecycle(driver: &dyn RemoteHypervisor, kind: Driver) {
    assert_eq!(driver.cloning().is_some(), kind.supports(Capability::Clone));
    assert_eq!(driver.snapshots().is_some(), kind.supports(Capability::Snapshots));
    assert_eq!(driver.migration().is_some(), kind.supports(Capability::Migration));
    let inventory = driver.changes().await.expect("the first inventory");
    assert!(inventory.complete);
    let new = NewVm {
        name: "contract".to_owned(),
        host: inventory.hosts[0].id.clone(),
        cpus: 1,
        memory: Bytes::mib(256),
        firmware: Firmware::Bios,
        disks: vec![Bytes::gib(1)],
        networks: Vec::new(),
        datastore: None,
    };

    let id = driver.create(&new).await.expect("create");
    assert_eq!(driver.create(&new).await.expect("create again"), id);
    let created = read(driver, &id).await;
    assert_eq!((created.power, created.disks[0].size), (PowerState::Stopped, new.disks[0]));
    wait_for_change(driver, |changes| changes.vms.iter().any(|vm| vm.id == id)).await;

    driver.resize(&id, 2, Bytes::mib(512)).await.expect("resize");
    for (action, power) in [
        (PowerAction::On, PowerState::Running),
        (PowerAction::Pause, PowerState::Paused),
        (PowerAction::On, PowerState::Running),
        (PowerAction::Reset, PowerState::Running),
        (PowerAction::Off, PowerState::Stopped),
    ] {
        driver.power(&id, action).await.expect("change the power state");
        let vm = read(driver, &id).await;
        assert_eq!((vm.power, vm.cpus, vm.memory), (power, 2, Bytes::mib(512)), "{action:?}");
        assert_eq!(vm.uuid, created.uuid);
    }
    optional_operations(driver, &id, &new, &inventory).await;
    // The govmomi simulator panics if a VM is deleted before its last change has been read.
    wait_for_change(driver, |changes| changes.vms.iter().any(|vm| vm.id == id)).await;

    driver.delete(&id).await.expect("delete");
    driver.delete(&id).await.expect("delete again");
    assert_eq!(driver.vm(&id).await.expect("read a deleted VM"), None);
    wait_for_change(driver, |changes| {
        changes.removed.contains(&id)
            || (changes.complete && changes.vms.iter().all(|vm| vm.id != id))
    })
    .await;
    driver.close().await;
}

/// Checks snapshots, migration and cloning on a stopped VM, as far as the driver offers them.
async fn optional_operations(
    driver: &dyn RemoteHypervisor,
    id: &str,
    new: &NewVm,
    inventory: &Changes,
) {
    if let Some(snapshots) = driver.snapshots() {
        for _ in 0..2 {
            snapshots.create_snapshot(id, "first", "").await.expect("create a snapshot");
        }
        snapshots.restore_snapshot(id, "first").await.expect("restore");
        assert_eq!(read(driver, id).await.power, PowerState::Stopped);
        snapshots.delete_snapshot(id, "first").await.expect("delete the snapshot");
        snapshots.restore_snapshot(id, "first").await.expect_err("only one was created");
        snapshots.delete_snapshot(id, "first").await.expect("delete it again");
    }

    if let Some(migration) = driver.migration() {
        let target = &inventory.hosts[1].id;
        migration.migrate(id, target).await.expect("migrate");
        assert_eq!(read(driver, id).await.host, *target);
    }

    if let Some(cloning) = driver.cloning() {
        let new = NewVm { name: "contract-copy".to_owned(), ..new.clone() };
        let copy = cloning.clone_vm(id, &new).await.expect("clone");
        assert_ne!(copy, id);
        assert_eq!(cloning.clone_vm(id, &new).await.expect("clone again"), copy);
        driver.delete(&copy).await.expect("delete the clone");
    }
}

async fn read(driver: &dyn RemoteHypervisor, id: &str) -> VmInfo {
    driver.vm(id).await.expect("read the VM").expect("the VM exists")
}

async fn wait_for_change(driver: &dyn RemoteHypervisor, is_expected: impl Fn(&Changes) -> bool) {
    for _ in 0..10 {
        if is_expected(&driver.changes().await.expect("read the changes")) {
            return;
        }
    }
    panic!("the change was not reported");
}
