//! Which faults a run is exposed to.

use std::fmt;
use std::str::FromStr;

/// A mixture of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// None: leaders move and peers begin anew now and then, and stores are stopped in order.
    Calm,
    /// Packets are lost, doubled, late, held back and led astray; nodes are cut off.
    Network,
    /// Processes and machines die, also in the middle of what they do.
    Crash,
    /// Disks stall, fail, fill up, rot, and are emptied.
    Disk,
    /// Clocks drift and jump, processes stand still.
    Clock,
    /// All of it at once.
    Everything,
    /// Stores come and go under many regions that mostly sleep.
    Idle,
    /// The faults of `Everything`. The simulator's own runs apply them to embedded members without a coordinator.
    Static,
    /// A few faults in a cluster with the sizes, loads and disks of production. Afterwards stores join.
    Balance,
    /// Most stores are lost for good, and a person recovers the cluster during the faults. A
    /// [`ScenarioCluster`](crate::ScenarioCluster) gets only these faults, and loses no store.
    Disaster,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    MoveLeader,
    Rebuild,
    StopInOrder,
    Weather,
    CutOneWay,
    CutOff,
    StrandLeaders,
    Split,
    SlowWire,
    Clog,
    KillProcess,
    KillMachine,
    KillMany,
    KillInCall,
    KillInStart,
    ReplaySlowly,
    Stall,
    StallWrites,
    RestApply,
    LeadStalled,
    RebuildStalled,
    SlowDisk,
    SlowSyncs,
    IoError,
    SyncError,
    FullDisk,
    FlipBit,
    Wipe,
    Drift,
    Jump,
    WallJump,
    Pause,
    HiddenPause,
    Crowd,
    TransferCoordinator,
    MoveVoter,
    NewAddresses,
    WrongClock,
    RestTasks,
}

use FaultKind::*;

/// Faults and how often each comes, relative to the others.
type Mixture = &'static [(FaultKind, u64)];

const CALM: Mixture = &[(MoveLeader, 4), (Rebuild, 4), (StopInOrder, 1), (Crowd, 3)];
const NETWORK: Mixture = &[
    (MoveLeader, 2),
    (Weather, 4),
    (CutOneWay, 3),
    (CutOff, 3),
    (StrandLeaders, 3),
    (Split, 2),
    (SlowWire, 3),
    (Clog, 3),
];
const CRASH: Mixture = &[
    (MoveLeader, 2),
    (StopInOrder, 1),
    (KillProcess, 3),
    (KillMachine, 3),
    (KillMany, 2),
    (KillInCall, 6),
    (KillInStart, 4),
    (ReplaySlowly, 3),
    (RestApply, 2),
];
const DISK: Mixture = &[
    (MoveLeader, 2),
    (Stall, 4),
    (StallWrites, 4),
    (RestApply, 4),
    (LeadStalled, 3),
    (ReplaySlowly, 2),
    (RebuildStalled, 3),
    (SlowDisk, 2),
    (SlowSyncs, 2),
    (IoError, 3),
    (SyncError, 3),
    (FullDisk, 2),
    (FlipBit, 1),
    (Wipe, 3),
    (KillMachine, 1),
];
const CLOCK: Mixture =
    &[(MoveLeader, 2), (Drift, 3), (Jump, 3), (WallJump, 3), (Pause, 5), (HiddenPause, 3), (Crowd, 5)];
const IDLE: Mixture = &[
    (MoveLeader, 2),
    (Rebuild, 1),
    (StopInOrder, 2),
    (KillMachine, 3),
    (CutOff, 3),
    (CutOneWay, 2),
    (Weather, 2),
    (Pause, 2),
];
const BALANCE: Mixture = &[(MoveLeader, 4), (StopInOrder, 1), (KillMachine, 2), (CutOff, 2), (Weather, 1)];
const DISASTER: Mixture = &[
    (KillProcess, 2),
    (KillMachine, 2),
    (KillInCall, 4),
    (KillInStart, 2),
    (ReplaySlowly, 2),
    (RestApply, 4),
    (StallWrites, 2),
    (IoError, 1),
    (Drift, 1),
    (Pause, 2),
];

/// The faults of a hosted coordinator. Each joins the mixtures that have the first fault of its line, and comes as
/// often.
pub(crate) const HOSTING: [(FaultKind, FaultKind); 5] = [
    (MoveLeader, TransferCoordinator),
    (Rebuild, MoveVoter),
    (KillMany, NewAddresses),
    (WallJump, WrongClock),
    (Crowd, RestTasks),
];

impl Profile {
    /// All of them.
    pub const ALL: [Self; 10] = [
        Self::Calm,
        Self::Network,
        Self::Crash,
        Self::Disk,
        Self::Clock,
        Self::Everything,
        Self::Idle,
        Self::Static,
        Self::Balance,
        Self::Disaster,
    ];

    /// The name, as it is written on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Network => "network",
            Self::Crash => "crash",
            Self::Disk => "disk",
            Self::Clock => "clock",
            Self::Everything => "everything",
            Self::Idle => "idle",
            Self::Static => "static",
            Self::Balance => "balance",
            Self::Disaster => "disaster",
        }
    }

    pub(crate) fn mixture(self) -> Vec<(FaultKind, u64)> {
        match self {
            Self::Calm => CALM.to_vec(),
            Self::Network => NETWORK.to_vec(),
            Self::Crash => CRASH.to_vec(),
            Self::Disk => DISK.to_vec(),
            Self::Clock => CLOCK.to_vec(),
            Self::Everything | Self::Static => [CALM, NETWORK, CRASH, DISK, CLOCK].concat(),
            Self::Idle => IDLE.to_vec(),
            Self::Balance => BALANCE.to_vec(),
            Self::Disaster => [CALM, NETWORK, DISASTER].concat(),
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Self::ALL.map(Self::name).join(", ");
        Self::ALL
            .into_iter()
            .find(|profile| profile.name() == name)
            .ok_or_else(|| format!("there is no profile {name:?}; there are {}", names()))
    }
}
