//! What a VM's actor knows when it decides, and what it can decide. Plain values only.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use novacron_host::hypervisor::Plug;
use novacron_host::{Handle, Observed, Stop};
use novacron_model::node::Hold;
use novacron_model::vm::{Cpu, LiveChange, MigrationSide, Runtime};
use novacron_model::{Error, Name, Object, Time, Vm};
use uuid::Uuid;

use crate::carrier::{Ended, Heard};

/// Everything that a decision may rest on.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// This node's name.
    pub node: &'a str,
    /// The boot that this host is in.
    pub boot_id: &'a str,
    pub vm: &'a Object<Vm>,
    /// What this agent holds to be true; the store may lag behind it.
    pub runtime: &'a Runtime,
    /// The live process, if there is one.
    pub guest: Option<&'a Guest>,
    /// What the driver says about a process that is gone.
    pub last_words: Option<&'a str>,
    /// Disks and media of the spec that a guest cannot be given now, in their order.
    pub unready: &'a [Unready],
    pub snapshots: &'a [SnapshotWork],
    /// What a guest would be started with now; none for the node's own.
    pub cpu: Option<&'a Cpu>,
    /// Of the live guest; empty where they could not be looked at.
    pub nics: &'a [Nic],
    /// The node's guests are to be down.
    pub hold: Option<&'a Hold>,
    pub lease: Tenancy,
    /// Its process was ended with the lease.
    pub lapsed: bool,
    pub memory: &'a Memory,
    pub now: Time,
    /// Since the actor's start; never jumps.
    pub uptime: Duration,
}

impl View<'_> {
    /// The VM has this node.
    pub fn is_ours(&self) -> bool {
        let placement = self.vm.status.placement.as_ref();
        let node = placement.and_then(|placement| placement.node.as_ref());
        node.is_some_and(|node| node.as_str() == self.node)
    }

    /// The spec has changed since the world last followed it.
    pub fn unfollowed(&self) -> bool {
        self.vm.meta.generation > self.runtime.observed_generation
    }

    /// Whether a guest can be started.
    pub fn disks(&self) -> &Disks {
        self.unready.first().map_or(&Disks::Ready, |unready| &unready.state)
    }

    pub fn demand(&self) -> Demand {
        let orders = &self.vm.status.orders;
        Demand {
            generation: self.vm.meta.generation,
            restart: orders.restart,
            restore: orders.restore,
            hold: self.hold.map_or(0, |hold| hold.number),
        }
    }
}

/// What the node's lease has to do with a guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tenancy {
    /// It may be started elsewhere, and runs here only under a lease.
    pub needed: bool,
    /// The number of the one that holds.
    pub held: Option<u64>,
    /// The live process ends with it.
    pub guarded: bool,
}

/// A guest's process, as seen just now; its phase is never `Absent`.
#[derive(Debug, Clone)]
pub struct Guest {
    pub handle: Handle,
    pub observed: Observed,
}

/// A disk that a guest cannot be given now, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unready {
    pub disk: Name,
    pub state: Disks,
}

/// Whether everything that the guest starts from is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disks {
    Ready,
    /// For what, as a sentence.
    Waiting(String),
    Failed(String),
}

/// A NIC of the live guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nic {
    pub mac: String,
    pub bridge: Option<String>,
    pub plug: Plug,
}

/// A snapshot that is to be taken or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotWork {
    pub name: String,
    pub uid: Uuid,
    pub delete: bool,
}

/// What an actor remembers of its own doings; lost with the daemon, without harm.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    pub pressed: Option<Pressed>,
    /// The demand for which a paused guest was woken, so that it can hear the power button.
    pub woken: Option<Demand>,
    /// The generation for which pause or resume was tried.
    pub tried: Option<u64>,
    /// Why NICs could not be plugged in.
    pub unpluggable: Option<Unpluggable>,
    /// Changes of devices that were refused, since the last one that was not.
    pub refused: BTreeMap<String, Refusals>,
    pub moving: Moving,
}

/// Of a migration from or to this node.
#[derive(Debug, Clone, Default)]
pub struct Moving {
    /// Its bytes are on their way.
    pub carrying: bool,
    /// The source says that it cannot go on.
    pub heard: Option<Heard>,
    /// How this node, as the source, has done its part.
    pub ended: Option<Ended>,
    /// Bytes of files that have gone, and of how many.
    pub gone: (u64, u64),
    /// Since when a guest lacks memory that nobody brings, by [`View::uptime`].
    pub starving: Option<Duration>,
    /// The switch lies ready.
    pub prepared: bool,
    /// The migration whose switch was tried, or on its source the split.
    pub tried: Option<Uuid>,
    /// What could not be done for which migration.
    pub trouble: Option<(Uuid, Error)>,
}

/// NICs could not be plugged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unpluggable {
    pub reason: String,
    /// By [`View::uptime`].
    pub since: Duration,
}

/// A live guest was not given what it was to be given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusals {
    pub count: u32,
    /// The last one, by [`View::uptime`].
    pub last: Duration,
    /// When what may be left of the attachment was last to be taken back.
    pub taken_back: Option<Duration>,
}

/// The power button was pressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pressed {
    pub demand: Demand,
    /// First and last time, by [`View::uptime`].
    pub first: Duration,
    pub last: Duration,
}

/// Tells one request to go down from the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    pub generation: u64,
    pub restart: u64,
    pub restore: u64,
    /// Of the node's hold; zero for none.
    pub hold: u64,
}

/// What is to be reported, and what is to be done once the report is durable.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    pub runtime: Runtime,
    pub then: Step,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Do(Effect),
    /// Nothing to do until something changes, or this much time has passed.
    Wait(Option<Duration>),
    /// The VM is none of this node's business (any more).
    Leave,
}

/// One thing done to the world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Start {
        paused: bool,
    },
    Press(Stop),
    Destroy,
    Pause,
    Resume,
    Reset,
    /// From now on the process ends with the node's lease,
    Guard,
    /// or goes on whatever becomes of that.
    Release,
    /// NICs into their bridges.
    Plug,
    /// Something that the guest takes while it runs.
    Change(LiveChange),
    Restore {
        snapshot: String,
    },
    Snapshot(SnapshotWork),
    /// Remove what is left of a deleted VM on this node, and say so.
    CleanUp,
    /// A process that waits for a guest from another node.
    Expect,
    /// What the guest changes and how fast the line is; then this side of a migration is ready.
    Measure,
    /// The guest to another node.
    Send,
    /// Files of its disks to another node.
    Ship,
    /// The guest halts for good, and can go on there without all of its memory.
    Split,
    /// The rest of that, on another stream.
    Serve,
    /// End a guest whose memory does not come, for this reason.
    GiveUp(Error),
    /// Make the VM this node's, and let its guest go on.
    Switch,
    /// The guest goes on here after all.
    TakeBack,
    /// Remove what is left of a VM that has gone to another node.
    LetGo,
    /// How far this side of a migration is.
    Tell(Side, MigrationSide),
}

/// Which part a node has in a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start { paused: false } => f.write_str("start"),
            Self::Start { paused: true } => f.write_str("start paused"),
            Self::Press(Stop::PowerButton) => f.write_str("press the power button"),
            Self::Press(Stop::Agent) => f.write_str("ask the guest agent to shut down"),
            Self::Destroy => f.write_str("end the process"),
            Self::Pause => f.write_str("pause"),
            Self::Resume => f.write_str("resume"),
            Self::Reset => f.write_str("reset"),
            Self::Restore { snapshot } => write!(f, "restore snapshot {snapshot}"),
            Self::Snapshot(work) if work.delete => write!(f, "delete snapshot {}", work.name),
            Self::Snapshot(work) => write!(f, "take snapshot {}", work.name),
            Self::Guard => f.write_str("bind the process to the node's lease"),
            Self::Release => f.write_str("free the process of the node's lease"),
            Self::Plug => f.write_str("plug NICs into their bridges"),
            Self::Change(LiveChange::Attach(disk)) => write!(f, "attach disk {}", disk.name),
            Self::Change(LiveChange::Detach(disk)) => write!(f, "detach disk {}", disk.name),
            Self::Change(LiveChange::Medium(cdrom)) => match &cdrom.image {
                Some(image) => write!(f, "put {image} into drive {}", cdrom.name),
                None => write!(f, "empty drive {}", cdrom.name),
            },
            Self::Change(LiveChange::Ports { nic, .. }) => write!(f, "change ports of NIC {nic}"),
            Self::CleanUp | Self::LetGo => f.write_str("remove what is left"),
            Self::Expect => f.write_str("wait for the guest from another node"),
            Self::Measure => f.write_str("measure what it takes to send the guest"),
            Self::Send => f.write_str("send the guest to another node"),
            Self::Ship => f.write_str("send files to another node"),
            Self::Split => f.write_str("halt the guest for a post-copy"),
            Self::Serve => f.write_str("send the rest of the guest's memory"),
            Self::GiveUp(why) => write!(f, "end the process: {why}"),
            Self::Switch => f.write_str("take the guest over"),
            Self::TakeBack => f.write_str("keep the guest after all"),
            Self::Tell(_, told) => match &told.error {
                Some(error) => write!(f, "say that the migration fails: {error}"),
                None => write!(f, "say how far the migration is ({:?})", told.state),
            },
        }
    }
}
