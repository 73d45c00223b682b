//! What a coordinator gets from the process that runs it.

use std::fmt;
use std::sync::Arc;

use layer::Executor;
use metadata::Admission;
use observe::CoordinatorMetrics;
use placement::RegionCommand;
use runtime::clock::{Clock, WallClock};
use slog::Logger;

/// What the coordinator needs from outside.
#[derive(Clone)]
pub struct CoordinatorEnv {
    /// Tells how long stores have been silent.
    pub clock: Arc<dyn Clock>,
    /// Pulls the timestamps forward. For a hosted coordinator this is the cluster's clock (C13).
    pub wall_clock: Arc<dyn WallClock>,
    /// Where the coordinator counts.
    pub metrics: Arc<CoordinatorMetrics>,
    /// Where it logs.
    pub logger: Logger,
}

/// Takes commands to stores. Must be short and must not block. A command that is not delivered is given again later.
pub trait CommandSink: Send + Sync + 'static {
    /// Takes a command for the store of its leader.
    fn command(&self, command: RegionCommand);
}

/// What a hosted coordinator needs besides.
pub struct Hosting {
    /// Runs the ticks, and the steps that store threads leave behind (C6).
    pub executor: Arc<dyn Executor>,
    /// Which new stores the coordinator takes.
    pub admission: Admission,
    /// Moves the system region's leadership to another store. A task calls it each second while the reason holds. It
    /// must not block.
    pub hand_over: Box<dyn Fn(HandOver) + Send + Sync>,
}

/// Why a hosted coordinator wants another store to lead (C6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOver {
    /// The store lets a write, a load or a confirmation wait.
    Stalled,
    /// The machine has failed or panicked.
    Failed,
}

impl fmt::Display for HandOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stalled => "the coordinator has waited a second for its own store",
            Self::Failed => "the coordinator has failed on this store",
        })
    }
}
