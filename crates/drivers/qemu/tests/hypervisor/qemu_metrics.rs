//! CPU and disk metrics of a real guest.

use std::time::Duration;

use novacron_driver::Handle;
use novacron_driver::Metrics;
use novacron_driver::contract::{self, Fixture};
use novacron_model::monitoring::metrics::Counters;
use novacron_model::units::Bytes;

use super::qemu_guests::{micro, run_in, wait_for_agent, wait_for_boot};

#[tokio::test]
async fn counters_reflect_guest_cpu_and_disk_load() {
    let (qemu, mut machine) = micro();
    machine.drives = qemu.machine().drives;
    let driver = qemu.driver().await;
    let handle = contract::start(&*driver, &machine).await;
    wait_for_boot(&*driver, &handle, machine.uid, "micro guest is up", 1).await;
    wait_for_agent(&*driver, &handle).await;
    let (agent, metrics) = (driver.guest_agent().unwrap(), driver.metrics().unwrap());
    let before = contract::eventually("counters of disks", async || {
        Some(totals(metrics, &handle).await).filter(|totals| totals.disk.is_some())
    })
    .await;
    assert_eq!(before.network, None, "QEMU does not count traffic on user networks");
    assert!(before.memory.is_some_and(|memory| memory > Bytes::mib(16)), "{before:?}");
    let spin = "while :; do :; done </dev/null >/dev/null 2>&1 &";
    run_in(agent, &handle, &["/bin/sh", "-c", spin]).await;
    contract::eventually("CPU time of the loop", async || {
        let used = totals(metrics, &handle).await.cpu?.checked_sub(before.cpu?)?;
        (used > Duration::from_secs(2)).then_some(())
    })
    .await;
    let write = "dd if=/dev/zero of=/dev/vda bs=64k count=64 && sync";
    let done = run_in(agent, &handle, &["/bin/sh", "-c", write]).await;
    assert_eq!(done.exit_code, 0, "{}", String::from_utf8_lossy(&done.stderr));
    contract::eventually("write counters", async || {
        let (after, before) = (totals(metrics, &handle).await.disk?, before.disk?);
        let (bytes, writes) = (after.written - before.written, after.writes - before.writes);
        (bytes >= 4 << 20 && writes > 0).then_some(())
    })
    .await;
    contract::cleanup(&*driver, &handle).await;
}

async fn totals(metrics: &dyn Metrics, handle: &Handle) -> Counters {
    metrics.totals(handle).await.unwrap().expect("the guest runs")
}
