//! Reads under a leader's lease: no message and no poller (V1).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::polling::is_poller;
use types::reserved::is_reserved;
use types::{ColumnFamily, Instant, KeyRange, RegionId, RequestHeader, Term, successor};

use super::query::Query;
use super::{Reads, read_leases};
use crate::regions::{Leased, RequestKind};

/// A read that takes longer has probably waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(200);
/// The longest time for which one slow read sends the other reads to the workers.
const LONGEST_DETOUR: Duration = Duration::from_secs(1);

/// Keeps slow reads from filling the threads of the network, which also carry beats and raft's messages. After a slow read, the
/// workers do all reads for twice as long as the slow read took.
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

    /// Reads a key on this thread, if this store holds the lease of the key's region. After `None` the caller must use
    /// [`query`](Self::query), which also names all errors.
    pub(crate) fn get_leased(&self, family: ColumnFamily, key: &Bytes) -> Option<Option<Bytes>> {
        if !self.may_read_here(1) || is_reserved(family, key) {
            return None;
        }
        let leased = read_leases::of_key(&self.regions, key).filter(|leased| self.holds(leased))?;
        let value = self.env.engines.state.get(family.into(), key).ok()?;
        // After the read (V1): meanwhile the keys may have gone to another region, or may have been cleared.
        if leased.read_lease.range_guard.has_ended() {
            return None;
        }
        self.env.metrics.lease_reads.inc();
        let bytes = value.as_ref().map_or(0, |value| (key.len() + value.len()) as u64);
        let range = || KeyRange { start: key.clone(), end: successor(key) };
        leased.counters.note_read(Some(RequestKind::Get), range, value.is_some().into(), bytes);
        Some(value)
    }

    /// The permit for a read, if the lease holds now. The data may be read later: they only get newer while the extent lasts.
    pub(super) fn leased_for(&self, header: &RequestHeader) -> Option<Arc<Leased>> {
        read_leases::of_region(&self.regions, header.region_id)
            .filter(|leased| leased.read_lease.admits(header) && self.holds(leased))
    }

    /// Whether a query is short enough for the calling thread.
    pub(super) fn is_short(&self, query: &Query) -> bool {
        match query {
            Query::Get { .. } => self.may_read_here(1),
            Query::MultiGet { keys, .. } => self.may_read_here(keys.len()),
            // The responder of a snapshot may read for as long as it likes.
            Query::Scan(_) | Query::Checksum { .. } | Query::Snapshot => false,
        }
    }

    /// The caller may be a responder or an observer on a raft poller (V5).
    fn may_read_here(&self, keys: usize) -> bool {
        keys <= self.env.config.reads.max_inline_keys && !is_poller()
    }

    fn holds(&self, leased: &Leased) -> bool {
        self.env.status.refusal().is_none() && leased.read_lease.holds(self.env.clock.uptime())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_read_sends_others_to_the_workers() {
        let (detour, at) = (Detour::default(), |micros| Instant::ORIGIN + Duration::from_micros(micros));
        detour.note_read(at(0), at(20));
        assert!(detour.is_over(at(20)));
        detour.note_read(at(1000), at(2000));
        assert!(!detour.is_over(at(3999)) && detour.is_over(at(4000)));
        detour.note_read(at(0), at(60_000_000));
        assert!(detour.is_over(at(61_000_000)));
    }
}
