//! Keeps the ends of keys in step with their values, in the same batch (X2).

use bytes::Bytes;
use engine::{Family, SavePoint, StateBatch, StateOp, StateRead, ends};
use types::{ColumnFamily, planted};

use crate::overlay::{FamilyOverlay, Pending};

const VALUES: Family = Family::User(ColumnFamily::Default);

/// The changes of `expiry` in a pending batch. They are never rolled back.
#[derive(Debug, Default)]
pub(crate) struct PendingEnds {
    overlay: FamilyOverlay,
    /// False while neither the engine nor the batch has an end. A write then costs only this flag.
    pub may_exist: bool,
    /// The earliest end that was written, and the keys that have expired, since the round last took these.
    pub earliest_ms: Option<u64>,
    pub expired: u64,
}

impl PendingEnds {
    /// Replaces or removes the end of each key that the batch changes behind `start`. `ends_ms` has the ends of its
    /// puts.
    #[inline]
    pub fn follow(
        &mut self,
        batch: &mut StateBatch,
        engine: &dyn StateRead,
        start: SavePoint,
        ends_ms: &[u64],
    ) -> engine::Result<()> {
        self.may_exist |= !ends_ms.is_empty();
        if self.may_exist { self.follow_each(batch, engine, start, ends_ms) } else { Ok(()) }
    }

    fn follow_each(
        &mut self,
        batch: &mut StateBatch,
        engine: &dyn StateRead,
        start: SavePoint,
        ends_ms: &[u64],
    ) -> engine::Result<()> {
        let mut ends_ms = ends_ms.iter().copied();
        for place in 0..batch.since(start).0.len() {
            let change = &batch.since(start).0[place];
            let end_ms = matches!(change, StateOp::Put(..)).then(|| ends_ms.next()).flatten().filter(|end| *end > 0);
            match (change, end_ms) {
                (StateOp::Put(VALUES, key, _), Some(end_ms)) => self.put(key.clone(), end_ms, batch),
                (StateOp::Put(..), None) if planted!("put-keeps-end") => {}
                // A blind tombstone for each write would slow the passes over the family.
                (StateOp::Put(VALUES, key, _) | StateOp::Delete(VALUES, key), _)
                    if self.get(engine, key)?.is_some() =>
                {
                    self.delete(key.clone(), batch);
                }
                (StateOp::DeleteRange(VALUES, range), _) => {
                    self.overlay.delete_range(range.clone());
                    batch.delete_range(Family::Expiry, range.clone());
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes a key with its end, if the stored end is at or below a time (X3).
    pub fn expire(
        &mut self,
        batch: &mut StateBatch,
        engine: &dyn StateRead,
        key: &Bytes,
        now_ms: u64,
    ) -> engine::Result<()> {
        if self.get(engine, key)?.is_some_and(|end_ms| end_ms <= now_ms) {
            batch.delete(VALUES, key.clone());
            self.delete(key.clone(), batch);
            self.expired += 1;
        }
        Ok(())
    }

    /// Begins again with an empty batch.
    pub fn clear(&mut self) {
        if self.may_exist {
            self.overlay = FamilyOverlay::default();
        }
    }

    fn get(&self, engine: &dyn StateRead, key: &[u8]) -> engine::Result<Option<u64>> {
        match self.overlay.look_up(key) {
            Some(Pending::Value(end)) => ends::decode(&end).map(Some),
            Some(Pending::Deleted) => Ok(None),
            None => ends::read(engine, key),
        }
    }

    fn put(&mut self, key: Bytes, end_ms: u64, batch: &mut StateBatch) {
        let end = ends::encode(end_ms);
        self.earliest_ms = Some(self.earliest_ms.map_or(end_ms, |earliest| earliest.min(end_ms)));
        self.overlay.set(key.clone(), Pending::Value(end.clone()));
        batch.put(Family::Expiry, key, end);
    }

    fn delete(&mut self, key: Bytes, batch: &mut StateBatch) {
        self.overlay.set(key.clone(), Pending::Deleted);
        batch.delete(Family::Expiry, key);
    }
}
