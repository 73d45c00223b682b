//! The watchers of one Watch stream, and the responses that wait for its client.
//!
//! The events arrive in *pieces*: runs of whole revisions, which are complete up to a revision called the *mark*. This
//! file selects each watcher's events from a piece, and tracks how far each watcher has come.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use proto::etcdserverpb::event::EventType;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::{Event, WatchCreateRequest, WatchResponse};
use types::KeyRange;

use super::check::Check;
use super::fetch::Fetch;
use super::hub::Permit;
use super::index::Index;
use super::ring::{self, Piece};
use super::spans::hull;
use crate::context::Context;

/// A stream takes no further revision from a piece once the selected events have this size.
const READY_BYTES: usize = 256 << 10;
/// Bounds the fan-out of one revision: the most events that the watchers take together, beyond one copy of the
/// revision. Above that, each watcher counts as behind, and takes the revision alone. Otherwise a delete of 10,000 keys
/// would put ten million events into memory for 1,000 watchers (E6).
const MAX_SHARED_EVENTS: usize = 64 << 10;
/// Bounds the same fan-out in bytes.
const MAX_SHARED_BYTES: usize = 4 << 20;

/// A callback that reserves the given bytes for the events of one more revision. It returns false if no memory is free
/// now.
pub type Memory<'a> = &'a mut (dyn FnMut(usize) -> bool + Send);

pub struct Watcher {
    pub request: WatchCreateRequest,
    pub keys: KeyRange,
    /// The watcher needs no event up to this revision: it has got those events, or they lie before its start.
    pub done: i64,
    /// False while the watcher is new, and gets no events yet.
    pub is_open: bool,
    /// Whether the watcher has had no event since the last round of progress notifications.
    pub is_quiet: bool,
    pub _permit: Permit,
}

impl Watcher {
    fn wants(&self, revision: i64, event: &Event) -> bool {
        let filter = if event.r#type() == EventType::Put { FilterType::Noput } else { FilterType::Nodelete };
        revision > self.done && self.keys.contains(ring::key(event)) && !self.request.filters.contains(&filter.into())
    }

    /// Returns the event as this watcher gets it, with the previous value only if the watcher has asked for it. The
    /// result shares the bytes of the original.
    fn shape(&self, event: &Event) -> Event {
        let prev_kv = if self.request.prev_kv { event.prev_kv.clone() } else { None };
        Event { r#type: event.r#type, kv: event.kv.clone(), prev_kv }
    }
}

/// The watchers of one stream. Most are *joined*: they have all events up to `position`, and take the next ones
/// together. A watcher that is *behind* lacks older events, and catches up alone. An *opening* watcher is new, and gets
/// no events yet.
pub struct Watchers {
    context: Arc<Context>,
    pub all: BTreeMap<i64, Watcher>,
    pub position: i64,
    behind: BTreeSet<i64>,
    /// The requests for old events from the stores, by the id of the watcher that is behind.
    pub fetches: BTreeMap<i64, Fetch>,
    joined: Index,
    /// The opening watchers, the oldest first. One with a start revision also has a pending read of the compacted
    /// revision, which shows whether that start is still available.
    pub opening: VecDeque<(i64, Option<Check>)>,
    /// A range that encloses the keys of all open watchers.
    pub hull: Option<KeyRange>,
    /// Whether a watcher has ended since `hull` was last computed, so that it may be too wide.
    pub has_lost_keys: bool,
    /// The responses that wait for the client.
    pub ready: VecDeque<WatchResponse>,
}

impl Watchers {
    pub fn new(context: Arc<Context>) -> Self {
        let (all, behind, fetches, joined, opening, ready) = Default::default();
        Self { context, all, position: 0, behind, fetches, joined, opening, hull: None, has_lost_keys: false, ready }
    }

    pub fn behind(&self) -> &BTreeSet<i64> {
        &self.behind
    }

    pub fn add(&mut self, id: i64, watcher: Watcher, check: Option<Check>) {
        self.all.insert(id, watcher);
        self.opening.push_back((id, check));
    }

    /// Lets an opening watcher get events. It becomes joined, or is behind if it starts below the position.
    pub fn open(&mut self, id: i64) {
        let watcher = self.all.get_mut(&id).expect("an opening watcher exists");
        watcher.is_open = true;
        self.hull = Some(hull(self.hull.as_ref(), &watcher.keys));
        let is_behind = watcher.done < self.position;
        self.set_behind(id, is_behind);
    }

    /// Shrinks `hull` to the open watchers. Returns the smallest range that encloses the opening watchers too.
    pub fn narrow(&mut self) -> Option<KeyRange> {
        let add = |keys: Option<KeyRange>, watcher: &Watcher| Some(hull(keys.as_ref(), &watcher.keys));
        self.has_lost_keys = false;
        self.hull = self.all.values().filter(|watcher| watcher.is_open).fold(None, add);
        self.all.values().fold(None, add)
    }

    /// Ends a watcher, and tells its client. Does nothing for an unknown id.
    pub fn cancel(&mut self, id: i64, compact_revision: i64) {
        let Some(watcher) = self.all.remove(&id) else { return };
        if let Some(at) = self.opening.iter().position(|(opening, _)| *opening == id) {
            self.opening.remove(at);
        }
        self.has_lost_keys = true;
        self.joined.remove(&watcher.keys, id);
        self.set_behind(id, false);
        let header = self.context.newest_header();
        self.ready.push_back(WatchResponse {
            header,
            watch_id: id,
            canceled: true,
            compact_revision,
            ..Default::default()
        });
    }

    /// Ends a watcher whose client has lost the right to read its keys. Its unsent events are dropped too (J7).
    pub fn expel(&mut self, id: i64, reason: String) {
        self.ready.retain(|answer| answer.watch_id != id || answer.events.is_empty());
        self.cancel(id, 0);
        self.ready.back_mut().expect("the watcher has existed").cancel_reason = reason;
    }

    fn set_behind(&mut self, id: i64, is_behind: bool) {
        let before = self.behind.len() as i64;
        if is_behind {
            self.behind.insert(id);
            self.joined.remove(&self.all[&id].keys, id);
        } else {
            self.behind.remove(&id);
            self.fetches.remove(&id);
            self.all.get(&id).into_iter().for_each(|watcher| self.joined.insert(&watcher.keys, id));
        }
        self.context.metrics.slow_watchers.add(self.behind.len() as i64 - before);
    }

    /// Advances the position without delivering events. The joined watchers that need the skipped revisions are then
    /// behind, and catch up alone.
    pub fn jump(&mut self, position: i64) {
        assert!(self.position <= position, "E7: the position of a stream never goes back");
        let joined = self.all.iter().filter(|(id, watcher)| watcher.is_open && !self.behind.contains(id));
        for id in Vec::from_iter(joined.map(|(id, _)| *id)) {
            let watcher = self.all.get_mut(&id).expect("the id is from this map");
            watcher.done = watcher.done.max(self.position);
            let is_behind = watcher.done < position;
            self.set_behind(id, is_behind);
        }
        self.position = position;
    }

    /// Gives the joined watchers the first revisions of a piece that follows the position, and advances the position.
    pub fn advance(&mut self, piece: &Piece, memory: Memory<'_>) {
        let Selection { events, mark, is_crowded } =
            select(&self.all, piece, memory, |key| self.joined.candidates(key));
        self.position = self.position.max(mark);
        self.send(events);
        if is_crowded {
            self.jump(mark + 1);
        }
    }

    /// Gives a watcher that is behind the first revisions of a piece that follows its `done`. The watcher becomes
    /// joined when it has reached the stream's position.
    pub fn catch_up(&mut self, id: i64, piece: &Piece, memory: Memory<'_>) {
        let Selection { events, mark, .. } = select(&self.all, piece, memory, |_| [id].into_iter());
        self.send(events);
        let Some(watcher) = self.all.get_mut(&id) else { return };
        watcher.done = watcher.done.max(mark);
        let is_behind = watcher.done < self.position;
        self.set_behind(id, is_behind);
    }

    /// Sends the position as a progress notification to each joined watcher that has set `progress_notify`, and has had
    /// no event since the last call.
    pub fn notify_quiet(&mut self) {
        for (&watch_id, watcher) in self.all.iter_mut().filter(|(_, watcher)| watcher.request.progress_notify) {
            let is_joined = watcher.is_open && !self.behind.contains(&watch_id);
            if watcher.is_quiet && watcher.done <= self.position && is_joined {
                let header = self.context.header(self.position);
                self.ready.push_back(WatchResponse { header, watch_id, ..Default::default() });
            }
            watcher.is_quiet = true;
        }
    }

    /// Queues one response for each revision and watcher, split into fragments if the watcher has asked for that.
    /// Revisions do not share a response, because some programs read only the first event of each.
    fn send(&mut self, selected: BTreeMap<(i64, i64), Vec<Event>>) {
        for ((revision, watch_id), events) in selected {
            let Some(watcher) = self.all.get_mut(&watch_id) else { continue };
            watcher.is_quiet = false;
            self.context.metrics.events.inc_by(events.len() as u64);
            let max_bytes = if watcher.request.fragment { self.context.config.max_request_bytes } else { usize::MAX };
            let empty = WatchResponse { header: self.context.header(revision), watch_id, ..Default::default() };
            let mut response = empty.clone();
            let mut bytes = 0;
            for event in events {
                let weight = ring::weight(&event);
                if bytes > 0 && bytes + weight > max_bytes {
                    self.ready
                        .push_back(WatchResponse { fragment: true, ..std::mem::replace(&mut response, empty.clone()) });
                    bytes = 0;
                }
                bytes += weight;
                response.events.push(event);
            }
            self.ready.push_back(response);
        }
    }
}

/// The events that the watchers take from the first revisions of a piece.
struct Selection {
    /// The events, by revision and watcher id.
    events: BTreeMap<(i64, i64), Vec<Event>>,
    /// The revision up to which the events are complete.
    mark: i64,
    /// Whether the revision after `mark` has too large a fan-out for its watchers to take it together. That never
    /// happens with a single watcher.
    is_crowded: bool,
}

/// Selects the events of a piece for the watchers that `candidates` names for each key. Stops early when the result is
/// large enough, when `memory` refuses, or before a revision whose fan-out is too large.
fn select<'a, I: Iterator<Item = i64>>(
    watchers: &BTreeMap<i64, Watcher>,
    piece: &'a Piece,
    memory: Memory<'_>,
    candidates: impl Fn(&'a [u8]) -> I,
) -> Selection {
    let mut events = BTreeMap::<_, Vec<Event>>::new();
    let mut all_bytes = 0;
    let mut of_commit = Vec::new();
    for commit in &piece.commits {
        let (mut bytes, mut visits) = (0, 0);
        for event in &commit.events {
            for id in candidates(ring::key(event)) {
                visits += 1;
                let watcher = &watchers[&id];
                if watcher.wants(commit.revision, event) {
                    let event = watcher.shape(event);
                    bytes += ring::weight(&event);
                    of_commit.push((id, event));
                }
            }
            if bytes > commit.bytes + MAX_SHARED_BYTES || visits > commit.events.len() + MAX_SHARED_EVENTS {
                return Selection { events, mark: commit.revision - 1, is_crowded: true };
            }
        }
        let fits = bytes == 0 || memory(bytes);
        if !fits {
            return Selection { events, mark: commit.revision - 1, is_crowded: false };
        }
        for (id, event) in of_commit.drain(..) {
            events.entry((commit.revision, id)).or_default().push(event);
        }
        all_bytes += bytes;
        if all_bytes >= READY_BYTES {
            return Selection { events, mark: commit.revision, is_crowded: false };
        }
    }
    Selection { events, mark: piece.mark, is_crowded: false }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.context.metrics.slow_watchers.sub(self.behind.len() as i64);
    }
}
