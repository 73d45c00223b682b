//! Whether a read can be served under a leader's lease, without a message or a poller (V1), and on which thread.

use std::sync::Arc;

use engine::polling::is_poller;
use region::RangeGuard;
use types::{RegionDescriptor, RegionId, RequestHeader, Term};

use super::query::{Query, Scan};
use super::scanner::Slice;
use super::unchecked::Grant;
use super::{Reads, read_leases};
use crate::regions::Leased;

impl Grant for Arc<Leased> {
    fn range_guard(&self) -> &RangeGuard {
        &self.read_lease.range_guard
    }
}

impl Reads {
    /// The term in which this store holds the lease of a region at this moment.
    pub(crate) fn lease(&self, region: RegionId) -> Option<Term> {
        self.regions.table().leased(region).filter(|leased| self.holds(leased)).map(|leased| leased.read_lease.term)
    }

    /// The read lease for a request, if it holds now. The data may be read later: they only get newer while the range
    /// guard lasts.
    pub(crate) fn leased_for(&self, header: &RequestHeader) -> Option<Arc<Leased>> {
        read_leases::of_region(&self.regions, header.region_id)
            .filter(|leased| leased.read_lease.admits(header) && self.holds(leased))
    }

    /// See [`StoreHandle::addressed_region`](crate::StoreHandle::addressed_region).
    pub(crate) fn addressed_region(&self, header: &RequestHeader) -> Option<Arc<RegionDescriptor>> {
        let region = match read_leases::of_region(&self.regions, header.region_id) {
            Some(leased) => Arc::clone(&leased.read_lease.range_guard.descriptor),
            None => self.regions.table().get(header.region_id)?.descriptor,
        };
        (region.epoch.version == header.epoch.version).then_some(region)
    }

    /// Whether a query is short enough for the calling thread.
    pub(super) fn is_short(&self, query: &Query, leased: &Leased) -> bool {
        match query {
            Query::Get { .. } | Query::Ttl { .. } => self.may_read_here(1),
            Query::MultiGet { keys, .. } => self.may_read_here(keys.len()),
            // One move may pass a thousand due keys.
            Query::Scan(scan) | Query::EncodedScan(scan) => {
                self.has_short_slice(scan) && self.due_time(leased).is_none()
            }
            // The responder of a snapshot may read for as long as it likes.
            Query::Checksum { .. } | Query::Export(_) | Query::Snapshot => false,
        }
    }

    /// Whether the first slice of a scan has a bound (V8). Each range costs a seek. One move passes every key of a
    /// deleted range that is not flushed yet, and a backward move does so even beyond the region's start.
    fn has_short_slice(&self, scan: &Scan) -> bool {
        let is_bounded = scan.ranges.len() == 1 && !scan.reverse && !self.watermark.has_unflushed_range_delete();
        is_bounded && self.may_read_here(scan.limit.clamp(1, Slice::QUICK.pairs))
    }

    /// The present time, if a key of a leased region may be due.
    #[inline]
    pub(super) fn due_time(&self, leased: &Leased) -> Option<u64> {
        if self.expiry.has_ends() { self.expiry.due_time(&leased.counters) } else { None }
    }

    /// The caller may be a responder or an observer on a raft poller (V5).
    pub(super) fn may_read_here(&self, keys: usize) -> bool {
        keys <= self.env.config.reads.max_inline_keys && !is_poller()
    }

    pub(super) fn holds(&self, leased: &Leased) -> bool {
        self.env.status.refusal().is_none() && leased.read_lease.holds(self.env.clock.uptime())
    }
}
