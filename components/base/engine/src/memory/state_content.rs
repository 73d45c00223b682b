//! What a state engine holds, and every state that a crash may put it back to.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use types::KeyRange;

use super::fault::FaultPoint;
use super::file::Pair;
use super::space::Space;
use super::tables::Tables;
use super::tree::Tree;
use crate::{Family, Result, StateBatch, StateOp, StateStatistics};

/// One moment of all column families. Cloning it costs nothing.
#[derive(Clone, Default)]
pub(super) struct Moment {
    families: [Tree; Family::ALL.len() + 1],
}

impl Moment {
    pub(super) fn family(&self, family: Family) -> &Tree {
        &self.families[usize::from(family.number())]
    }

    fn family_mut(&mut self, family: Family) -> &mut Tree {
        &mut self.families[usize::from(family.number())]
    }

    /// Everything, ordered by family and key.
    pub(super) fn pairs(&self) -> Vec<(Family, Bytes, Bytes)> {
        let mut pairs = Vec::new();
        for family in Family::ALL.into_iter().chain([Family::Expiry]) {
            let tree = self.family(family);
            let mut next = tree.first_from(Bound::Unbounded);
            while let Some(node) = next {
                pairs.push((family, node.key.clone(), node.value.clone()));
                next = tree.first_from(Bound::Excluded(&node.key));
            }
        }
        pairs
    }

    fn bytes(&self) -> u64 {
        self.families.iter().map(Tree::bytes).sum()
    }

    fn apply(&mut self, batch: &StateBatch) {
        for op in batch.ops() {
            match op {
                StateOp::Put(family, key, value) => self.family_mut(*family).insert(key.clone(), value.clone()),
                StateOp::Delete(family, key) => self.family_mut(*family).remove(key),
                StateOp::DeleteRange(family, range) => self.family_mut(*family).remove_range(range),
            }
        }
    }
}

/// Keys of one column family that became durable at once.
#[derive(Clone)]
struct Ingested {
    family: Family,
    pairs: Vec<Pair>,
}

impl Ingested {
    fn apply(&self, moment: &mut Moment) {
        let tree = moment.family_mut(self.family);
        for (key, value) in &self.pairs {
            tree.insert(key.clone(), value.clone());
        }
    }

    fn bytes(&self) -> u64 {
        self.pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

#[derive(Clone)]
enum Event {
    /// Lost by a crash, unless all batches before it and itself survive.
    Batch(StateBatch),
    /// Never lost.
    Ingested(Ingested),
}

impl Event {
    fn batch(&self) -> Option<&StateBatch> {
        if let Self::Batch(batch) = self { Some(batch) } else { None }
    }
}

/// The state engine's part of a disk.
#[derive(Clone, Default)]
pub(super) struct StateContent {
    /// What the last flush wrote.
    flushed: Moment,
    /// What happened since, in order.
    since: Vec<Event>,
    /// All of it together: what readers see.
    pub(super) current: Moment,
    unflushed_bytes: u64,
    unflushed_batches: usize,
    ingested_bytes: u64,
    /// `None` on a disk that holds only the live data.
    pub(super) tables: Option<Tables>,
    pub(super) is_open: bool,
    /// Since it was opened.
    statistics: StateStatistics,
}

impl StateContent {
    pub(super) fn open(&mut self) {
        self.is_open = true;
        self.statistics = StateStatistics::default();
    }

    pub(super) fn unflushed_batches(&self) -> usize {
        self.unflushed_batches
    }

    pub(super) fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes
    }

    /// What a reader past all memory sees, but for what was ingested.
    pub(super) fn flushed(&self) -> &Moment {
        &self.flushed
    }

    pub(super) fn statistics(&self) -> StateStatistics {
        StateStatistics { unflushed_bytes: self.unflushed_bytes, disk_bytes: self.disk_bytes(), ..self.statistics }
    }

    /// The bytes of a range. Only tables count what was deleted.
    pub(super) fn bytes_in(&self, family: Family, range: &KeyRange) -> u64 {
        match &self.tables {
            Some(tables) => tables.bytes_in(family, range),
            None => self.current.family(family).amount_in(range).bytes,
        }
    }

    /// The keys of a range. Only tables count what was overwritten.
    pub(super) fn keys_in(&self, family: Family, range: &KeyRange) -> u64 {
        match &self.tables {
            Some(tables) => tables.keys_in(family, range),
            None => self.current.family(family).amount_in(range).keys,
        }
    }

    fn disk_bytes(&self) -> u64 {
        self.tables.as_ref().map_or_else(|| self.flushed.bytes() + self.ingested_bytes, Tables::bytes)
    }

    pub(super) fn write(&mut self, batch: &StateBatch) {
        self.current.apply(batch);
        self.tables.iter_mut().for_each(|tables| tables.write(batch));
        self.unflushed_bytes += batch.bytes() as u64;
        self.unflushed_batches += 1;
        self.since.push(Event::Batch(batch.clone()));
    }

    pub(super) fn flush(&mut self, space: &Space) -> Result<()> {
        match &mut self.tables {
            Some(tables) => tables.flush(space.free())?,
            None => space.check(FaultPoint::StateFlush, self.unflushed_bytes)?,
        }
        if self.unflushed_batches > 0 {
            self.statistics.flushes += 1;
            self.statistics.flushed_bytes += self.unflushed_bytes;
        }
        self.restart_from(self.current.clone(), space);
        Ok(())
    }

    /// Makes a moment the durable one and the only one.
    fn restart_from(&mut self, moment: Moment, space: &Space) {
        self.current = moment.clone();
        self.flushed = moment;
        self.since.clear();
        (self.unflushed_bytes, self.unflushed_batches, self.ingested_bytes) = (0, 0, 0);
        self.publish(space);
    }

    pub(super) fn publish(&self, space: &Space) {
        space.state.store(self.disk_bytes(), Ordering::Release);
    }

    /// The process ended, and so many batches since the last flush survive it, the oldest first.
    pub(super) fn fall_back(&mut self, batches: usize, space: &Space) {
        let mut moment = self.flushed.clone();
        let mut left = batches;
        for event in &self.since {
            match event {
                Event::Batch(batch) if left > 0 => {
                    left -= 1;
                    moment.apply(batch);
                }
                Event::Batch(_) => {}
                Event::Ingested(ingested) => ingested.apply(&mut moment),
            }
        }
        if let Some(tables) = &mut self.tables {
            tables.fall_back(self.since.iter().filter_map(Event::batch).take(batches));
        }
        self.is_open = false;
        self.restart_from(moment, space);
    }

    pub(super) fn ingest(&mut self, family: Family, pairs: Vec<Pair>, space: &Space) {
        self.tables.iter_mut().for_each(|tables| tables.ingest(family, &pairs));
        let ingested = Ingested { family, pairs };
        ingested.apply(&mut self.current);
        self.ingested_bytes += ingested.bytes();
        self.since.push(Event::Ingested(ingested));
        self.publish(space);
    }
}
