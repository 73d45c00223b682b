//! The functions of a store's handle for the system region, and for the coordinator that lives beside its leader.

use region::{Proposal, Request, Role};
use types::system::check_birth;
use types::{
    Growth, KeyRange, RecordChanges, Records, RegionDescriptor, RegionId, RequestError, RequestHeader, Responder, Term,
    WriteResponder,
};

use super::{RegionView, StoreCounts, StoreHandle};
use crate::error::StoreError;

impl StoreHandle {
    /// The system region, if the store has a peer of it.
    pub fn system_region(&self) -> Option<RegionView> {
        self.parts.regions.table().system()
    }

    /// [`counts`](Self::counts) for people: `regions` and `leaders` are without the system region, which holds no keys
    /// (C1).
    pub fn user_counts(&self) -> StoreCounts {
        let mut counts = self.counts();
        if let Some(system) = self.system_region() {
            counts.regions = counts.regions.saturating_sub(1);
            counts.leaders = counts.leaders.saturating_sub(usize::from(system.role == Role::Leader));
        }
        counts
    }

    /// [`regions`](Self::regions), and behind them the system region.
    pub fn all_regions(&self) -> Vec<RegionView> {
        let mut regions = self.regions();
        regions.extend(self.system_region());
        regions
    }

    /// Creates this store's first peer of a system region, with the region's first records (C2, C3). All first members
    /// must get the same arguments, from one durable decision. Does nothing if the descriptor names no peer here, or if
    /// the store has or had a peer of the region.
    ///
    /// Blocks on both engines, for a flush.
    ///
    /// # Errors
    /// [`StoreError::SystemRegion`] if [`check_birth`] refuses the arguments, or the store has stopped. A failure of an
    /// engine stops the store, and gives the same error.
    pub fn create_system_peer(&self, descriptor: RegionDescriptor, records: Records) -> Result<(), StoreError> {
        check_birth(&descriptor, &records).map_err(|cause| StoreError::SystemRegion { cause })?;
        let created = self.parts.supervisor.guard(|| self.parts.lifecycle.create_system_peer(descriptor, &records));
        let cause = "the store has stopped, and creates no peer of the system region: see its log";
        created.ok_or_else(|| StoreError::SystemRegion { cause: cause.to_owned() })
    }

    /// Changes records of the system region, atomically. The changes enter the log only while this store leads in
    /// exactly `term` (C5). They pass a full disk (D18). The caller keeps to
    /// [`MAX_RECORDS_BYTES`](types::system::MAX_RECORDS_BYTES).
    ///
    /// The answer is `StaleCommand` in another term, and otherwise as that of [`write`](Self::write).
    pub fn write_records(&self, term: Term, changes: RecordChanges, responder: WriteResponder) {
        let header = match self.system_header() {
            Ok(header) => RequestHeader { term: Some(term), ..header },
            Err(error) => return responder.respond(Err(error)),
        };
        let command = apply::build::records(changes);
        let keys = KeyRange::system();
        let growth = Growth::Grows;
        let proposal = Proposal { header, command, keys, deadline: None, tenure: None, growth, responder };
        self.request(header.region_id, Request::Write(Box::new(proposal)));
    }

    /// Reads all records of the system region, ordered by key, if this store leads the region. The answer also has the
    /// term of the leadership. The records hold every write of earlier terms that will ever take effect (D16).
    ///
    /// The errors are those of [`query`](Self::query). The caller bounds the number of its unanswered calls.
    pub fn read_records(&self, responder: Responder<Result<(Term, Records), RequestError>>) {
        match self.system_header() {
            Ok(header) => self.parts.reads.read_records(header, responder),
            Err(error) => responder.respond(Err(error)),
        }
    }

    /// Confirms that this store led a region in exactly `term`, at a moment after this call began (C5). Under a lease
    /// the answer comes within the call. Otherwise all callers that wait share one question to a quorum.
    ///
    /// The answer is `StaleCommand` if the store leads in another term, and otherwise as that of
    /// [`query`](Self::query).
    pub fn confirm_leader(&self, region: RegionId, term: Term, responder: Responder<Result<(), RequestError>>) {
        self.parts.reads.confirm_leader(region, term, responder);
    }

    fn system_header(&self) -> Result<RequestHeader, RequestError> {
        self.parts.env.status.refusal().map_or(Ok(()), Err)?;
        let view = self.system_region().ok_or(RequestError::RegionNotFound { region: RegionId(0) })?;
        Ok(RequestHeader { region_id: view.descriptor.id, epoch: view.descriptor.epoch, ..RequestHeader::default() })
    }
}
