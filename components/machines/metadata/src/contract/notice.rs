//! The events that the coordinator writes to its log: changes of scheduling, of the cluster's kind, and of its time.

use std::time::Duration;

use placement::{Drain, Obstacle, Rule, Scheduler, Slowness};
use slog::{Logger, info, warn};
use types::{ClusterKind, StoreId};

use crate::contract::pause::Pause;
use crate::contract::repair::RebuildRecord;

/// An event for the text log of the process. A new leader of the coordinator also logs the pauses, evictions and
/// placement rules that it has loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A store has become slow, or is recovering from that (B7).
    Slowness(StoreId, Slowness),
    /// A scheduler is paused.
    Paused(Scheduler, Pause),
    /// A scheduler was resumed, or its pause is over.
    Resumed(Scheduler),
    /// A store is evicted: it must lead no region.
    Evicted(StoreId),
    /// A store's eviction has ended, or the evicted store was removed.
    Unevicted(StoreId),
    /// A placement rule is new or has changed.
    RuleSet(Box<Rule>),
    /// The placement rule with this id was removed.
    RuleRemoved(String),
    /// A leaving store cannot be emptied now. This is logged at most once a minute for each store.
    Stalled(StoreId, Drain),
    /// The given number of regions need a new peer, and no store can take it. This is logged at most once a minute for
    /// each reason.
    Unplaced(u64, Obstacle),
    /// The repair of a damaged store has reached the stage in this record (H5).
    Rebuild(RebuildRecord),
    /// Each region of a new cluster has had all its voters. From now on, the coordinator answers the region look-ups of
    /// clients.
    Founded,
    /// The timestamps are far ahead of the wall clock, by the given time (T17).
    TimestampsAhead(Duration),
    /// A new cluster, which had no kind yet, has become raw or transactional (T21).
    KindDecided(ClusterKind),
    /// The configuration asks for another kind than the cluster has.
    KindKept {
        /// The cluster's kind.
        kind: ClusterKind,
        /// The configured kind.
        configured: ClusterKind,
    },
}

impl Notice {
    /// Writes the notice to the log.
    pub fn log(&self, logger: &Logger) {
        match self {
            Self::Slowness(store, Slowness::Slow) => {
                warn!(logger, "store is slow, and loses its leaders"; "store_id" => store.0);
            }
            Self::Slowness(store, Slowness::Overloaded) => {
                warn!(logger, "store is slow, as too many others are: it keeps its leaders"; "store_id" => store.0);
            }
            Self::Slowness(store, Slowness::Recovering) => {
                info!(logger, "store is no longer slow, and is not trusted yet"; "store_id" => store.0);
            }
            Self::Slowness(store, Slowness::Normal) => info!(logger, "store is trusted again"; "store_id" => store.0),
            Self::Paused(scheduler, pause) => {
                let duration = match pause {
                    Pause::UntilResumed => "until resumed".to_owned(),
                    Pause::For(duration) => format!("{duration:?}"),
                };
                info!(logger, "scheduler is paused"; "scheduler" => scheduler.name(), "duration" => duration);
            }
            Self::Resumed(scheduler) => info!(logger, "scheduler is no longer paused"; "scheduler" => scheduler.name()),
            Self::Evicted(store) => info!(logger, "store is evicted"; "store_id" => store.0),
            Self::Unevicted(store) => info!(logger, "store is no longer evicted"; "store_id" => store.0),
            Self::RuleSet(rule) => {
                info!(logger, "rule is set"; "rule" => &rule.id, "range" => %rule.range, "replicas" => rule.replicas);
            }
            Self::RuleRemoved(id) => info!(logger, "rule is removed"; "rule" => id),
            Self::Stalled(store, drain) => {
                warn!(logger, "a store that is to leave cannot be emptied now"; "store_id" => store.0,
                    "regions" => drain.regions, "waiting" => drain.waiting.values().sum::<u64>(),
                    "because" => drain.main_obstacle().map_or("", Obstacle::why));
            }
            Self::Unplaced(regions, obstacle) => {
                warn!(logger, "regions need a new replica, and no store can take it";
                    "regions" => regions, "because" => obstacle.why());
            }
            Self::Rebuild(rebuild) => {
                warn!(logger, "the repair of a damaged store has made a step"; "store_id" => rebuild.store.0,
                    "stage" => ?rebuild.stage, "successor" => rebuild.successor.map(|store| store.0),
                    "cause" => &rebuild.damage.cause);
            }
            Self::Founded => info!(logger, "all regions have their voters: the new cluster serves clients"),
            Self::TimestampsAhead(lead) => {
                warn!(logger, "timestamps are far ahead of the clock, and never go back: a clock was ahead, or is behind now";
                    "ahead_seconds" => lead.as_secs());
            }
            Self::KindDecided(kind) => info!(logger, "the cluster has got its kind, for life"; "kind" => %kind),
            Self::KindKept { kind, configured } => {
                warn!(logger, "the cluster keeps its kind: coordinator.api counts only for a new or open cluster";
                    "kind" => %kind, "configured" => %configured);
            }
        }
    }
}
