//! The functions of a store's handle for splits.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::EngineError;
use region::SplitResponder;
use slog::{debug, warn};
use types::reserved::{BEHIND_RESERVED, RESERVED_FAMILY, RESERVED_KEY};
use types::{
    KeyGroups, KeyRange, NewRegion, NewRegionIds, RegionDescriptor, RegionEpoch, RegionId, RequestError, RequestHeader,
    Responder, SplitPlan, WriteResponder,
};

use super::StoreHandle;
use crate::env::ids::{SplitIds, SplitIdsAnswer};
use crate::regions::flow::{Reader, RegionFlow, RegionSize};

impl StoreHandle {
    /// Sets the source of ids for new regions. Without one, the store splits no region automatically, and refuses
    /// [`split_at`](Self::split_at).
    pub fn attach_split_ids(&self, ids: Arc<dyn SplitIds>) {
        self.parts.env.attach_split_ids(ids);
    }

    /// Names the groups of raw keys that no split of this store may part. Only the first call counts.
    pub fn attach_groups(&self, groups: KeyGroups) {
        let groups = self.parts.env.groups.get_or_init(|| groups);
        let regions = self.regions();
        let mut parted = regions.iter().filter_map(|view| groups.parted_by(&view.descriptor.range.start));
        if let Some(first) = parted.next() {
            warn!(self.parts.env.logger, "keys that shall stay together lie in several regions already: copy them to a new prefix";
                "first_group" => ?first, "borders" => 1 + parted.count());
        }
    }

    /// The groups of keys that stay in one region.
    pub fn groups(&self) -> &KeyGroups {
        static NONE: KeyGroups = KeyGroups::NONE;
        self.parts.env.groups.get().unwrap_or(&NONE)
    }

    /// A key inside a region, near this one, at which the region may be split: it parts no row (T7) and no group.
    pub fn border_within(&self, key: &Bytes, region: &KeyRange) -> Option<Bytes> {
        self.groups().border_near(self.border(key)?, region)
    }

    /// Rounds ascending keys to at most `most` borders inside a region (T7). A key becomes the start of its row or
    /// group. If a part begins there already, the key becomes the end. So a large row or group gets a region of its
    /// own, and stays whole.
    ///
    /// # Errors
    /// The engine's.
    pub fn borders_near(
        &self,
        keys: impl IntoIterator<Item = Bytes>,
        region: &KeyRange,
        most: usize,
    ) -> Result<Vec<Bytes>, EngineError> {
        let mut borders = Vec::new();
        let mut rest = region.clone();
        for key in keys {
            if borders.len() == most {
                break;
            }
            if key <= rest.start {
                continue;
            }
            let border = match self.border(&key) {
                Some(row) if row == rest.start => self.row_behind(&row, &rest)?,
                _ => self.border_within(&key, &rest),
            };
            if let Some(border) = border {
                rest.start = border.clone();
                borders.push(border);
            }
        }
        Ok(borders)
    }

    /// The next row of a range that has data. Only the layer can make a row, so the store must find one.
    fn row_behind(&self, row: &Bytes, range: &KeyRange) -> Result<Option<Bytes>, EngineError> {
        let behind = KeyRange::new(KeyRange::prefix(row).end, range.end.clone());
        if behind.start.is_empty() || behind.is_empty() {
            return Ok(None);
        }
        let next = engine::split::first_key(&*self.engines().state, &behind)?;
        Ok(next.and_then(|key| self.border_within(&key, range)))
    }

    pub(super) fn check_border(&self, key: &Bytes) -> Result<(), RequestError> {
        self.groups().check_border(key).map_err(|reason| RequestError::Invalid { reason })?;
        self.parts.layers.check_border(key)
    }

    /// Cuts a region at keys, under ids that the store asks for by itself. Only on the leader's store, under the epoch
    /// for which the keys were chosen.
    ///
    /// Keys come in any order. Those at which the region begins or ends are cut already, and count as done. The answer
    /// has the regions behind the split in the order of their keys. It is `KeyNotInRegion` for a key that lies
    /// elsewhere, `ServerIsBusy` when there are no ids now; otherwise as [`split`](Self::split) answers.
    pub fn split_at(&self, region: RegionId, epoch: RegionEpoch, mut keys: Vec<Bytes>, responder: SplitResponder) {
        let Some(view) = self.region(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let descriptor = view.descriptor;
        if descriptor.epoch != epoch {
            let current = vec![(*descriptor).clone()];
            return responder.respond(Err(RequestError::EpochNotMatch { region, current }));
        }
        let range = &descriptor.range;
        keys.retain(|key| *key != range.start && *key != range.end);
        keys.sort_unstable();
        keys.dedup();
        if let Some(key) = keys.iter().find(|key| !range.contains(key)) {
            let key = key.clone();
            let range = range.clone();
            return responder.respond(Err(RequestError::KeyNotInRegion { key, region, range }));
        }
        if keys.is_empty() {
            return responder.respond(Ok(vec![(*descriptor).clone()]));
        }
        let Some(ids) = self.parts.env.split_ids() else {
            let reason = "this store is given no ids for new regions: split where ids are handed out".to_owned();
            return responder.respond(Err(RequestError::Invalid { reason }));
        };
        self.cut(&*ids, &descriptor, keys, responder);
    }

    /// Asks for ids, and proposes the split when they come.
    pub(crate) fn cut(
        &self,
        ids: &dyn SplitIds,
        region: &RegionDescriptor,
        keys: Vec<Bytes>,
        responder: SplitResponder,
    ) {
        let count = keys.len();
        let id = region.id;
        let epoch = region.epoch;
        debug!(self.parts.env.logger, "ids asked for"; "region_id" => id.0, "keys" => count);
        // The source of ids may keep the responder for long. A weak handle does not keep the store open.
        let store = self.downgrade();
        let answer = Responder::new(move |ids: Option<SplitIdsAnswer>| {
            let busy = |reason| Err(RequestError::ServerIsBusy { reason });
            match (store.upgrade(), ids) {
                (Some(store), Some(ids)) if ids.len() == count => {
                    let new = |(key, ids): (Bytes, NewRegionIds)| NewRegion { key, id: ids.region, peers: ids.peers };
                    let regions = keys.into_iter().zip(ids).map(new).collect();
                    store.split(id, epoch, SplitPlan { regions, right_derive: true }, responder);
                }
                (Some(_), Some(_)) => responder.respond(busy("as many ids as new regions were asked for, others came")),
                (Some(_), None) => responder.respond(busy("there are no ids for new regions now")),
                (None, _) => responder.respond(busy("the store is stopped")),
            }
        });
        ids.ask(region, count, answer);
    }

    /// Swaps what the store itself keeps under the [reserved key](types::reserved), if it is what is expected. Only the
    /// region that begins at the start of the key space has it. Answers like [`write`](Self::write).
    pub fn swap_reserved(
        &self,
        header: RequestHeader,
        expected: Option<Bytes>,
        value: Bytes,
        responder: WriteResponder,
    ) {
        let command = apply::build::compare_and_swap(RESERVED_FAMILY, RESERVED_KEY, expected, Some(value));
        self.propose(header, command, KeyRange { start: RESERVED_KEY, end: BEHIND_RESERVED }, None, responder);
    }

    /// Counts a read of a region, with its range and the keys and bytes that it found. Callers that read from snapshots
    /// must call this function, because the store cannot count these reads as load by itself.
    pub fn note_read(&self, region: RegionId, range: &KeyRange, keys: u64, bytes: u64) {
        self.parts.regions.flows().note_read(region, range, keys, bytes);
    }

    /// The regions that may have had traffic since the last call. For one caller, which reports the store's load.
    pub fn take_used_regions(&self) -> BTreeSet<RegionId> {
        self.parts.regions.flows().take_news(Reader::StoreReports)
    }

    /// As [`take_used_regions`](Self::take_used_regions), for one other caller, which reports the regions under load
    /// (C10).
    pub fn take_regions_with_traffic(&self) -> BTreeSet<RegionId> {
        self.parts.regions.flows().take_news(Reader::RegionReports)
    }

    /// What passed through a region on this store; nothing when none of it was counted yet.
    pub fn region_flow(&self, region: RegionId) -> Option<RegionFlow> {
        self.parts.regions.flows().get(region).map(|counters| counters.flow())
    }

    /// About how much a region holds, as it was when the store measured it last. Measured is what the store leads:
    /// `None` says that it does not know yet.
    pub fn region_size(&self, region: RegionId) -> Option<RegionSize> {
        self.parts.regions.flows().get(region).and_then(|counters| counters.size())
    }
}
