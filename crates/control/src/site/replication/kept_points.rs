//! Keeps earlier recovery points of each standby as snapshots, and deletes those that have expired.
//!
//! The source may be in an attacker's hands, so nothing that it sends removes a point. The settings
//! belong to this site, and the retention counts the hours and days that *have* a point, by this
//! site's clock. A standby that has fallen behind gets no new ones, so it keeps those that it has.

use novacron_model::request::{Draft, DraftMeta};
use novacron_model::site::replicated_vm::{ReplicatedVmRole, ReplicationProgress};
use novacron_model::site::replication::{ReplicationRole, ReplicationSpec};
use novacron_model::storage::snapshot::{SnapshotSpec, SnapshotState};
use novacron_model::{Error, Name, Object, Result, Seconds, Snapshot, Time, Vm};
use novacron_store::version::KEPT_POINTS;
use novacron_store::{Snapshot as StateSnapshot, Txn, object};

use super::ReplicatedVm;
use super::planner::ReplicationPass;
use crate::cluster::member::version;
use crate::index;
use crate::site::standby::OWNER;
use crate::storage::{snapshot, storage_placement, volume_copy};

/// The label of the snapshots that expire. Its value is the replication's name.
const LABEL: &str = "kept-point";
/// How long a failed snapshot is reported before the next attempt replaces it.
const RETRY_DELAY: Seconds = Seconds(300);

/// Checks the settings of a new or changed replication, at a site that has this role.
pub(super) fn check_change(
    state: &StateSnapshot,
    old: Option<&ReplicationSpec>,
    new: &ReplicationSpec,
    role: ReplicationRole,
) -> Result<()> {
    let (old_hourly, old_daily) = old.map_or_default(|old| (old.keep_hourly, old.keep_daily));
    let settings = [
        ("spec.keep_hourly", old_hourly, new.keep_hourly, ReplicationSpec::KEEP_HOURLY_MAX),
        ("spec.keep_daily", old_daily, new.keep_daily, ReplicationSpec::KEEP_DAILY_MAX),
    ];

    for (field, old_count, count, most) in settings {
        let Some(count) = count.filter(|_| count != old_count) else { continue };
        version::require(state, KEPT_POINTS, "keeping points").map_err(|error| error.at(field))?;
        if count > most {
            return Err(Error::invalid(field, format!("at most {most} such points can be kept")));
        }
        if count > 0 && role == ReplicationRole::Source {
            let hint = format!("set this at site \"{}\"", new.site);
            return Err(Error::conflict("only the standby keeps points").at(field).hint(hint));
        }
    }
    Ok(())
}

/// The snapshot with the VM's newest recovery point from that time or before, also a manual one.
pub(crate) fn newest_until(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    time: Time,
) -> Result<Option<Object<Snapshot>>> {
    let taken_at = |snapshot: &Object<Snapshot>| snapshot.status.data.as_ref()?.taken;
    let mut points = snapshots_of(state, vm)?;
    points.retain(|snapshot| {
        snapshot.status.state == SnapshotState::Ready
            && snapshot.status.point().is_some()
            && snapshot.status.taken_for.is_none()
            && taken_at(snapshot) <= Some(time)
    });
    Ok(points.into_iter().max_by_key(taken_at))
}

fn snapshots_of(state: &StateSnapshot, vm: &Object<Vm>) -> Result<Vec<Object<Snapshot>>> {
    object::try_indexed(state, index::VM, &vm.meta.uid.to_string())
}

impl ReplicationPass<'_> {
    /// Takes or deletes one snapshot. An error is recorded for its VM, and holds up no other.
    #[expect(clippy::unnecessary_wraps, reason = "all steps of the planner have one type")]
    pub(super) fn keep_points(&mut self) -> Result<()> {
        let Some(interval) = self.replication.spec.point_interval() else { return Ok(()) };
        if self.ownership.role != ReplicationRole::Standby || self.is_deleting() {
            return Ok(());
        }

        for member in self.vms.clone() {
            if member.section.role != ReplicatedVmRole::Standby || !member.is_recoverable() {
                continue;
            }
            if let Err(error) = self.keep_points_of(&member, interval) {
                let reason = format!("its earlier points are not kept: {}", error.message);
                self.errors.entry(member.vm.name().to_owned()).or_insert(reason);
            }
            if !self.controller.txn.is_empty() {
                break;
            }
        }
        Ok(())
    }

    fn keep_points_of(&mut self, member: &ReplicatedVm, interval: Seconds) -> Result<()> {
        let now = self.controller.now;
        let mut points = snapshots_of(self.controller.state, &member.vm)?;
        points.retain(|point| point.meta.owner == OWNER && point.meta.labels.contains_key(LABEL));

        for point in &points {
            match point.status.state {
                SnapshotState::Ready => {}
                SnapshotState::Creating | SnapshotState::Deleting => return Ok(()),
                SnapshotState::Failed => {
                    let reported = point.meta.created..point.meta.created.plus(RETRY_DELAY);
                    if !reported.contains(&now) {
                        return self.delete_point(point);
                    }
                    return Err(Error::conflict(point.status.reason.clone().unwrap_or_default()));
                }
            }
        }

        // Expired points go first, because they may take the space or the quota for the next one.
        // A test may be about to copy one of them.
        let retention = self.replication.spec.point_retention();
        let expired = retention.expired(points.iter().collect(), |point| point.meta.created, now);
        let state = self.controller.state;
        let unused =
            expired.into_iter().find(|point| volume_copy::check_no_copies(state, point).is_ok());
        if let Some(point) = unused.filter(|_| self.run().is_none()) {
            return self.delete_point(point);
        }

        if is_due(&member.vm, &points, interval, now) { self.take_point(member) } else { Ok(()) }
    }

    fn take_point(&mut self, member: &ReplicatedVm) -> Result<()> {
        let vm = &member.vm;
        let meta = DraftMeta {
            name: format!("{}.{}", vm.name(), self.controller.unique_name("point")?),
            labels: [(LABEL.to_owned(), self.replication.name().to_owned())].into(),
            ..DraftMeta::default()
        };
        let draft = Draft { meta, spec: SnapshotSpec::of(Name::new(vm.name())?) };

        self.controller.submit_as(OWNER, |request| {
            let mut txn = Txn::new();
            snapshot::take(request, &mut txn, vm, draft)?;
            Ok((txn, ()))
        })
    }

    fn delete_point(&mut self, point: &Object<Snapshot>) -> Result<()> {
        self.controller.submit(|request| {
            let mut txn = Txn::new();
            volume_copy::require_not_being_copied(request.state, &mut txn, point)?;
            storage_placement::mark_for_deletion(request, &mut txn, point)?;
            Ok((txn, ()))
        })
    }
}

/// Whether this hour or day has no point yet, and the standby has data that none holds.
fn is_due(vm: &Object<Vm>, points: &[Object<Snapshot>], interval: Seconds, now: Time) -> bool {
    let period = |time: Time| time.since(Time(0)) / 1000 / interval.0;
    if points.iter().any(|point| period(point.meta.created) == period(now)) {
        return false;
    }

    // While the standby is current, its report is not rewritten for each new point.
    let Some(report) = &vm.status.replication_report else { return false };
    let Some(newest) = &report.point else { return false };
    let mut kept = points.iter().filter_map(|point| point.status.point());
    report.state == ReplicationProgress::Current || kept.all(|point| point.id != newest.id)
}
