//! The events of one process.

use types::Instant;

use super::streams::StreamId;

/// Something that will happen to one process of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    Tick,
    Upkeep,
    /// The coordinator's own tick.
    Schedule,
    Raft(usize),
    Apply(usize),
    /// A log writer takes rounds that wait.
    TakeRounds(usize),
    /// And has written them.
    WriteRounds(usize),
    /// A guest wants to go on.
    Guests,
    /// A timer of the tasks of transactions, by the process's own clock.
    Tasks(Instant),
    /// A timer of the tasks of a hosted coordinator, by the process's own clock.
    Hosted(Instant),
    /// The store knows a leader of the system region, and wants a stream of heartbeats to it.
    OpenReports,
    /// The store has handed its coordinator over, and stops.
    Stop,
    /// A new store looks again for a coordinator.
    Search,
    /// The agent's inbox has news.
    AgentNews,
    /// The agent's deadline, by the process's own clock.
    AgentDeadline(Instant),
    /// The agent's oldest job runs.
    AgentJob,
    /// This attempt of a call to the coordinator has had its time.
    AttemptFailed(u64),
    /// The store looks whether a region is to be split.
    SplitCheck,
    /// The pause of a store that joins is over.
    JoinPause,
    /// A Hello has had no answer.
    ConnectTimeout {
        to: usize,
        attempt: u64,
    },
    /// The pause after a lost connection is over.
    Reconnect {
        to: usize,
    },
    /// A cut connection is noticed.
    Break {
        to: usize,
    },
    /// Reads that were confirmed are served.
    Reads,
    /// The thread of a fast read has stood still, and goes on.
    FastRead {
        number: u64,
    },
    /// The lifecycle's queue takes a step.
    Lifecycle,
    /// The snapshots that are built and looked through.
    Snapshots,
    /// A snapshot is offered on a new stream.
    OpenStream {
        shipment: u64,
    },
    /// Its next chunk leaves.
    StepShipment {
        shipment: u64,
    },
    /// Is anybody there?
    StreamSilence {
        shipment: u64,
    },
    /// What waits of a stream is taken.
    Unload {
        from: usize,
        stream: StreamId,
    },
    /// Does it go on?
    IntakeSilence {
        from: usize,
        stream: StreamId,
    },
}
