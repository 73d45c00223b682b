//! Whether repairs can proceed: answers for people, by the rules that the checkers use.

use std::time::Duration;

use types::{Instant, PeerRole, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::drain::Drain;
use crate::machine::Placement;
use crate::operator::copies::StoreCopies;
use crate::operator::{Ending, Operator};
use crate::plan::candidates::Unfit;
use crate::table::RegionReport;

/// An operator that is made so soon after another one timed out is a new try of the same work. A region reports once a
/// minute.
const RETRY_WITHIN: Duration = Duration::from_secs(120);

impl Obstacle {
    /// Whether the obstacle stays until people act. The other obstacles only set the pace of the work.
    pub fn needs_people(self) -> bool {
        match self {
            Self::Halted | Self::Quorum | Self::NoSuccessor => true,
            Self::NoStore(unfit) => unfit <= Unfit::Disconnected,
            Self::Unprepared
            | Self::Operators
            | Self::RemovalLimit
            | Self::Sending
            | Self::Copying
            | Self::NoIds
            | Self::Learner => false,
        }
    }
}

impl Placement {
    /// How many voters the system region should have (C4).
    pub fn system_voters(&self) -> usize {
        self.context(Instant::ORIGIN).system_voters()
    }

    /// Whether all regions have reported, each with at least `replication.max-replicas` voters, or as many as its rule
    /// asks for. The system region is among them.
    pub fn is_replicated(&self) -> bool {
        let has_voters = |region: &RegionReport| {
            let wanted =
                if region.is_system() { self.config().max_replicas } else { self.replicas(&region.descriptor.range) };
            region.voters().filter(|peer| peer.role == PeerRole::Voter).count() >= wanted
        };
        let cluster = self.cluster();
        cluster.system().is_some_and(has_voters) && cluster.regions().all(has_voters) && self.table().is_complete()
    }

    /// Whether a store gets no new peer for lack of space.
    pub fn is_low_on_space(&self, store: StoreId) -> bool {
        self.cluster().store(store).is_some_and(|store| store.is_low_on_space(self.config().low_space_percent))
    }

    /// How the replacement of a store's peers stands, if the store is lost: it was given up, or has been silent for too
    /// long.
    pub fn replacement(&self, now: Instant, store: StoreId) -> Option<Drain> {
        let max_down = self.config().max_store_down_time;
        let is_lost =
            self.cluster().store(store).is_none_or(|known| !known.is_leaving && known.silence(now) > max_down);
        (is_lost && self.cluster().peers(store) > 0).then(|| self.drain(now, store))
    }

    /// How the copies to a store stand.
    pub fn copies_to(&self, now: Instant, store: StoreId) -> StoreCopies {
        self.context(now).controller.copies().to(store)
    }

    /// For how long an operator has made no progress. An operator that repeats one that timed out inherits its wait,
    /// until it finishes a step or moves data.
    pub fn standstill(&self, now: Instant, operator: &Operator) -> Duration {
        let earlier = self.records().rev().find(|record| record.operator.region == operator.region);
        let repeated = earlier.filter(|record| {
            matches!(record.ending, Ending::TimedOut(_))
                && record.operator.name == operator.name
                && operator.current == 0
                && !self.context(now).controller.copies().has_moved_data(operator.region)
                && operator.created.since(record.ended) <= RETRY_WITHIN
        });
        now.since(repeated.map_or(operator, |record| &record.operator).advanced)
    }
}
