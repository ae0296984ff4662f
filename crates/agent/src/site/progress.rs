//! How far a VM's replication has come. It is kept in memory, and reported only when it changes in
//! kind, because a cycle completes every few seconds.

use std::time::Duration;

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::site::replicated_vm::{
    ReplicatedVmRole, ReplicationPoint, ReplicationProgress, VmReplicationReport,
};
use novacron_model::{Code, Error, Time};
use tokio::time::Instant;
use uuid::Uuid;

use super::assignment::Assignment;

/// A failure is reported once it has lasted this long. Most pass sooner, such as a guest's exit.
const ERROR_DELAY: Duration = Duration::from_secs(5);
/// A reported failure ends a planned failover.
const FINISHING_ERROR_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub(super) struct Progress {
    vm_uid: Uuid,
    role: ReplicatedVmRole,
    generation: u64,
    rpo: Duration,
    /// The work has acted on this generation. A standby has applied its journal by then.
    pub is_started: bool,
    pub is_done: bool,
    point: Option<ReplicationPoint>,
    /// The point's `captured_at` by the monotonic clock, if this daemon has seen it made.
    captured_at: Option<Instant>,
    /// While a standby is held: the point that its disks have.
    pub held_point: Option<ReplicationPoint>,
    failure: Option<(Instant, Error)>,
    pub transferred_bytes: u64,
    cycle_duration: Option<Duration>,
}

impl Progress {
    /// `earlier` is the progress in the actor's previous assignment.
    pub fn new(assignment: &Assignment, earlier: Option<Self>) -> Self {
        let Assignment { vm, section, .. } = assignment;
        let earlier = earlier.filter(|earlier| earlier.vm_uid == vm.meta.uid);
        let report = vm.status.replication_report.as_ref();
        let is_reported = vm.status.current_replication_report().is_some();
        let is_standby = section.role == ReplicatedVmRole::Standby;

        let mut progress = Self {
            vm_uid: vm.meta.uid,
            role: section.role,
            generation: section.generation,
            rpo: Duration::from_secs(section.rpo.0),
            is_started: !is_standby || is_reported,
            is_done: false,
            point: report.and_then(|report| report.point.clone()),
            captured_at: None,
            held_point: None,
            failure: None,
            transferred_bytes: earlier.as_ref().map_or(0, |earlier| earlier.transferred_bytes),
            cycle_duration: None,
        };
        if section.held && is_reported {
            progress.held_point.clone_from(&progress.point);
        }

        match earlier.filter(|earlier| earlier.role != ReplicatedVmRole::Promoting) {
            _ if section.role == ReplicatedVmRole::Diverged => progress.point = None,
            Some(earlier) => {
                progress.point = earlier.point;
                progress.captured_at = earlier.captured_at;
            }
            // The time in a report is exact only if the VM is behind.
            None if report.is_some_and(|report| report.state != ReplicationProgress::Behind) => {
                progress.captured_at = Some(Instant::now());
            }
            None => {}
        }
        progress
    }

    /// Records that the standby has what the source had at `captured_at`.
    pub fn complete_cycle(&mut self, point: Option<ReplicationPoint>, captured_at: Instant) {
        self.point = point;
        self.captured_at = Some(captured_at);
        self.cycle_duration = Some(captured_at.elapsed());
        self.clear_failure();
    }

    /// Records the standby's point, as its journal has it.
    pub fn observe_point(&mut self, point: Option<&ReplicationPoint>) {
        if self.point.as_ref() != point {
            self.point = point.cloned();
            self.captured_at = None;
        }
    }

    pub fn has_point(&self) -> bool {
        self.point.is_some()
    }

    pub fn fail(&mut self, error: &Error) {
        let since = self.failure.take().map_or_else(Instant::now, |(since, _)| since);
        self.failure = Some((since, error.clone()));
    }

    pub fn clear_failure(&mut self) {
        self.failure = None;
    }

    pub fn clear_failure_unless(&mut self, code: Code) {
        self.failure.take_if(|(_, error)| error.code != code);
    }

    /// The age of the standby's data.
    fn lag(&self, now: Time) -> Option<Duration> {
        let by_wall_clock = Duration::from_millis(now.since(self.point.as_ref()?.captured_at));
        Some(self.captured_at.map_or(by_wall_clock, |captured_at| captured_at.elapsed()))
    }

    /// The report to store, unless `stored` says the same.
    pub fn changed_report(
        &self,
        stored: Option<&VmReplicationReport>,
        now: Time,
    ) -> Option<VmReplicationReport> {
        let state = match self.lag(now) {
            _ if self.is_done => ReplicationProgress::Done,
            None => ReplicationProgress::Syncing,
            Some(lag) if lag > self.rpo => ReplicationProgress::Behind,
            Some(_) => ReplicationProgress::Current,
        };

        let is_finishing = self.role == ReplicatedVmRole::Finishing;
        let delay = if is_finishing { FINISHING_ERROR_DELAY } else { ERROR_DELAY };
        let failure = self.failure.as_ref().filter(|(since, _)| since.elapsed() >= delay);
        let error = failure.map(|(_, error)| error.message.clone());
        if !self.is_started && error.is_none() {
            return None;
        }

        let generation = self.generation - u64::from(!self.is_started);
        let point = self.held_point.clone().or_else(|| self.point.clone());
        let report = VmReplicationReport { generation, state, error, point };

        let is_same = stored.is_some_and(|stored| {
            let disks = |report: &VmReplicationReport| Some(report.point.clone()?.disks);
            let has_same_point = match state {
                ReplicationProgress::Current => disks(stored) == disks(&report),
                _ => stored.point == report.point,
            };
            has_same_point
                && stored.generation == generation
                && stored.state == state
                && stored.error == report.error
        });
        (!is_same).then_some(report)
    }

    pub fn write_metrics(&self, now: Time, labels: &[(&str, &str)], out: &mut Scrape) {
        if let Some(lag) = self.lag(now) {
            let tenths = u64::try_from(lag.as_millis() / 100).unwrap_or(u64::MAX);
            out.record("novacron_replication_lag_seconds", labels, float(tenths) / 10.0);
        }
        if let Some(duration) = self.cycle_duration {
            out.record("novacron_replication_cycle_seconds", labels, duration.as_secs_f64());
        }
        if self.transferred_bytes > 0 {
            let bytes = float(self.transferred_bytes);
            out.record("novacron_replication_transferred_bytes_total", labels, bytes);
        }
    }
}
