//! The source of ids for new regions.

use types::{NewRegionIds, PeerId, RegionDescriptor, Responder};

/// The ids of all regions that a split makes.
pub type SplitIdsAnswer = Vec<NewRegionIds>;

/// A source of ids. It never gives an id twice, to any store.
///
/// Set it with [`StoreHandle::attach_split_ids`](crate::StoreHandle::attach_split_ids). It is kept for as long
/// as the store: an implementation that needs the store's handle holds a
/// [`WeakStoreHandle`](crate::WeakStoreHandle).
pub trait SplitIds: Send + Sync + 'static {
    /// Asks for the ids of `count` new regions that are to be cut off from `region`, each with a peer beside each of
    /// its.
    ///
    /// Must not block: it is called on the store's threads and on those of its users. The answer may come on any
    /// thread, at once or much later; nothing (also by dropping the responder) means that there are none now, and the
    /// store asks again later. Ids that are not used in the end are lost.
    fn ask(&self, region: &RegionDescriptor, count: usize, responder: Responder<Option<SplitIdsAnswer>>);

    /// Asks for the id of a new peer of `region`. Answers like [`ask`](Self::ask).
    ///
    /// The id must be larger than all ids that any store has got before: a store refuses a peer whose id is not above
    /// those of the region's earlier peers there (D7). The default fits a source that gives all ids in order.
    fn ask_peer(&self, region: &RegionDescriptor, responder: Responder<Option<PeerId>>) {
        // Regions and peers share one space of ids.
        let first = |ids: Option<SplitIdsAnswer>| Some(PeerId(ids?.first()?.region.0));
        self.ask(region, 1, Responder::new(move |ids| responder.respond(first(ids))));
    }
}
