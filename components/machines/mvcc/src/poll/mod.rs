//! The requests that a watch (a change feed) sends to a whole store. `News` waits for a new version in a range. `Poll`
//! advances the resolved ts of the range for all regions that the store leads, and returns the new versions (W5, W11).
//!
//! For example, a watch spans 1,000 regions at three stores, and one key changes. Without this code, the watch would
//! have to scan all 1,000 regions to learn that nothing else has changed. With it, three polls are enough.
//!
//! The *journal* is the store's in-memory list of the new versions and the locks in the subscribed ranges. A range
//! *begins* when the journal has scanned its locks and has got a timestamp, above which it has all versions. The
//! *cover* is the set of ranges for which the store has a valid leader lease, and an answer holds only for these. A
//! *pending* prewrite has computed its commit timestamp, and is not applied yet. A *row* is an encoded key.
//!
//! This crate has the steps of these requests, and runs the longer ones on a read worker. The store's tasks call the
//! steps, and add the TSO requests and the timers.
//!
//! Reading order: `resolve`, `answer`, this file.

mod answer;
mod resolve;

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::{Local, Room};
use proto::txn::{PollRequest, PollResponse};
use types::{Instant, KeyRange, RequestError, Timestamp};

use self::resolve::{Resolution, Round};
use crate::feed_reads::MAX_PUSHED;
use crate::journal::{JournalBounds, Subscribed, Upkeep, Visit, Worker};
use crate::key;
use crate::limits::MAX_KEY_BYTES;
use crate::state::Mvcc;

/// An answer with more versions is read by a worker for long reads.
const QUICK_VERSIONS: usize = 256;

/// A `Poll` between two of its steps.
pub struct Poll {
    round: Round,
    room: Room,
}

/// What follows a step of a `Poll`.
pub enum Polled {
    /// The request ends.
    Answer(Result<Box<PollResponse>, RequestError>),
    /// The cover has changed, and an earlier leader may have run GC with a later safe point. The caller must request
    /// the safe points now, let the layer [learn](Mvcc::learn) them, and poll again.
    NeedsSafePoints(Box<Poll>),
    /// Locks or pending prewrites hold the resolved ts below the wanted one. The caller should poll again when all
    /// these receivers have completed.
    Held(Box<Poll>, Vec<oneshot::Receiver<()>>),
}

/// Checks the range of a request, and returns it as a range of rows.
///
/// # Errors
/// `Invalid` if the range is empty, or a border is longer than any key.
pub fn watched_rows(start_key: &Bytes, end_key: &Bytes) -> Result<KeyRange, RequestError> {
    let longest = start_key.len().max(end_key.len());
    // A border may be the successor of the longest key.
    if longest > MAX_KEY_BYTES + 1 {
        return Err(invalid(format!(
            "a border of the range has {longest} bytes: use keys of at most {MAX_KEY_BYTES} bytes"
        )));
    }
    let rows = key::encode_range(start_key, end_key);
    if rows.is_empty() {
        Err(invalid("the range is empty: give an end above the start, or none".to_owned()))
    } else {
        Ok(rows)
    }
}

fn invalid(reason: String) -> RequestError {
    RequestError::Invalid { reason }
}

impl Poll {
    /// Checks a request, and returns it ready for its first step.
    ///
    /// # Errors
    /// `Invalid` if the request exceeds a limit, or has an empty range or an invalid timestamp.
    pub fn new(mut request: PollRequest, room: Room, visit: Visit) -> Result<Box<Self>, RequestError> {
        let rows = watched_rows(&request.start_key, &request.end_key)?;
        if request.pushed.len() > MAX_PUSHED {
            return Err(invalid(format!("{} pushed transactions: name at most {MAX_PUSHED}", request.pushed.len())));
        }
        if !Timestamp(request.after_ts.max(request.wanted_ts)).is_finite() {
            return Err(invalid("a watch needs timestamps from the oracle".to_owned()));
        }
        request.pushed.sort_unstable_by_key(|pushed| pushed.start_ts);
        Ok(Box::new(Self { round: Round::new(request, rows, visit), room }))
    }
}

/// These functions may run on a read worker. The receiver that each returns is canceled if the store stops, or if the
/// layer has no store.
impl Mvcc {
    /// Sets the bounds of the journal. Call it before the first watch.
    pub fn set_journal_bounds(&self, bounds: JournalBounds) {
        self.journal().set_bounds(bounds);
    }

    /// Subscribes the journal to [some rows](watched_rows). The result says whether they have begun.
    pub fn subscribe(&self, rows: KeyRange, visit: Visit) -> oneshot::Receiver<Subscribed> {
        self.journal().subscribe(rows, visit)
    }

    /// Subscribes the journal to [some rows](watched_rows). When these may have a version above `after`, the inner
    /// receiver gets its timestamp.
    pub fn news(
        &self,
        rows: KeyRange,
        after: Timestamp,
        visit: Visit,
    ) -> oneshot::Receiver<oneshot::Receiver<Timestamp>> {
        self.journal().news(rows, after, visit)
    }

    /// Runs one step of a poll. The resolved ts will be at most `closed`. That timestamp must come from the TSO, or a
    /// two-phase commit could still get a smaller commit timestamp (W1).
    pub fn poll(&self, mut poll: Box<Poll>, closed: Timestamp, may_wait: bool) -> oneshot::Receiver<Polled> {
        let (sender, receiver) = oneshot::channel();
        let mvcc = self.clone();
        let worker = self.journal().worker_for(|active| poll.round.versions_to_pass(active));
        drop(self.journal().run(worker, move |journal, store| {
            let polled = match poll.round.resolve(&mvcc, store, closed, may_wait) {
                Resolution::NeedsSafePoints => Polled::NeedsSafePoints(poll),
                Resolution::Held(changes) => Polled::Held(poll, changes),
                Resolution::Refused(error) => Polled::Answer(Err(error)),
                Resolution::Resolved(resolved) => {
                    let is_long = resolved.versions.len() > QUICK_VERSIONS;
                    let read = move |store: &dyn Local| {
                        let Poll { round, room } = *poll;
                        let answer = answer::read(&mvcc, &round, *resolved, room);
                        drop(sender.send(Polled::Answer(answer.map_err(|error| round.refusal(store, error)))));
                    };
                    return if is_long {
                        drop(journal.run(Worker::Long, |_, store| read(&**store)))
                    } else {
                        read(&**store)
                    };
                }
            };
            drop(sender.send(polled));
        }));
        receiver
    }

    /// Reads the locks of the ranges that have not begun yet. Only one task may call this function and the next two.
    /// Otherwise a range could begin with a timestamp that another task has requested before the range's scan.
    pub fn scan_journal(&self) -> oneshot::Receiver<Upkeep> {
        self.journal().scan()
    }

    /// Lets the scanned ranges begin. `timestamp` must come from a TSO request that was sent after the scan.
    pub fn begin_journal(&self, timestamp: Timestamp) -> oneshot::Receiver<()> {
        // Begin above each commit timestamp that this store has computed, too. A read with an invented timestamp may
        // have moved a one-phase commit ahead of the TSO (T11).
        self.journal().begin(timestamp.max(self.pending().highest()))
    }

    /// Ends the subscriptions that were not used for `life_time`, and drops old versions from the journal. Call this
    /// about once a second.
    pub fn expire_journal(&self, now: Instant, life_time: Duration) -> oneshot::Receiver<()> {
        self.journal().expire(now, life_time, self.safe_points().txn)
    }
}
