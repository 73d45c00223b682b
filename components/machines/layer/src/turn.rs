//! What a layer sees during one evaluation: a snapshot of its region, the time, and a way to be woken.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, IterRange, StateIterator, StateRead};
use types::codec::DecodeError;
use types::limits::MAX_ENTRY_BYTES;
use types::reserved::is_reserved;
use types::{ColumnFamily, Instant, KeyRange, RegionDescriptor, RequestError};

/// Gets and moves of cursors in a request's first slice, which may run on a thread of the network.
const QUICK_STEPS: usize = 1024;
/// The same in each slice on a worker for long reads. Between two slices the store looks at the deadline.
const LONG_STEPS: usize = 16 << 10;
/// So many bytes of an answer count as one step.
const STEP_BYTES: usize = 1024;
/// The most bytes of an entry of the log beside the changes of its batch.
const ENTRY_FRAME_BYTES: usize = 64;

/// Why an evaluation ended without an answer.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The request is not served.
    #[error(transparent)]
    Refused(#[from] RequestError),
    /// The state engine failed, or a stored value does not decode.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<DecodeError> for ReadError {
    fn from(source: DecodeError) -> Self {
        Self::Engine(EngineError::Record { engine: "state", source })
    }
}

impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(error) => error,
            // A repeated request would fail in the same way.
            ReadError::Engine(error) => Self::Invalid { reason: format!("the data cannot be read: {error}") },
        }
    }
}

/// The store's side of a [`Waker`].
pub trait Alarm: Send + Sync {
    /// Ends the request's present or next wait at this moment at the latest; at once for `Instant::ORIGIN`.
    fn set(self: Arc<Self>, at: Instant);

    /// See [`Waker::wake_here`].
    fn ring_here(self: Arc<Self>) {
        self.set(Instant::ORIGIN);
    }
}

/// Ends a request's [`Step::Wait`](crate::Step::Wait). A wake-up is never lost, even before the wait begins. A request
/// may also be woken without a reason.
#[derive(Clone)]
pub struct Waker(Arc<dyn Alarm>);

impl Waker {
    /// A waker that sets this alarm.
    pub fn new(alarm: Arc<dyn Alarm>) -> Self {
        Self(alarm)
    }

    /// Ends the wait now. The request continues on another thread.
    pub fn wake(&self) {
        self.wake_at(Instant::ORIGIN);
    }

    /// The same, but a short request that waits with its latches may continue inside this call. That saves a hand-over
    /// between threads. The caller must hold no lock that an evaluation takes.
    pub fn wake_here(&self) {
        Arc::clone(&self.0).ring_here();
    }

    /// Ends the wait with the first tick after this moment.
    pub fn wake_at(&self, at: Instant) {
        Arc::clone(&self.0).set(at);
    }
}

/// The store's side of a [`Turn`].
pub trait Caller {
    /// See [`Turn::now`].
    fn now(&self) -> Instant;
    /// See [`Turn::is_background`].
    fn is_background(&self) -> bool;
    /// See [`Turn::is_long`].
    fn is_long(&self) -> bool;
    /// See [`Turn::waker`].
    fn waker(&self) -> Waker;
    /// See [`Turn::take_room`].
    ///
    /// # Errors
    /// When the answer gets too large.
    fn take_room(&self, bytes: usize) -> Result<(), RequestError>;
    /// The largest entry of the region's log.
    fn max_entry_bytes(&self) -> usize {
        MAX_ENTRY_BYTES
    }
    /// See [`Turn::max_gc_bytes`].
    fn max_gc_bytes(&self) -> u64 {
        u64::MAX
    }
    /// See [`Turn::admit_gc`].
    ///
    /// # Errors
    /// The time of the next attempt.
    fn admit_gc(&self, _bytes: u64) -> Result<(), Instant> {
        Ok(())
    }
    /// See [`Turn::may_keep`].
    fn may_keep(&self) -> bool {
        true
    }
    /// See [`Turn::sweeps`].
    fn sweeps(&self) -> u64 {
        0
    }
    /// See [`Turn::count_part`].
    fn count_part(&self, _rows: &dyn Fn() -> KeyRange) {}
    /// See [`Turn::count_scan`].
    fn count_scan(&self, _rows: &dyn Fn() -> KeyRange) {}
}

/// One evaluation's view of its region.
pub struct Turn<'a> {
    region: &'a RegionDescriptor,
    data: &'a dyn StateRead,
    caller: &'a dyn Caller,
    steps: Cell<usize>,
}

impl<'a> Turn<'a> {
    /// A turn on a snapshot of the whole store.
    pub fn new(region: &'a RegionDescriptor, data: &'a dyn StateRead, caller: &'a dyn Caller) -> Self {
        Self { region, data, caller, steps: Cell::new(0) }
    }

    /// The region. Its range is the tenure's; its members may have changed.
    pub fn region(&self) -> &RegionDescriptor {
        self.region
    }

    /// A stored key's value.
    ///
    /// # Errors
    /// `KeyNotInRegion`, or the engine's.
    pub fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let RegionDescriptor { id, range, .. } = self.region;
        if !range.contains(key) {
            let key = Bytes::copy_from_slice(key);
            return Err(RequestError::KeyNotInRegion { key, region: *id, range: range.clone() }.into());
        }
        self.steps.update(|steps| steps + 1);
        Ok(if is_reserved(family, key) { None } else { self.data.get(family.into(), key)? })
    }

    /// A cursor over the region's part of a range. The cursor stands on no key before its first seek.
    ///
    /// # Errors
    /// The engine's.
    pub fn iter(&self, family: ColumnFamily, mut range: IterRange) -> Result<Cursor<'_>, ReadError> {
        range.range = range.range.intersect(&self.region.range).for_users(family);
        let iterator = if range.range.is_empty() { None } else { Some(self.data.iter(family.into(), range)?) };
        Ok(Cursor { iterator, is_on_key: false, steps: &self.steps })
    }

    /// The time by the store's monotonic clock.
    pub fn now(&self) -> Instant {
        self.caller.now()
    }

    /// Whether the call is upkeep.
    pub fn is_background(&self) -> bool {
        self.caller.is_background()
    }

    /// Whether this turn follows a [`Step::More`](crate::Step::More), and so may take long.
    pub fn is_long(&self) -> bool {
        self.caller.is_long()
    }

    /// Whether this turn has read its share. A long read then notes its position, and returns
    /// [`Step::More`](crate::Step::More).
    pub fn is_slice_over(&self) -> bool {
        self.steps.get() >= if self.is_long() { LONG_STEPS } else { QUICK_STEPS }
    }

    /// A batch fits into one entry if the [bytes](crate::Mutation::bytes) of its changes are at most so many. This
    /// follows a setting.
    pub fn max_batch_bytes(&self) -> usize {
        self.caller.max_entry_bytes().saturating_sub(ENTRY_FRAME_BYTES)
    }

    /// A batch that collects garbage should end at so many bytes of keys, so that it fits on a full disk (D18).
    pub fn max_gc_bytes(&self) -> u64 {
        self.caller.max_gc_bytes()
    }

    /// Asks whether such a batch may be written now. A store always agrees, because it lets each batch wait for room on
    /// the disks by itself.
    ///
    /// # Errors
    /// The time of the next attempt, for a [`Step::Wait`](crate::Step::Wait).
    pub fn admit_gc(&self, bytes: u64) -> Result<(), Instant> {
        self.caller.admit_gc(bytes)
    }

    /// Whether this evaluation may keep a change of its latched rows only in the layer's memory. After a yes, the store
    /// calls [`hand_over`](crate::Layer::hand_over) before it ends the tenure on purpose. A crash or an election loses
    /// the change.
    ///
    /// After a no, such an end is near, and the change must go into a batch (T27).
    pub fn may_keep(&self) -> bool {
        self.caller.may_keep()
    }

    /// A count that rises before the store applies a delete of one of the region's keys in the family `write`. It may
    /// also rise for other regions. A follower sees by this count whether its snapshot may lack keys that an earlier
    /// one had.
    pub fn sweeps(&self) -> u64 {
        self.caller.sweeps()
    }

    /// Counts one write for the region's load. A request that joins several writes calls this for each of them, and
    /// then does not count itself.
    pub fn count_part(&self, rows: &dyn Fn() -> KeyRange) {
        self.caller.count_part(rows);
    }

    /// Tells which rows a scan has read, for splits by load. Call it once, when the answer is complete. Otherwise the
    /// scan counts at the start of its first range, which is wrong for a scan that goes backwards.
    pub fn count_scan(&self, rows: &dyn Fn() -> KeyRange) {
        self.caller.count_scan(rows);
    }

    /// Ends this request's wait.
    pub fn waker(&self) -> Waker {
        self.caller.waker()
    }

    /// Counts one key of the answer with its bytes, for the bound of the store's memory and for the region's load.
    ///
    /// # Errors
    /// When the answer gets too large, or the store has no memory for it now.
    pub fn take_room(&self, bytes: usize) -> Result<(), ReadError> {
        self.steps.update(|steps| steps + bytes / STEP_BYTES);
        Ok(self.caller.take_room(bytes)?)
    }
}

/// A position among the ordered keys of one column family. Each move fails only with the engine's errors.
pub struct Cursor<'a> {
    /// `None` for an empty range.
    iterator: Option<Box<dyn StateIterator + 'a>>,
    is_on_key: bool,
    steps: &'a Cell<usize>,
}

impl Cursor<'_> {
    /// The key and its value; `None` outside of the range.
    pub fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.as_ref().filter(|_| self.is_on_key).map(|iterator| (iterator.key(), iterator.value()))
    }

    /// The key; `None` outside of the range.
    pub fn key(&self) -> Option<&[u8]> {
        self.iterator.as_ref().filter(|_| self.is_on_key).map(|iterator| iterator.key())
    }

    /// To the first key.
    pub fn seek_to_first(&mut self) -> Result<(), ReadError> {
        self.go(|iterator| iterator.seek_to_first())
    }

    /// To the last key.
    pub fn seek_to_last(&mut self) -> Result<(), ReadError> {
        self.go(|iterator| iterator.seek_to_last())
    }

    /// To the first key that is not below `key`.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.go(|iterator| iterator.seek(key))
    }

    /// To the last key that is not above `key`.
    pub fn seek_for_prev(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.go(|iterator| iterator.seek_for_prev(key))
    }

    /// To the next key. A cursor outside of the range stays there.
    pub fn forward(&mut self) -> Result<(), ReadError> {
        if self.is_on_key { self.go(|iterator| iterator.next()) } else { Ok(()) }
    }

    /// To the key before. A cursor outside of the range stays there.
    pub fn back(&mut self) -> Result<(), ReadError> {
        if self.is_on_key { self.go(|iterator| iterator.prev()) } else { Ok(()) }
    }

    fn go(&mut self, step: impl FnOnce(&mut dyn StateIterator) -> engine::Result<bool>) -> Result<(), ReadError> {
        self.steps.update(|steps| steps + 1);
        // First: after an error the iterator stands on no key.
        self.is_on_key = false;
        if let Some(iterator) = &mut self.iterator {
            self.is_on_key = step(&mut **iterator)?;
        }
        Ok(())
    }
}
