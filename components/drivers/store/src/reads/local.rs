//! Whether a read can be served under a leader's lease, without a message or a poller (V1), and on which thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::polling::is_poller;
use region::RangeGuard;
use types::{Instant, RegionId, RequestHeader, Term};

use super::query::Query;
use super::unchecked::Grant;
use super::{Reads, read_leases};
use crate::regions::Leased;

impl Grant for Arc<Leased> {
    fn range_guard(&self) -> &RangeGuard {
        &self.read_lease.range_guard
    }
}

/// A read that takes longer has probably waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(200);
/// The longest time for which one slow read sends the other reads to the workers.
const LONGEST_DETOUR: Duration = Duration::from_secs(1);

/// Keeps slow reads from filling the threads of the network, which also carry liveness heartbeats and raft's messages. After a
/// slow read, the workers do all reads for twice as long as the slow read took.
#[derive(Default)]
pub(super) struct Detour(AtomicU64);

impl Detour {
    pub(super) fn is_over(&self, now: Instant) -> bool {
        now.0 >= self.0.load(Ordering::Relaxed)
    }

    pub(super) fn note_read(&self, began: Instant, ended: Instant) {
        if ended - began > SLOW_READ {
            self.0.fetch_max((ended + ((ended - began) * 2).min(LONGEST_DETOUR)).0, Ordering::Relaxed);
        }
    }
}

impl Reads {
    /// The term in which this store holds the lease of a region at this moment.
    pub(crate) fn lease(&self, region: RegionId) -> Option<Term> {
        self.regions.table().leased(region).filter(|leased| self.holds(leased)).map(|leased| leased.read_lease.term)
    }

    /// The read lease for a request, if it holds now. The data may be read later: they only get newer while the range guard lasts.
    pub(crate) fn leased_for(&self, header: &RequestHeader) -> Option<Arc<Leased>> {
        read_leases::of_region(&self.regions, header.region_id)
            .filter(|leased| leased.read_lease.admits(header) && self.holds(leased))
    }

    /// Whether a query is short enough for the calling thread.
    pub(super) fn is_short(&self, query: &Query) -> bool {
        match query {
            Query::Get { .. } => self.may_read_here(1),
            Query::MultiGet { keys, .. } => self.may_read_here(keys.len()),
            // One seek may pass every key of a deleted range. The responder of a snapshot may read for as long as it likes.
            Query::Scan(_) | Query::Checksum { .. } | Query::Export(_) | Query::Snapshot => false,
        }
    }

    /// The caller may be a responder or an observer on a raft poller (V5).
    pub(super) fn may_read_here(&self, keys: usize) -> bool {
        keys <= self.env.config.reads.max_inline_keys && !is_poller()
    }

    pub(super) fn holds(&self, leased: &Leased) -> bool {
        self.env.status.refusal().is_none() && leased.read_lease.holds(self.env.clock.uptime())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_read_sends_others_to_the_workers() {
        let detour = Detour::default();
        let at = |micros| Instant::ORIGIN + Duration::from_micros(micros);
        detour.note_read(at(0), at(20));
        assert!(detour.is_over(at(20)));
        detour.note_read(at(1000), at(2000));
        assert!(!detour.is_over(at(3999)) && detour.is_over(at(4000)));
        detour.note_read(at(0), at(60_000_000));
        assert!(detour.is_over(at(61_000_000)));
    }
}
