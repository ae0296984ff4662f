//! Hot-plug of CPUs, memory and NICs, including refusals and daemon crashes midway.

use std::time::Duration;

use novacron_control::Resource;
use novacron_model::compute::vm::{Nic, RestartPolicy, VmSpec};
use novacron_model::{Bytes, Object, Vm};
use tokio::time::sleep;
use uuid::Uuid;

use crate::fixture::Fixture;

/// CPUs, memory and the number of NICs.
type Size = (u32, Bytes, usize);

const BOOT: Size = (1, Bytes::mib(512), 1);
const GROWN: Size = (3, Bytes::gib(1), 3);

async fn resize(fixture: &Fixture, (cpus, memory, nics): Size) {
    let change = |request: &mut novacron_control::Request<'_>, old: &Object<Vm>| {
        let nics = Some(vec![Nic::default(); nics]);
        let spec = VmSpec { cpus, memory, nics, ..old.spec.clone() };
        Vm::update(request, old, Object { spec, ..old.clone() })
    };
    fixture.user.act::<Vm>("web", change).await.unwrap();
}

/// Waits until the guest, its reported hardware and its allocation all have this size.
async fn wait_for_size(fixture: &Fixture, guest: Uuid, size: Size) {
    let has_size = |fixture: &Fixture| {
        let hardware = fixture.runtime("web").hardware.unwrap();
        fixture.machine.world.size(guest) == Some(size)
            && (hardware.cpus, hardware.memory, hardware.nics.len()) == size
            && !hardware.is_changing()
            && fixture.vm("web").status.placement.unwrap().memory == size.1
    };
    fixture.wait_until("the new size", has_size).await;
    assert_eq!(fixture.vm("web").status.pending, []);
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_refuses_to_shrink_keeps_its_allocation_and_is_asked_again() {
    let fixture = Fixture::new().await;
    let web = fixture.launch("web", RestartPolicy::OnFailure).await;
    let pid = fixture.pid("web");
    resize(&fixture, GROWN).await;
    wait_for_size(&fixture, web, GROWN).await;

    fixture.machine.world.refuse_unplug(web, true);
    resize(&fixture, BOOT).await;
    fixture.wait_until("the refusals", |it| it.vm("web").status.pending.len() == 3).await;
    let status = fixture.vm("web").status;
    for pending in &status.pending {
        assert!(pending.reason.as_ref().unwrap().contains("did not release"), "{pending:?}");
    }
    assert_eq!(status.placement.unwrap().memory, GROWN.1);

    fixture.machine.world.refuse_unplug(web, false);
    wait_for_size(&fixture, web, BOOT).await;
    assert_eq!(fixture.pid("web"), pid);
}

#[tokio::test(start_paused = true)]
async fn a_resize_that_is_reverted_while_the_daemon_is_down_is_undone() {
    for millis in 0..80 {
        let mut fixture = Fixture::new().await;
        let web = fixture.launch("web", RestartPolicy::OnFailure).await;
        resize(&fixture, GROWN).await;
        sleep(Duration::from_millis(millis)).await;
        fixture.kill_agent().await;
        resize(&fixture, BOOT).await;
        sleep(Duration::from_secs(1)).await;
        let allocated = fixture.vm("web").status.placement.unwrap().memory;
        assert!(allocated >= fixture.machine.world.size(web).unwrap().1, "after {millis} ms");
        fixture.start_agent();
        wait_for_size(&fixture, web, BOOT).await;
    }
}
