//! The checker `etcd`: the answers of etcd fronts fit a model whose revisions rise, and are otherwise free (E1 to E7,
//! E17 to E19).
//!
//! The model takes from the history only which key was written when, and with which value. It counts versions and
//! create revisions itself. A call must show the model at its header's revision, and a watch must show the model's
//! events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::event::EventType;
use proto::etcdserverpb::range_request::SortTarget;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{Event, KeyValue, RangeRequest, TxnRequest, TxnResponse, WatchResponse};
use types::{KeyRange, Timestamp};

use super::history::History;
use crate::check::{Violation, ensure};
use crate::observation::etcd::{EtcdEvent, VALUE_BYTES};
use crate::observation::txn::TxnEvent;

const NAME: &str = "etcd";
const KEYS: &str = "etcd/k/";

#[derive(Default)]
pub(super) struct Etcd {
    /// The largest revision in an answer so far, and its value at the beginning of each open call.
    newest: i64,
    open: BTreeMap<u64, i64>,
    answered: Vec<Arc<(TxnRequest, TxnResponse)>>,
    leaders: Vec<(Bytes, i64)>,
    /// The largest revision of a Compact that has returned.
    compacted: i64,
    asked: BTreeMap<(u64, i64), Asked>,
    watches: BTreeMap<(u64, i64), Watch>,
}

/// What follows from the moment of a watch's request.
struct Asked {
    /// A watch without a start must show no write that had returned.
    least_after: i64,
    /// Its start was compacted, so it must get nothing.
    is_compacted: bool,
    is_given_up: bool,
}

struct Watch {
    keys: KeyRange,
    after: i64,
    /// The client believes that it has all events up to this revision.
    done: i64,
    events: Vec<Event>,
    is_cancelled: bool,
}

impl Etcd {
    pub(super) fn observe(&mut self, event: &TxnEvent) -> Result<(), Violation> {
        let TxnEvent::Etcd(event) = event else { return Ok(()) };
        match event {
            EtcdEvent::Calls(call) => drop(self.open.insert(*call, self.newest)),
            EtcdEvent::Answered(call, exchange) => {
                let before = self.open.remove(call).unwrap_or_default();
                let revision = exchange.1.header.unwrap_or_default().revision;
                ensure(NAME, revision >= before, || {
                    format!("call {call} gets revision {revision}, after an answer with {before}")
                })?;
                self.newest = self.newest.max(revision);
                self.answered.push(Arc::clone(exchange));
            }
            EtcdEvent::Leads { key, revision } => self.leaders.push((key.clone(), *revision)),
            EtcdEvent::Compacted(revision) => self.compacted = self.compacted.max(*revision),
            EtcdEvent::Asks { stream, id, start } => {
                let least_after = if *start == 0 { self.newest } else { 0 };
                let is_compacted = (1..self.compacted).contains(start);
                self.asked.insert((*stream, *id), Asked { least_after, is_compacted, is_given_up: false });
            }
            EtcdEvent::Cancels { stream, id } => {
                self.asked.entry((*stream, *id)).and_modify(|asked| asked.is_given_up = true);
            }
            EtcdEvent::Watches { stream, id, keys, after } => {
                let least = self.asked[&(*stream, *id)].least_after;
                ensure(NAME, *after >= least, || {
                    format!("watch {:?} begins at {after}, after an answer with {least}", (stream, id))
                })?;
                let watch =
                    Watch { keys: keys.clone(), after: *after, done: *after, events: Vec::new(), is_cancelled: false };
                self.watches.insert((*stream, *id), watch);
            }
            EtcdEvent::Told(stream, response) => {
                let ids = if response.watch_id < 0 { 0..=i64::MAX } else { response.watch_id..=response.watch_id };
                let watches = self.watches.range_mut((*stream, *ids.start())..=(*stream, *ids.end()));
                watches
                    .filter(|(_, watch)| !watch.is_cancelled)
                    .try_for_each(|(name, watch)| watch.take(*name, &self.asked[name], response))?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(&self, history: &History) -> Result<(), Violation> {
        let model = Model::of(history)?;
        self.answered.iter().try_for_each(|exchange| model.judge(&exchange.0, &exchange.1))?;
        for (key, revision) in &self.leaders {
            let name = key.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default();
            let queue = model.at(*revision).into_values().filter(|pair| pair.key.starts_with(name));
            let oldest = queue.min_by_key(|pair| pair.create_revision).map(|pair| pair.key);
            ensure(NAME, oldest.as_ref() == Some(key), || {
                format!("key {key:?} does not lead at revision {revision} of its answer, but {oldest:?}")
            })?;
        }
        for (name, Watch { keys, after, done, events, .. }) in &self.watches {
            let revisions = model.events.range(after + 1..).take_while(|(revision, _)| *revision <= done);
            let mut expected = revisions.flat_map(|(_, events)| events).filter(|event| keys.contains(&pair(event).key));
            for found in events.iter().map(Some).chain([None]) {
                let expected = expected.next();
                ensure(NAME, found == expected, || {
                    format!("watch {name:?} has got {found:?} in the place of {expected:?}")
                })?;
            }
        }
        Ok(())
    }
}

impl Watch {
    fn take(&mut self, name: (u64, i64), asked: &Asked, response: &WatchResponse) -> Result<(), Violation> {
        let done = self.done;
        ensure(NAME, response.canceled || !asked.is_compacted, || {
            format!("watch {name:?} goes on, although its start was compacted before its request")
        })?;
        if response.canceled {
            self.is_cancelled = true;
            let oldest = response.compact_revision;
            ensure(NAME, oldest > done + 1 || oldest == 0 && asked.is_given_up, || {
                format!("watch {name:?} is cancelled at {done}, and the history begins at {oldest}")
            })?;
        } else if let (Some(first), Some(last)) = (response.events.first(), response.events.last()) {
            let revision = pair(first).mod_revision;
            ensure(NAME, revision > done, || {
                format!("watch {name:?} gets an event at {revision}, after it was complete up to {done}")
            })?;
            self.done = pair(last).mod_revision;
            self.events.extend(response.events.iter().cloned().map(|event| Event {
                kv: event.kv.map(without_lease),
                prev_kv: event.prev_kv.map(without_lease),
                ..event
            }));
        } else {
            self.done = response.header.unwrap_or_default().revision;
            ensure(NAME, self.done >= done, || {
                format!("the progress of watch {name:?} goes back from {done} to {}", self.done)
            })?;
        }
        Ok(())
    }
}

fn pair(event: &Event) -> &KeyValue {
    event.kv.as_ref().expect("each event has a key")
}

/// The checker `etcd-leases` judges leases.
fn without_lease(pair: KeyValue) -> KeyValue {
    KeyValue { lease: 0, ..pair }
}

type Keys = BTreeMap<Bytes, KeyValue>;

#[derive(Default)]
struct Model {
    /// By revision, in the order of their keys.
    events: BTreeMap<i64, Vec<Event>>,
    /// The keys after each revision.
    states: BTreeMap<i64, Keys>,
}

/// Puts or deletes a key.
fn apply(keys: &mut Keys, key: &Bytes, value: Option<Bytes>, revision: i64) -> Event {
    let prev_kv = keys.remove(key);
    let mut kv = KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() };
    let Some(value) = value else { return Event { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv } };
    kv.value = value;
    kv.create_revision = prev_kv.as_ref().map_or(revision, |old| old.create_revision);
    kv.version = prev_kv.as_ref().map_or(1, |old| old.version + 1);
    keys.insert(key.clone(), kv.clone());
    Event { r#type: EventType::Put.into(), kv: Some(kv), prev_kv }
}

fn within(keys: &Keys, key: &Bytes, end: &Bytes) -> Vec<KeyValue> {
    let is_inside = |found: &Bytes| if end.is_empty() { found == key } else { (key..end).contains(&found) };
    keys.values().filter(|pair| is_inside(&pair.key)).cloned().collect()
}

impl Model {
    fn of(history: &History) -> Result<Self, Violation> {
        let range = KeyRange::prefix(KEYS);
        let mut writes = BTreeMap::<i64, (Timestamp, Vec<_>)>::new();
        let mut values = BTreeSet::new();
        for key in history.keys(&range) {
            for write in history.writes(key, Timestamp::MAX) {
                let revision = (write.commit_ts.physical_ms() as i64 - 1_577_836_800_000) * 4096
                    + i64::from(write.commit_ts.logical());
                let (writer, changes) = writes.entry(revision).or_insert((write.start_ts, Vec::new()));
                ensure(NAME, *writer == write.start_ts, || {
                    format!("transactions {writer} and {} share revision {revision}", write.start_ts)
                })?;
                let value = write.value.map(|stored| stored.slice(stored.len() - VALUE_BYTES..));
                let is_new = value.clone().is_none_or(|value| values.insert(value));
                ensure(NAME, is_new, || format!("the put of {value:?} has taken effect twice"))?;
                changes.push((key.slice(KEYS.len()..), value));
            }
        }
        let mut model = Self::default();
        let mut keys = Keys::new();
        for (revision, (_, changes)) in writes {
            let events = changes.into_iter().map(|(key, value)| apply(&mut keys, &key, value, revision));
            model.events.insert(revision, events.collect());
            model.states.insert(revision, keys.clone());
        }
        Ok(model)
    }

    fn at(&self, revision: i64) -> Keys {
        self.states.range(..=revision).next_back().map(|(_, keys)| keys.clone()).unwrap_or_default()
    }

    /// Runs a Txn on the keys just before its revision. No other write has that revision, so the keys after it must be
    /// the result.
    fn judge(&self, request: &TxnRequest, response: &TxnResponse) -> Result<(), Violation> {
        let revision = response.header.unwrap_or_default().revision;
        let mut keys = self.at(revision - 1);
        let holds = request.compare.iter().all(|compare| {
            let found = keys.get(&compare.key).cloned().unwrap_or_default();
            match compare.target_union {
                Some(TargetUnion::ModRevision(wanted)) if compare.target() == CompareTarget::Mod => {
                    found.mod_revision == wanted
                }
                _ => found.create_revision == 0,
            }
        });
        ensure(NAME, holds == response.succeeded, || {
            format!("the compare of the Txn at {revision} is wrong: {request:?}")
        })?;
        let operations = if holds { &request.success } else { &request.failure };
        for (operation, answer) in operations.iter().zip(&response.responses) {
            let (expected, found) = match (&operation.request, &answer.response) {
                (Some(Request::RequestRange(range)), Some(Response::ResponseRange(answer))) => {
                    (self.range(&keys, range), (answer.kvs.clone(), answer.count))
                }
                (Some(Request::RequestPut(put)), Some(Response::ResponsePut(answer))) => {
                    let old = apply(&mut keys, &put.key, Some(put.value.clone()), revision).prev_kv;
                    ((Vec::from_iter(old), 0), (Vec::from_iter(answer.prev_kv.clone()), 0))
                }
                (Some(Request::RequestDeleteRange(delete)), Some(Response::ResponseDeleteRange(answer))) => {
                    let old = within(&keys, &delete.key, &delete.range_end);
                    keys.retain(|_, pair| !old.contains(pair));
                    let count = old.len() as i64;
                    ((old, count), (answer.prev_kvs.clone(), answer.deleted))
                }
                other => return Err(Violation::new(NAME, format!("an answer is of another kind: {other:?}"))),
            };
            let found = (found.0.into_iter().map(without_lease).collect(), found.1);
            let is_of_mutex = matches!(&operation.request, Some(Request::RequestRange(range)) if range.sort_target() == SortTarget::Create);
            let what = if is_of_mutex { "the mutex has another owner" } else { "an operation has another result" };
            ensure(NAME, found == expected, || {
                format!("{what} at revision {revision}: {found:?} for {operation:?}, and not {expected:?}")
            })?;
        }
        ensure(NAME, keys == self.at(revision), || format!("revision {revision} has other writes than {request:?}"))?;
        Ok(())
    }

    /// The pairs and the count.
    fn range(&self, present: &Keys, request: &RangeRequest) -> (Vec<KeyValue>, i64) {
        let old = (request.revision > 0).then(|| self.at(request.revision));
        let mut pairs = within(old.as_ref().unwrap_or(present), &request.key, &request.range_end);
        let count = pairs.len() as i64;
        if request.sort_target() == SortTarget::Create {
            pairs.sort_by_key(|pair| pair.create_revision);
        }
        pairs.truncate(if request.limit > 0 { request.limit as usize } else { usize::MAX });
        (pairs, count)
    }
}
