//! The requests of watches to a whole store: `News`, and `Poll`, which resolves a range for all regions at once (W5,
//! W11).
//!
//! This crate has the steps, and each runs on a read worker. The store's tasks join them with the oracle and with
//! timers.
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
use crate::journal::{JournalBounds, Subscribed, Upkeep, Visit};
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
    /// The cover has changed. Let the layer [learn](Mvcc::learn) the safe points from a question that leaves now, and
    /// poll again.
    NeedsSafePoints(Box<Poll>),
    /// Locks or pending prewrites hold the resolved timestamp below the wanted one. Poll again when all of these have
    /// completed.
    Held(Box<Poll>, Vec<oneshot::Receiver<()>>),
}

/// The rows of the plain range in a request.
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
    /// A request before its first step.
    ///
    /// # Errors
    /// `Invalid` if the request is beyond a bound, or has no sense.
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

/// Each result is canceled if the store stops, or if the layer has no store.
impl Mvcc {
    /// Sets the bounds of the journal. Call it before the first watch.
    pub fn set_journal_bounds(&self, bounds: JournalBounds) {
        self.journal().set_bounds(bounds);
    }

    /// Subscribes [some rows](watched_rows), and says whether they have begun.
    pub fn subscribe(&self, rows: KeyRange, visit: Visit) -> oneshot::Receiver<Subscribed> {
        self.journal().subscribe(rows, visit)
    }

    /// Subscribes [some rows](watched_rows). The inner receiver gets a timestamp above `after` when they may have a
    /// version there.
    pub fn news(
        &self,
        rows: KeyRange,
        after: Timestamp,
        visit: Visit,
    ) -> oneshot::Receiver<oneshot::Receiver<Timestamp>> {
        self.journal().news(rows, after, visit)
    }

    /// Resolves the range of a request at or below `closed`, which the oracle has given (W1).
    pub fn poll(&self, mut poll: Box<Poll>, closed: Timestamp, may_wait: bool) -> oneshot::Receiver<Polled> {
        let (sender, receiver) = oneshot::channel();
        let mvcc = self.clone();
        drop(self.journal().run(false, move |journal, store| {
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
                    return if is_long { drop(journal.run(true, |_, store| read(&**store))) } else { read(&**store) };
                }
            };
            drop(sender.send(polled));
        }));
        receiver
    }

    /// Reads the locks of the ranges that must begin. Only one task may tend the journal, with this and the next two
    /// functions.
    pub fn scan_journal(&self) -> oneshot::Receiver<Upkeep> {
        self.journal().scan()
    }

    /// Lets the scanned ranges begin. `timestamp` comes from a question that has left after the scan.
    pub fn begin_journal(&self, timestamp: Timestamp) -> oneshot::Receiver<()> {
        // A read with an invented timestamp may have moved a one-phase commit ahead of the oracle (T11).
        self.journal().begin(timestamp.max(self.pending().highest()))
    }

    /// Ends the subscriptions that were not used for a life time, and drops old versions. Call it about once a second.
    pub fn expire_journal(&self, now: Instant, life_time: Duration) -> oneshot::Receiver<()> {
        self.journal().expire(now, life_time, self.safe_points().txn)
    }
}
