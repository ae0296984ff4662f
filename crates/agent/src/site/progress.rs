//! How far a VM's replication has come. It is kept in memory, and reported only when it changes in
//! kind, because a cycle completes every few seconds.

use std::time::Duration;

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::site::replicated_vm::{
    ReplicatedVmRole, ReplicationPoint, ReplicationProgress, VmReplicationReport,
};
use novacron_model::{Code, Error, Time};
use novacron_replication::Status;
use tokio::time::Instant;
use uuid::Uuid;

use super::assignment::Assignment;

/// A failure is reported once it has lasted this long. Most pass sooner, such as a guest's exit.
const ERROR_DELAY: Duration = Duration::from_secs(5);
/// A reported failure ends a planned failover.
const FINISHING_ERROR_DELAY: Duration = Duration::from_secs(30);

/// How the age of the standby's point is known.
#[derive(Debug, Clone, Copy)]
enum Age {
    /// This daemon has seen the point made, at that instant.
    Since(Instant),
    /// From the point's `captured_at`.
    ByWallClock,
    /// The point is from a report, which is not rewritten for newer ones. Holds when it was read.
    Unknown(Instant),
}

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
    age: Age,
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
            age: Age::ByWallClock,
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
                progress.age = earlier.age;
            }
            None if report.is_some_and(|report| report.exact_point().is_none()) => {
                progress.age = Age::Unknown(Instant::now());
            }
            None => {}
        }
        progress
    }

    /// Records that the standby has what the source had at `captured_at`.
    pub fn complete_cycle(&mut self, point: Option<ReplicationPoint>, captured_at: Instant) {
        self.point = point;
        self.age = Age::Since(captured_at);
        self.cycle_duration = Some(captured_at.elapsed());
        self.clear_failure();
    }

    /// Records the standby's point, as its journal has it.
    pub fn observe_point(&mut self, point: Option<&ReplicationPoint>) {
        if self.point.as_ref() != point || matches!(self.age, Age::Unknown(_)) {
            self.point = point.cloned();
            self.age = Age::ByWallClock;
        }
    }

    /// Records the answer of the standby to a poll that the source has sent at `now`.
    pub fn observe_status(&mut self, status: &Status, now: Time) {
        let Some(point) = &status.point else { return self.observe_point(None) };
        if self.point.is_some() && matches!(self.age, Age::Since(_)) {
            return;
        }

        // The standby dates its points by its own clock.
        if let Some(age_ms) = status.age_ms.and_then(|age_ms| i64::try_from(age_ms).ok()) {
            let captured_at = Time(now.0.saturating_sub(age_ms).max(0));

            // Each poll gives a slightly different time, which must not cause a new report.
            let is_known = self.lag(now).is_some()
                && self.point.as_ref().is_some_and(|known| known.id == point.id);
            if !is_known {
                self.observe_point(Some(&ReplicationPoint { captured_at, ..point.clone() }));
            }
        } else if self.point.is_none() {
            self.point = Some(point.clone());
            self.age = Age::Unknown(Instant::now());
        }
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

    /// The age of the standby's data; `None` if it has none, or if that is unknown.
    fn lag(&self, now: Time) -> Option<Duration> {
        let captured_at = self.point.as_ref()?.captured_at;
        match self.age {
            Age::Since(instant) => Some(instant.elapsed()),
            Age::ByWallClock if captured_at <= now => {
                Some(Duration::from_millis(now.since(captured_at)))
            }
            Age::ByWallClock | Age::Unknown(_) => None,
        }
    }

    /// The report to store, unless `stored` says the same. `may_be_unknown` is whether the cluster's
    /// version has [`VmReplicationReport::is_age_unknown`].
    pub fn changed_report(
        &self,
        stored: Option<&VmReplicationReport>,
        may_be_unknown: bool,
        now: Time,
    ) -> Option<VmReplicationReport> {
        let lag = self.lag(now);
        let state = match lag {
            _ if self.is_done => ReplicationProgress::Done,
            _ if self.point.is_none() => ReplicationProgress::Syncing,
            Some(lag) if lag <= self.rpo => ReplicationProgress::Current,
            _ => ReplicationProgress::Behind,
        };

        // The age is usually known a moment after a restart.
        let is_age_unknown = state == ReplicationProgress::Behind && lag.is_none();
        let is_recent = matches!(self.age, Age::Unknown(since) if since.elapsed() < ERROR_DELAY);
        if is_age_unknown && is_recent {
            return None;
        }

        let is_finishing = self.role == ReplicatedVmRole::Finishing;
        let delay = if is_finishing { FINISHING_ERROR_DELAY } else { ERROR_DELAY };
        let failure = self.failure.as_ref().filter(|(since, _)| since.elapsed() >= delay);
        let error = failure.map(|(_, error)| error.message.clone());
        if !self.is_started && error.is_none() {
            return None;
        }

        let generation = self.generation - u64::from(!self.is_started);
        let point = self.held_point.clone().or_else(|| self.point.clone());
        let is_age_unknown = is_age_unknown && may_be_unknown;
        let report = VmReplicationReport { generation, state, error, point, is_age_unknown };

        let is_same = stored.is_some_and(|stored| {
            let disks = |report: &VmReplicationReport| Some(report.point.clone()?.disks);
            let has_same_point = match state {
                ReplicationProgress::Current => disks(stored) == disks(&report),
                _ => stored.point == report.point,
            };
            has_same_point
                && stored.generation == generation
                && stored.state == state
                && stored.is_age_unknown == is_age_unknown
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
