//! The random steps. They name no objects, so any of them can be left out of a sequence.

use novacron_control::conflict;
use novacron_raft_sim::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    CreateVm,
    CreateVmWithVolume,
    CreateVolume,
    Write,
    Resize,
    SetLimits,
    Encrypt,
    RotateKey,
    RenameVm,
    RenameVolume,
    DeleteVm,
    DeleteVolume,
    Attach,
    AddDisk,
    Detach,
    Protect,
    Start,
    Stop,
    Suspend,
    Migrate,
    Snapshot,
    RestoreSnapshot,
    DeleteSnapshot,
    Clone,
    CloneVolume,
    CloneSnapshot,
    LaunchTemplate,
    BackUp,
    DeleteBackup,
    Pin,
    Restore,
    RestoreDisk,
    RestoreInPlace,
    Move,
    Archive,
    Recall,
    Prune,
    Scan,
    Sync,
    Recover,
    Failover,
    SetPolicy,
    RecreatePolicy,
    RunPolicy,
    StepClock,
    SaveState,
    RestoreState,
}

/// What happens while a step's command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The daemon is killed after this many milliseconds.
    Kill(u64),
    /// The state is backed up in the middle of the operation.
    SaveState,
    /// The mount point of the second pool is empty.
    UnmountPool,
    /// The daemon restarts while the second pool is unmounted.
    StartWithoutPool,
    UnmountRepository,
    /// The repository lists no backups.
    HideBackups,
    /// The clock is a year ahead, and is corrected afterwards.
    ClockAhead,
    /// The second pool has this many KiB left.
    FullPool(u64),
    /// This is requested for the same VM at the same time.
    Overlap(Operation),
}

/// The operations that are more frequent in a sequence. Some losses need several of them in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    Names,
    Absence,
    OldState,
    Clocks,
    /// Guests run on two nodes, and outlive their daemons.
    Guests,
    Keys,
}

const FOCUS_FACTOR: usize = 3;

impl Focus {
    pub fn of_seed(seed: u64) -> Self {
        [Self::Names, Self::Absence, Self::OldState, Self::Clocks, Self::Guests, Self::Keys]
            [(seed % 6) as usize]
    }

    fn factor(self, operation: Operation) -> usize {
        use Operation as Op;
        let is_included = match operation {
            Op::Start | Op::Stop | Op::Migrate => self == Self::Guests,
            Op::Encrypt | Op::RotateKey => self == Self::Keys,
            Op::SaveState | Op::RestoreState | Op::Failover => self != Self::Guests,
            Op::StepClock => !matches!(self, Self::Guests | Self::Keys),
            _ => true,
        };
        if !is_included {
            return 0;
        }

        let operations: &[Operation] = match self {
            Self::Names => &[Op::RenameVm, Op::RecreatePolicy, Op::RunPolicy],
            Self::Absence => &[Op::Move, Op::Prune],
            Self::OldState => {
                &[Op::SaveState, Op::RestoreState, Op::Resize, Op::Archive, Op::Recall]
            }
            Self::Clocks => &[Op::BackUp, Op::Failover],
            Self::Guests => &[Op::Start, Op::Migrate, Op::Snapshot, Op::BackUp],
            Self::Keys => &[Op::Encrypt, Op::RotateKey, Op::SaveState, Op::RestoreState],
        };
        if operations.contains(&operation) { FOCUS_FACTOR } else { 1 }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub operation: Operation,
    /// Select the objects, names and values.
    pub choices: [u8; 3],
    pub fault: Fault,
}

const WEIGHTS: &[(Operation, usize)] = &[
    (Operation::CreateVm, 7),
    (Operation::CreateVmWithVolume, 1),
    (Operation::CreateVolume, 3),
    (Operation::Write, 14),
    (Operation::Resize, 4),
    (Operation::SetLimits, 1),
    (Operation::Encrypt, 3),
    (Operation::RotateKey, 4),
    (Operation::RenameVm, 5),
    (Operation::RenameVolume, 2),
    (Operation::DeleteVm, 4),
    (Operation::DeleteVolume, 2),
    (Operation::Attach, 3),
    (Operation::AddDisk, 1),
    (Operation::Detach, 2),
    (Operation::Protect, 2),
    (Operation::Start, 5),
    (Operation::Stop, 5),
    (Operation::Migrate, 5),
    (Operation::Snapshot, 2),
    (Operation::RestoreSnapshot, 2),
    (Operation::DeleteSnapshot, 2),
    (Operation::Clone, 2),
    (Operation::CloneVolume, 1),
    (Operation::CloneSnapshot, 2),
    (Operation::LaunchTemplate, 1),
    (Operation::BackUp, 7),
    (Operation::DeleteBackup, 2),
    (Operation::Pin, 2),
    (Operation::Restore, 3),
    (Operation::RestoreDisk, 1),
    (Operation::RestoreInPlace, 5),
    (Operation::Move, 6),
    (Operation::Archive, 2),
    (Operation::Recall, 3),
    (Operation::Prune, 3),
    (Operation::Scan, 1),
    (Operation::Sync, 2),
    (Operation::Recover, 1),
    (Operation::Failover, 2),
    (Operation::SetPolicy, 1),
    (Operation::RecreatePolicy, 2),
    (Operation::RunPolicy, 3),
    (Operation::StepClock, 2),
    (Operation::SaveState, 2),
    (Operation::RestoreState, 2),
];

/// The first steps create something to lose.
const OPENING: [Operation; 4] =
    [Operation::CreateVm, Operation::Write, Operation::RecreatePolicy, Operation::CreateVolume];

/// A guest is suspended during one random step, for which `None` stands.
const SUSPENSION: [Option<Operation>; 4] =
    [Some(Operation::Start), Some(Operation::Suspend), None, Some(Operation::Start)];
const SUSPENSIONS: usize = 6;

/// Returns `count` steps. With guests, suspensions follow, when there are snapshots and backups.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    let focus = Focus::of_seed(seed);
    let repeated = WEIGHTS
        .iter()
        .flat_map(|&(operation, weight)| vec![operation; weight * focus.factor(operation)]);
    let operations: Vec<Operation> = repeated.collect();

    let mut outline: Vec<_> = (0..count).map(|number| OPENING.get(number).copied()).collect();
    if focus == Focus::Guests {
        outline.extend(SUSPENSION.repeat(SUSPENSIONS));
    }

    let step = |given: Option<Operation>| {
        let operation = given.unwrap_or_else(|| rng.pick(&operations));
        let choices = [(); 3].map(|()| u8::try_from(rng.below(256)).unwrap());
        Step { operation, choices, fault: fault(&mut rng, operation, focus) }
    };
    outline.into_iter().map(step).collect()
}

/// Faults are most frequent in the operations that copy or delete data.
fn fault(rng: &mut Rng, operation: Operation, focus: Focus) -> Fault {
    use Operation as Op;
    let has_guests = focus == Focus::Guests;
    if rng.below(if has_guests { 4 } else { 10 }) == 0
        && let Some(other) = overlapping(rng, operation, focus)
    {
        return Fault::Overlap(other);
    }

    let kill = Fault::Kill(rng.below(if has_guests { 400 } else { 150 }));
    let full = Fault::FullPool(rng.pick(&[0, 64, 320]));
    let save = Fault::SaveState;
    let (one_in, faults): (u64, &[Fault]) = match operation {
        Op::Migrate | Op::Move | Op::Snapshot | Op::BackUp | Op::Clone if has_guests => {
            (8, &[kill])
        }
        Op::Suspend => (4, &[kill]),
        _ if has_guests => return Fault::None,
        Op::Move => (3, &[kill, save, full, Fault::UnmountPool, Fault::StartWithoutPool]),
        Op::BackUp | Op::RunPolicy if focus == Focus::Clocks => (6, &[Fault::ClockAhead]),
        Op::Prune | Op::Scan | Op::Sync => {
            (2, &[kill, Fault::UnmountRepository, Fault::HideBackups])
        }
        Op::Restore | Op::RestoreInPlace | Op::RestoreDisk => (4, &[kill, save, full]),
        Op::Archive | Op::Recall => (4, &[kill, save, full, Fault::UnmountRepository]),
        Op::RotateKey => (4, &[kill]),
        Op::BackUp => (8, &[kill, save, full, Fault::UnmountRepository]),
        Op::DeleteBackup => (10, &[kill, Fault::UnmountRepository]),
        Op::Clone | Op::Snapshot | Op::RestoreSnapshot | Op::Resize => (6, &[kill, save, full]),
        Op::DeleteVm | Op::RunPolicy => (12, &[kill]),
        _ => return Fault::None,
    };
    if rng.below(one_in) == 0 { rng.pick(faults) } else { Fault::None }
}

/// A second operation whose result does not depend on which of the two comes first.
fn overlapping(rng: &mut Rng, first: Operation, focus: Focus) -> Option<Operation> {
    use Operation as Op;
    let mut others = vec![Op::Move, Op::Archive, Op::Prune, Op::Migrate, Op::Start, Op::Stop];
    match first {
        // A copy could have either content.
        Op::Resize | Op::RestoreSnapshot | Op::RestoreInPlace => {}
        Op::Move
        | Op::Migrate
        | Op::Archive
        | Op::Recall
        | Op::BackUp
        | Op::Snapshot
        | Op::DeleteSnapshot
        | Op::Clone
        | Op::CloneVolume
        | Op::CloneSnapshot => others.extend([Op::Snapshot, Op::BackUp]),
        _ => return None,
    }

    others.retain(|other| focus.factor(*other) > 0);
    Some(rng.pick(&others))
}

/// The step that requests an operation of the conflict table.
fn step_for(operation: conflict::Operation) -> Option<Operation> {
    use conflict::Operation as Row;
    Some(match operation {
        Row::Start => Operation::Start,
        Row::ChangePower => Operation::Stop,
        Row::Suspend => Operation::Suspend,
        Row::UpdateVm => Operation::Protect,
        Row::Rename => Operation::RenameVm,
        Row::MigrateLive | Row::MigrateOffline | Row::MigrateDisks => Operation::Migrate,
        Row::CloneVm => Operation::Clone,
        Row::CreateTemplate => Operation::LaunchTemplate,
        Row::RestoreBackup => Operation::RestoreInPlace,
        Row::AttachToNewVm => Operation::CreateVmWithVolume,
        Row::DeleteVm => Operation::DeleteVm,
        Row::AddDisk => Operation::AddDisk,
        Row::Snapshot => Operation::Snapshot,
        Row::RestoreSnapshot => Operation::RestoreSnapshot,
        Row::CloneSnapshot => Operation::CloneSnapshot,
        Row::BackUp => Operation::BackUp,
        Row::Attach => Operation::Attach,
        Row::Detach => Operation::Detach,
        Row::SetLimits => Operation::SetLimits,
        Row::Resize => Operation::Resize,
        Row::RenameVolume => Operation::RenameVolume,
        Row::DeleteVolume => Operation::DeleteVolume,
        Row::CloneVolume => Operation::CloneVolume,
        Row::Move => Operation::Move,
        Row::Archive => Operation::Archive,
        Row::Recall => Operation::Recall,
        Row::RotateKey => Operation::RotateKey,
        // DRBD needs the nested hosts of the `replication` journeys, and the model has one project.
        // The last two need a second cluster, and are steps of `sites::random_sequences`.
        Row::MoveReplica | Row::MoveToProject | Row::HandOver | Row::UpdateStandby => return None,
    })
}

#[test]
fn the_operations_of_the_conflict_table_are_steps() {
    let steps: Vec<Step> = (0..60).flat_map(|seed| generate(seed, 100)).collect();
    for wanted in conflict::Operation::ALL.iter().copied().filter_map(step_for) {
        assert!(steps.iter().any(|step| step.operation == wanted), "{wanted:?} never occurs");
    }
}
