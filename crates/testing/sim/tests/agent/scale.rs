//! Idle VMs cost their agent nothing.

use std::time::Duration;

use novacron_model::compute::vm::{Run, VmSpec, VmState};
use novacron_model::{Bytes, Vm};
use tokio::time::sleep;

use crate::fixture::{Fixture, spec};

const MANY: usize = 300;

#[tokio::test(start_paused = true)]
async fn idle_vms_have_no_actors() {
    let mut fixture = Fixture::new().await;
    for n in 0..MANY {
        let spec = VmSpec {
            run: Run::Stopped,
            memory: Bytes::mib(16),
            cpus: 1,
            disks: Vec::new(),
            ..spec()
        };
        // These exceed the machine's CPUs; unscheduled VMs need no actor either.
        fixture.user.create::<Vm>(&format!("vm-{n}"), spec).await.unwrap();
    }
    let stopped = |fixture: &Fixture| {
        let vms = novacron_store::object::list::<Vm>(
            &novacron_store::Store::snapshot(&*fixture.store),
            None,
        );
        vms.iter().filter(|vm| vm.status.state == VmState::Stopped).count()
    };
    fixture.wait_until("capacity to be used up", |fixture| stopped(fixture) >= 16 * 4).await;
    let agent = fixture.agent.clone().unwrap();
    fixture.wait_until("rest", |_| agent.active_actors() == 0).await;
    // A new daemon lists them all and finds nothing to do.
    fixture.kill_agent().await;
    fixture.start_agent();
    let agent = fixture.agent.clone().unwrap();
    for _ in 0..100 {
        sleep(Duration::from_millis(5)).await;
        assert_eq!(agent.active_actors(), 0);
    }
}
