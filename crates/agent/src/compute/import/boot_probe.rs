//! Watches a copy that boots for a test.
//!
//! A guest from VMware rarely has a QEMU guest agent or a serial console, so writes to its disks
//! count too: firmware, boot loaders and emergency shells write next to nothing.

use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::backup::boot_test::BootSignal;
use novacron_model::compute::bulk_import::job::{BootResult, UpSignal};
use novacron_model::task::step;
use novacron_model::{Seconds, Time};
use tokio::time::sleep;

use super::job::{Findings, Job};
use crate::backup::boot_test::{capture, probe_guest};
use crate::compute::vm::handle_of;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const WRITTEN_MIN: u64 = 1 << 20;
/// After its first writes, a guest gets this long to show more, and to fill its screen.
const SETTLE_TIME: Seconds = Seconds(30);

/// Waits until the guest of an imported VM shows that it has booted, or the test times out. The
/// result of a timeout has no `signal`.
///
/// Never returns for a guest that has exited; the controller ends such a test.
pub(super) async fn run(job: &Job) -> Findings {
    job.show(step::BOOT_TEST);

    let mut wrote_at: Option<Time> = None;
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some((handle, started)) = process(job) else { continue };

        let signal = probe_guest(&job.node, &handle).await.map(|signal| match signal {
            BootSignal::GuestAgent => UpSignal::GuestAgent,
            BootSignal::LoginPrompt => UpSignal::LoginPrompt,
        });
        let now = job.node.now();
        if wrote_at.is_none() && bytes_written(job, &handle).await >= WRITTEN_MIN {
            wrote_at = Some(now);
        }

        // A guest that has begun to write gets `SETTLE_TIME` to give a clearer sign.
        let timeout = started.plus(job.spec.boot_timeout);
        let end = match wrote_at {
            Some(time) => time.plus(SETTLE_TIME).min(timeout),
            None => timeout,
        };
        if signal.is_none() && now < end {
            continue;
        }

        // Disk writes are the weakest sign, and count only without another.
        let (signal, up_at) = match (signal, wrote_at) {
            (None, Some(time)) => (Some(UpSignal::DiskWrites), time),
            _ => (signal, now),
        };
        tracing::info!(vm = %job.entry.name, ?signal, "the boot test has ended");

        let screenshot = capture(&job.node, &handle).await;
        let boot = BootResult {
            tested_at: now,
            boot_ms: up_at.since(started),
            signal,
            has_screenshot: screenshot.is_some(),
        };
        return Findings { boot: Some(boot), screenshot, ..Findings::default() };
    }
}

/// The guest's process and its start time.
fn process(job: &Job) -> Option<(Handle, Time)> {
    let runtime = job.copy(&job.node.store.snapshot()).ok()?.status.runtime?;
    Some((handle_of(&runtime)?, runtime.started?))
}

async fn bytes_written(job: &Job, handle: &Handle) -> u64 {
    let Some(metrics) = job.node.config.hypervisor.metrics() else { return 0 };
    let totals = metrics.totals(handle).await.ok().flatten();
    totals.and_then(|totals| totals.disk).map_or(0, |disk| disk.written)
}
