//! Computes the resolved ts for a watch's `Poll`, and picks the versions of the answer (W4 to W6, W8). These steps run
//! under the journal's mutex, and their order matters.
//!
//! - The *journal* is the store's in-memory list of the new versions and the locks in watched ranges. Apply fills a
//!   queue, and a *drain* moves that queue into the journal. A *row* is an encoded key.
//! - The *cover* is the set of ranges for which the store has a valid leader lease. Each change raises its number. An
//!   earlier leader may have run GC with a later safe point. So a poll answers only for the keys that were in the cover
//!   before the store last requested the safe points. `synced` is the cover's number at that time.
//! - A *pending* prewrite has computed its commit timestamp, and is not applied yet.
//! - An *alarm* reports a version that has arrived late, at or below a resolved ts that was given out. Only a faulty
//!   client causes one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use engine::StateRead;
use futures::channel::oneshot;
use layer::{Local, ReadError};
use parking_lot::Mutex;
use proto::kvrpcpb;
use proto::txn::{Change, PollRequest, PollResponse, Position};
use types::{KeyRange, RequestError, Timestamp, planted};

use crate::feed_reads::Holders;
use crate::journal::{Active, FEW_ENTRIES, Listed, MAX_VISITED_VERSIONS, Recent, Visit};
use crate::key;
use crate::state::Mvcc;
use crate::versions::plain;

/// The most bytes of versions in one answer. The last version may pass this bound.
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// The most bytes of keys in each list of ranges of an answer.
const MAX_LIST_BYTES: usize = 4 << 20;
/// A poll estimates from the last full answer how many versions will fit, and picks this many more.
const SPARE_VERSIONS: usize = 32;

/// One `Poll` request, with its range as rows.
pub(super) struct Round {
    pub(super) request: PollRequest,
    rows: KeyRange,
    visit: Visit,
    /// The journal's id and the number of its cover at the moment before this request asked for the safe points.
    noted: Option<(u64, u64)>,
}

pub(super) enum Resolution {
    NeedsSafePoints,
    Held(Vec<oneshot::Receiver<()>>),
    Refused(RequestError),
    Resolved(Box<Resolved>),
}

/// An answer that still lacks the values and the lock details, which come from the snapshot.
pub(super) struct Resolved {
    /// The response so far. Its locks have only their keys and timestamps.
    pub(super) response: PollResponse,
    pub(super) data: Arc<dyn StateRead>,
    pub(super) versions: Vec<Listed>,
    /// Whether the journal has further versions up to the resolved timestamp.
    pub(super) has_more: bool,
    /// The estimated size of one change, which all polls of this range share. An answer that reaches its size limit
    /// updates it.
    pub(super) change_bytes: Arc<AtomicUsize>,
    pub(super) recent: Arc<Mutex<Recent>>,
}

/// What a watch knows of a journal: the journal's random id (`life`), the number of its cover, and its count of alarms.
/// Each answer has a token, and the next request sends it back, to get only what has changed.
struct Token([u64; 3]);

impl Token {
    fn encode(&self) -> Bytes {
        self.0.map(u64::to_be_bytes).concat().into()
    }

    /// Returns the cover's number and the count of alarms in a token. For a token of another journal, it returns values
    /// with which the watch gets the whole cover, and none of the earlier alarms.
    fn read(bytes: &[u8], active: &Active) -> (u64, u64) {
        let (words, _) = bytes.as_chunks::<8>();
        match <[[u8; 8]; 3]>::try_from(words).map(|words| words.map(u64::from_be_bytes)) {
            Ok([life, number, alarms]) if life == active.life && number <= active.cover.number() => (number, alarms),
            _ => (0, u64::MAX),
        }
    }
}

impl Round {
    pub(super) fn new(request: PollRequest, rows: KeyRange, visit: Visit) -> Self {
        Self { request, rows, visit, noted: None }
    }

    /// Returns the timestamp above which the request needs all versions. A watch that resumes among the changes of one
    /// commit timestamp needs that timestamp too (W14).
    pub(super) fn needed(&self) -> Timestamp {
        Timestamp(self.request.after_ts.saturating_sub(self.request.after_key.is_some().into()))
    }

    pub(super) fn max_bytes(&self) -> usize {
        Some(self.request.max_bytes as usize)
            .filter(|bytes| (1..MAX_ANSWER_BYTES).contains(bytes))
            .unwrap_or(MAX_ANSWER_BYTES)
    }

    /// Counts the versions of all ranges that the request would pass, and stops after one more than [`FEW_ENTRIES`].
    /// Returns `None` if the watch does not know the present cover, because the answer may then have to list each
    /// region of the store.
    pub(super) fn versions_to_pass(&self, active: &Active) -> Option<usize> {
        let (known, _) = Token::read(&self.request.token, active);
        let knows_cover = known > 0 && known == active.cover.number();
        knows_cover.then(|| active.index.versions(self.needed(), None).take(FEW_ENTRIES + 1).count())
    }

    pub(super) fn resolve(
        &mut self,
        mvcc: &Mvcc,
        store: &Arc<dyn Local>,
        closed: Timestamp,
        may_wait: bool,
    ) -> Resolution {
        let rows = self.rows.clone();
        let resolved = mvcc
            .journal()
            .visit(store, &rows, self.visit, |active| self.steps(mvcc, &**store, active, closed, may_wait));
        resolved.unwrap_or_else(|error| Resolution::Refused(self.refusal(&**store, error)))
    }

    /// Turns a read error into the answer. A damaged file gives "busy", so that the watch retries: the store reports
    /// the damage, and other stores then take over these rows (H1).
    pub(super) fn refusal(&self, store: &dyn Local, error: ReadError) -> RequestError {
        match error {
            ReadError::Engine(error) if store.report_unreadable(&self.rows, &error) => RequestError::ServerIsBusy {
                reason: "the store cannot read the watched keys: see `raftyard ctl health`",
            },
            other => other.into(),
        }
    }

    fn steps(
        &mut self,
        mvcc: &Mvcc,
        store: &dyn Local,
        active: &mut Active,
        closed: Timestamp,
        may_wait: bool,
    ) -> Result<Resolution, ReadError> {
        if let Some((_, number)) = self.noted.filter(|(life, _)| *life == active.life) {
            active.synced = active.synced.max(number);
        }
        // The `planted!` conditions below are deliberate bugs for tests, and are false in production.
        let wanted = if may_wait { closed.min(Timestamp(self.request.wanted_ts)) } else { Timestamp::ZERO };
        let mut pending = Vec::new();
        mvcc.pending().close(closed, |entry| {
            if entry.last >= self.rows.start && self.rows.is_below_end(&entry.first) {
                let ended = if entry.commit_ts <= wanted { Some(entry.ended()) } else { None };
                pending.push((entry.commit_ts, entry.first.clone(), ended));
            }
        });
        // Drain after the look at the pending prewrites: a prewrite that is no longer pending is in the queue by now.
        if !planted!("journal-before-pending") {
            active.drain();
        }
        // Take the snapshot after the drain, so that it has each version of the journal.
        let data = store.snapshot().ok_or(RequestError::ServerIsBusy { reason: "the store is stopping" })?;
        // Update the cover last: a leader lease that still holds now has held during all these steps.
        if !planted!("cover-unchecked") || active.synced == 0 {
            active.cover.advance();
        }
        if planted!("cover-noted-late") {
            active.synced = active.cover.number();
        }
        if active.synced < active.cover.number() && self.noted.is_none() {
            self.noted = Some((active.life, active.cover.number()));
            return Ok(Resolution::NeedsSafePoints);
        }

        pending.retain(|(_, row, _)| active.cover.stamp(row).lasts_since(active.synced));
        let mut holders = Holders::new(closed, &self.request.pushed);
        for (row, head) in active.index.locks(&self.rows) {
            if head.start_ts < closed && (self.is_answered(active, row) || planted!("follower-lock-holds")) {
                holders.add(row, &head.to_lock())?;
            }
        }
        let (unlocked, locks) = holders.finish();
        let resolved = pending.iter().map(|(commit_ts, ..)| Timestamp(commit_ts.0 - 1)).fold(unlocked, Timestamp::min);
        if resolved < wanted {
            let change = if unlocked < wanted { Some(active.subscriptions.get(&self.rows).change()) } else { None };
            return Ok(Resolution::Held(pending.into_iter().filter_map(|(.., ended)| ended).chain(change).collect()));
        }
        let mut response =
            PollResponse { resolved_ts: resolved.0, closed_ts: closed.0, locks, ..self.describe(active)? };
        let synced = active.synced;
        let subscription = active.subscriptions.get(&self.rows);
        if response.behind.is_empty() {
            subscription.promise(resolved, synced);
        }
        let has_news = subscription.newest > self.needed();
        let change_bytes = Arc::clone(&subscription.change_bytes);
        // The journal does not know the sizes of values, so estimate how many versions fit. Picking more is wasted
        // work.
        let likely = self.max_bytes() / change_bytes.load(Ordering::Relaxed).max(1) + SPARE_VERSIONS;
        let most = likely.min(self.max_bytes().div_ceil(size_of::<Change>()));
        let (versions, has_more) = if has_news { self.pick(active, most, &mut response) } else { (Vec::new(), false) };
        let recent = Arc::clone(&active.recent);
        Ok(Resolution::Resolved(Box::new(Resolved { response, data, versions, has_more, change_bytes, recent })))
    }

    /// Returns whether the answer holds for a row. The row must have been in the cover since the safe points were
    /// requested, and the journal must have all its versions that the request needs.
    fn is_answered(&self, active: &Active, row: &[u8]) -> bool {
        active.cover.stamp(row).lasts_since(active.synced) && active.index.part(row).reaches(self.needed())
    }

    /// Builds the part of the answer that says for which keys it holds, and that reports an alarm.
    fn describe(&self, active: &mut Active) -> Result<PollResponse, ReadError> {
        let (known, alarms) = Token::read(&self.request.token, active);
        planted!("cover-unnumbered", known = if known == 0 { 0 } else { known.max(active.cover.number() - 1) });
        let Active { cover, index, subscriptions, synced, life, .. } = active;
        let late = subscriptions.get(&self.rows).late.clone().filter(|(count, _)| *count > alarms);
        let behind = index.select(&self.rows, |part| !part.reaches(self.needed()));
        let behind: Vec<_> = behind.iter().flat_map(|part| cover.select(part, |stamp| stamp.is_covered)).collect();
        let all = || {
            vec![kvrpcpb::KeyRange { start_key: self.request.start_key.clone(), end_key: self.request.end_key.clone() }]
        };
        let changed = plain_ranges(&cover.changed_after(known, &self.rows, |_| true))?;
        let within = plain_ranges(&cover.changed_after(known, &self.rows, |stamp| stamp.is_covered))?;
        // A cover that is too large for the answer is reported as empty. The watch then asks each region.
        let (number, cover_changed, cover_within) = match changed.zip(within) {
            Some((changed, within)) => (cover.number(), changed, within),
            None => (0, all(), Vec::new()),
        };
        Ok(PollResponse {
            token: Token([*life, number, subscriptions.alarms]).encode(),
            cover_changed,
            cover_within,
            unsure: plain_ranges(&cover.changed_after(*synced, &self.rows, |stamp| stamp.is_covered))?
                .unwrap_or_else(all),
            behind: plain_ranges(&behind)?.unwrap_or_else(all),
            late: late.map(|(_, version)| position(&version)).transpose()?,
            ..PollResponse::default()
        })
    }

    /// Picks at most `most` of the oldest versions for which the answer holds, and returns whether there are more. If
    /// it must pass too many versions of other keys, it stops, and lowers the resolved ts to that point.
    fn pick(&self, active: &Active, most: usize, response: &mut PollResponse) -> (Vec<Listed>, bool) {
        let after = Timestamp(self.request.after_ts);
        let mut picked = Vec::new();
        let mut last = after;
        for (count, (commit_ts, row)) in
            active.index.versions(after, self.request.after_key.as_deref().map(key::encode)).enumerate()
        {
            if commit_ts.0 > response.resolved_ts {
                break;
            }
            if count >= MAX_VISITED_VERSIONS && *commit_ts > last {
                response.resolved_ts = commit_ts.0 - 1;
                break;
            }
            last = *commit_ts;
            if self.rows.contains(row) && self.is_answered(active, row) {
                if picked.len() == most {
                    return (picked, true);
                }
                picked.push((*commit_ts, row.clone()));
            }
        }
        (picked, false)
    }
}

pub(super) fn position((commit_ts, row): &Listed) -> Result<Position, ReadError> {
    Ok(Position { commit_ts: commit_ts.0, key: plain(row)? })
}

/// Decodes ranges of rows into ranges of the client's keys. Returns `None` if they exceed `MAX_LIST_BYTES`. Each border
/// can be decoded, because regions split only at rows (T7).
fn plain_ranges(ranges: &[KeyRange]) -> Result<Option<Vec<kvrpcpb::KeyRange>>, ReadError> {
    if ranges.iter().map(|range| range.start.len() + range.end.len()).sum::<usize>() > MAX_LIST_BYTES {
        return Ok(None);
    }
    let border = |row: &Bytes| if row.is_empty() { Ok(Bytes::new()) } else { plain(row) };
    ranges
        .iter()
        .map(|range| Ok(Some(kvrpcpb::KeyRange { start_key: border(&range.start)?, end_key: border(&range.end)? })))
        .collect()
}
