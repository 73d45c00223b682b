//! The records of regions, by id.

use std::collections::BTreeMap;

use types::RegionId;

use super::info::RegionInfo;

/// The records in a page. It fills one of the allocator's sizes.
const PAGE: usize = (1 << 20) / size_of::<Option<RegionInfo>>();

/// The records lie side by side. In the nodes of a tree, or each in a box of the allocator's sizes, they would take
/// more memory. They lie in pages, so that no report has to wait for a copy of all of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    slots: BTreeMap<RegionId, u32>,
    pages: Vec<Vec<Option<RegionInfo>>>,
    /// The slots of removed records.
    free: Vec<u32>,
}

impl Records {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Those with this id or a higher one, ordered by id.
    pub(super) fn iter_from(&self, first: RegionId) -> impl Iterator<Item = &RegionInfo> {
        self.slots.range(first..).filter_map(|(_, slot)| self.slot(*slot))
    }

    pub(super) fn get(&self, id: RegionId) -> Option<&RegionInfo> {
        self.slot(*self.slots.get(&id)?)
    }

    pub(super) fn get_mut(&mut self, id: RegionId) -> Option<&mut RegionInfo> {
        self.slot_mut(*self.slots.get(&id)?).as_mut()
    }

    pub(super) fn insert(&mut self, info: RegionInfo) {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = self.slots.len();
            // The first page grows as needed, so that a small table stays small.
            self.pages.resize_with(slot / PAGE + 1, || Vec::with_capacity(slot.min(PAGE)));
            self.pages[slot / PAGE].push(None);
            u32::try_from(slot).expect("no memory holds more records")
        });
        let before = self.slots.insert(info.descriptor().id, slot);
        assert!(before.is_none(), "a region with the same id was removed before");
        *self.slot_mut(slot) = Some(info);
    }

    pub(super) fn remove(&mut self, id: RegionId) -> Option<RegionInfo> {
        let slot = self.slots.remove(&id)?;
        self.free.push(slot);
        self.slot_mut(slot).take()
    }

    fn slot(&self, slot: u32) -> Option<&RegionInfo> {
        self.pages[slot as usize / PAGE][slot as usize % PAGE].as_ref()
    }

    fn slot_mut(&mut self, slot: u32) -> &mut Option<RegionInfo> {
        &mut self.pages[slot as usize / PAGE][slot as usize % PAGE]
    }
}
