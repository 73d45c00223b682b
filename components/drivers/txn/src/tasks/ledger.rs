//! Decides which of a store's regions need a *GC pass*, a scan that deletes old MVCC versions (T20). The *ledger* has
//! an *account* for each region, which estimates the garbage from the number of written keys and from the region's
//! size.
//!
//! A write is *ripe* when the GC safe point has passed it. Only then can a GC pass delete the version that the write
//! has replaced. The keys of the etcd port keep their versions longer, back to the *history point*. The versions that
//! only this point keeps are the *history*. A *life time* is `gc.life-time`.
//!
//! As a rule a pass waits until it pays. Where space is *scarce*, because a disk is short or a quota is nearly used,
//! these keys get a pass at each new safe point or history point that may free some of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use layer::{Led, Space};
use mvcc::history::HistorySize;
use types::{KeyRange, RegionId, SafePoints, Timestamp, planted};

use crate::error::Error;

/// Between two GC passes, a region with few writes rests for one life time per this number of its keys. By default that
/// is a day for a million keys.
const KEYS_PER_LIFE: f64 = 7000.0;
/// The number of failed GC passes of a region in a row from which health reports them. A single pass may fail because
/// of an election.
const FAILURES_TOLD: u32 = 2;
/// An account is dropped when the store has not led its region for this number of life times.
const LIVES_REMEMBERED: u32 = 16;
/// The most counts of writes that an account keeps until they are ripe. They are spread over two life times, which is
/// the greatest usual age of the GC safe point.
const MAX_MARKS: u32 = 16;

/// The accounts of the regions that the store leads, or has led lately.
pub struct Ledger {
    life_time: Duration,
    accounts: BTreeMap<RegionId, Account>,
}

/// A region that needs a GC pass.
#[derive(Clone, Debug)]
pub struct Due {
    pub region: RegionId,
    /// The stored keys of the pass: all of the region, or those whose space is scarce.
    pub range: KeyRange,
    pub points: SafePoints,
    /// Whether a quarter of the region's keys or bytes may be garbage.
    pub is_urgent: bool,
}

/// A GC pass that has reached its end.
struct Pass {
    range: KeyRange,
    points: SafePoints,
    /// Whether it has left versions that only the history point keeps.
    has_history: bool,
}

/// A count of writes, all of them committed at or before a timestamp.
#[derive(Clone, Copy)]
struct Mark {
    writes: u64,
    at: Timestamp,
}

struct Account {
    /// The region and its counters, as last noted.
    led: Led,
    /// When the store was last seen to lead the region.
    seen_at: Timestamp,
    /// The region's number of keys: the last measurement, less the deletes of GC passes since then.
    keys: u64,
    /// The deletes of GC passes that `Led::written_keys` does not show yet. They will be subtracted from it, because
    /// they make no garbage.
    own_writes: u64,
    /// The count of all writes so far.
    latest: Mark,
    /// Earlier counts that are not ripe yet, the oldest first. With `latest` alone, the writes of a busy region would
    /// never be ripe.
    marks: VecDeque<Mark>,
    /// The count of the writes that are ripe.
    ripe_writes: u64,
    /// The count of the writes that were ripe at the last complete GC pass.
    collected_writes: u64,
    collected_at: Option<Timestamp>,
    tried_at: Option<Timestamp>,
    /// How many GC passes in a row have failed, and the last reason.
    failures: Option<(u32, String)>,
    /// The size of the history that the last GC pass has kept, by age (E15).
    history: HistorySize,
    /// The bytes of that history which the history point has passed since then, so that a GC pass can delete them.
    freed_bytes: u64,
    /// The last pass, which may have read only a part of the region.
    last_pass: Option<Pass>,
}

impl Ledger {
    pub fn new(life_time: Duration) -> Self {
        Self { life_time, accounts: BTreeMap::new() }
    }

    /// Notes regions that the store leads. `now` must have been taken after they were listed.
    pub fn note(&mut self, regions: Vec<Led>, now: Timestamp) {
        for led in regions {
            let account = self.accounts.entry(led.region.id).or_insert_with(|| Account::new(led.clone(), now));
            // Between two terms, another store may have led the region, and sent its writes here in a raft snapshot,
            // which counts no writes. So count one write for each new term.
            if account.led.term != led.term {
                (account.latest, account.own_writes) = (Mark { writes: account.latest.writes + 1, at: now }, 0);
            }
            account.note(led, now);
            account.keep_mark(self.life_time.saturating_mul(2) / MAX_MARKS);
        }
    }

    /// Notes the present history point, which turns the history below it into garbage.
    pub fn free_history(&mut self, point: Timestamp) {
        self.accounts.values_mut().for_each(|account| account.freed_bytes += account.history.free(point));
    }

    /// Returns the total history of the regions that were noted at `now`.
    pub fn history(&self, now: Timestamp) -> HistorySize {
        let mut sum = HistorySize::default();
        let led = self.accounts.values().filter(|account| account.seen_at == now);
        sum.add(led.flat_map(|account| account.history.parts()));
        sum
    }

    /// Returns the regions that need a GC pass, among those that were noted at `now`. Urgent regions come first, unless
    /// their last GC pass has failed. Among the regions that have had no pass, the highest id comes first: such a
    /// region is young, and a split may have given it the garbage of a busy region.
    pub fn due(
        &mut self,
        now: Timestamp,
        points: SafePoints,
        space: impl Fn(RegionId) -> Space,
        scarce_part: impl Fn(RegionId) -> Option<KeyRange>,
    ) -> Vec<Due> {
        let life_time = self.life_time;
        self.accounts.retain(|_, account| now.since(account.seen_at) <= life_time.saturating_mul(LIVES_REMEMBERED));
        let mut due = Vec::new();
        for (&region, account) in self.accounts.iter_mut().filter(|(_, account)| account.seen_at == now) {
            account.ripen(points.gc);
            let writes = account.ripe_writes - account.collected_writes;
            let has_freed = account.freed_bytes > 0;
            let is_urgent =
                writes.saturating_mul(4) >= account.keys || has_freed && 4 * account.freed_bytes >= space(region).bytes;
            let rest = account.keys as f64 / KEYS_PER_LIFE * life_time.as_secs_f64();
            let has_rested = account.collected_at.is_none_or(|at| now.since(at).as_secs_f64() >= rest);
            let has_failed = account.failures.is_some();
            let pays =
                (writes > 0 || has_freed) && (is_urgent || has_rested || has_failed || has_long_values(space(region)));
            let range = if pays {
                Some(account.led.region.range.clone())
            } else if account.may_have_garbage() && !planted!("scarce-keys-rest") {
                scarce_part(region).filter(|part| account.has_news_in(part, points))
            } else {
                None
            };
            // A split may have given a new region ripe garbage. That is only a guess, so the pass comes last.
            let is_early = range.is_none() && account.tried_at.is_none() && points.gc != Timestamp::ZERO;
            let range = if is_early { Some(account.led.region.range.clone()) } else { range };
            let is_urgent = is_urgent && pays;
            let order = (is_early, !is_urgent || has_failed, account.tried_at, Reverse(region));
            due.extend(range.map(|range| (order, Due { region, range, points, is_urgent })));
        }
        due.sort_by_key(|(order, _)| *order);
        due.into_iter().map(|(_, due)| due).collect()
    }

    /// Notes the result of a GC pass. `Ok(Some(…))` means that the pass has reached its end, and has the history that
    /// stays.
    pub fn note_gc(&mut self, due: &Due, deleted_keys: u64, result: Result<Option<HistorySize>, Error>) {
        let Some(account) = self.accounts.get_mut(&due.region) else { return };
        account.own_writes += deleted_keys;
        account.keys = account.keys.saturating_sub(deleted_keys);
        account.tried_at = Some(account.seen_at);
        if let Ok(Some(history)) = &result {
            let has_history = history.bytes() > 0;
            account.last_pass = Some(Pass { range: due.range.clone(), points: due.points, has_history });
            if due.range == account.led.region.range {
                (account.history, account.freed_bytes) = (history.clone(), 0);
                account.collected_writes = account.ripe_writes;
                // The early pass of a new account begins no rest, because the writes before the account are not ripe.
                account.collected_at = account.tried_at.filter(|_| account.ripe_writes > 0);
            }
        }
        let failures = account.failures.as_ref().map_or(0, |(count, _)| *count);
        account.failures = result.err().map(|error| (failures.saturating_add(1), error.to_string()));
    }

    /// Returns a sentence about the regions that were noted at `now`, and whose GC passes fail again and again.
    pub fn last_error(&self, now: Timestamp) -> Option<String> {
        let led = self.accounts.iter().filter(|(_, account)| account.seen_at == now);
        let failed = led.filter_map(|(region, account)| Some((region, account.failures.as_ref()?)));
        let mut failing = failed.filter(|(_, (count, _))| *count >= FAILURES_TOLD);
        let (region, (count, reason)) = failing.next()?;
        let others = match failing.count() {
            0 => String::new(),
            others => format!(", and those of {others} more fail too"),
        };
        Some(format!("the last {count} GC passes of region {region} have failed{others}: {reason}"))
    }
}

/// Returns whether long values take a quarter of a region's bytes. Even a few writes are then worth a GC pass at once:
/// a write does not show the size of the value that it replaces, so a few writes may free that quarter. And the pass is
/// cheap, because it does not read the long values.
fn has_long_values(space: Space) -> bool {
    space.default_bytes > space.bytes / 4
}

impl Account {
    /// Opens an account. The region may have garbage from before the peer started, so the account begins with one extra
    /// write.
    fn new(led: Led, now: Timestamp) -> Self {
        let mark = Mark { writes: led.written_keys + 1, at: now };
        Self {
            keys: led.keys,
            led,
            seen_at: now,
            own_writes: 0,
            latest: mark,
            marks: VecDeque::new(),
            ripe_writes: 0,
            collected_writes: 0,
            collected_at: None,
            tried_at: None,
            failures: None,
            history: HistorySize::default(),
            freed_bytes: 0,
            last_pass: None,
        }
    }

    fn note(&mut self, led: Led, now: Timestamp) {
        if led.keys != self.led.keys {
            self.keys = led.keys;
        }
        let written = led.written_keys.checked_sub(self.led.written_keys);
        let writes = match written {
            Some(written) if led.region.epoch.version == self.led.region.epoch.version => {
                let own = written.min(self.own_writes);
                self.own_writes -= own;
                written - own
            }
            // The region has split or merged, or its peer has restarted its count. A merge brings the garbage of
            // another region, and a new peer has not counted all writes. So assume that all keys were written.
            _ => {
                self.own_writes = 0;
                // Forget the history's size. After a split, the other part would count the same bytes again.
                self.history = HistorySize::default();
                self.keys + 1
            }
        };
        if writes > 0 {
            self.latest = Mark { writes: self.latest.writes + writes, at: now };
        }
        (self.led, self.seen_at) = (led, now);
    }

    /// Keeps the present count until it is ripe, if it lies at least `spacing` behind the last one that is kept.
    fn keep_mark(&mut self, spacing: Duration) {
        let is_apart = self.marks.back().is_none_or(|last| self.latest.at.since(last.at) >= spacing);
        if is_apart && self.latest.writes > self.ripe_writes && self.marks.len() < MAX_MARKS as usize {
            self.marks.push_back(self.latest);
        }
    }

    /// Returns whether the region has writes or history that no pass over all its keys has dealt with.
    fn may_have_garbage(&self) -> bool {
        self.latest.writes > self.collected_writes || self.freed_bytes > 0
    }

    /// Returns whether a pass over a part of the region may delete more at these points than the last pass did. The
    /// counts of ripe writes cannot tell, because an account keeps only some of them.
    fn has_news_in(&self, part: &KeyRange, points: SafePoints) -> bool {
        let Some(last) = self.last_pass.as_ref().filter(|last| last.range.encloses(part)) else {
            return points.gc != Timestamp::ZERO;
        };
        let has_ripened = last.points.gc < points.gc && last.points.gc < self.latest.at;
        has_ripened || last.has_history && last.points.oldest_kept() < points.oldest_kept()
    }

    fn ripen(&mut self, safe_point: Timestamp) {
        let ripe = self.marks.iter().chain([&self.latest]).take_while(|mark| mark.at <= safe_point);
        self.ripe_writes = ripe.last().map_or(self.ripe_writes, |mark| mark.writes);
        self.marks.retain(|mark| mark.at > safe_point);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{RegionDescriptor, RegionEpoch, Term};

    use super::*;

    const LIFE: Duration = Duration::from_secs(600);
    const KEYS: u64 = 1_000_000;

    /// A store's view of one region of a million keys. Each round takes a life time.
    struct Rounds {
        ledger: Ledger,
        now: Timestamp,
        term: Term,
        version: u64,
        written_keys: u64,
        space: Space,
        scarce_part: Option<KeyRange>,
        /// The history point, and the bytes that each pass leaves to it.
        history: Option<(Timestamp, u64)>,
    }

    fn points(gc: Timestamp) -> SafePoints {
        SafePoints { gc, txn: gc, ..SafePoints::default() }
    }

    /// A pass over all of region 1.
    fn whole() -> Due {
        Due { region: RegionId(1), range: KeyRange::all(), points: SafePoints::default(), is_urgent: false }
    }

    impl Rounds {
        /// The region has had its early GC pass, and the one for the writes before its account.
        fn new() -> Self {
            let mut rounds = Self {
                ledger: Ledger::new(LIFE),
                now: Timestamp(1).plus(LIFE),
                term: Term(6),
                version: 1,
                written_keys: 0,
                space: Space { bytes: 100 << 20, ..Space::default() },
                scarce_part: None,
                history: None,
            };
            assert_eq!([rounds.until_due(0), rounds.until_due(0)], [Some((1, false)); 2]);
            rounds
        }

        /// Runs rounds with `writes` writes in each, until the region is due, and then notes a GC pass. Returns the
        /// number of that round, and whether the region was urgent.
        fn until_due(&mut self, writes: u64) -> Option<(u32, bool)> {
            (1..500).find_map(|round| Some((round, self.round(writes)?.is_urgent)))
        }

        /// Runs one round, and returns its GC pass.
        fn round(&mut self, writes: u64) -> Option<Due> {
            (self.now, self.written_keys) = (self.now.plus(LIFE), self.written_keys + writes);
            let epoch = RegionEpoch { conf_ver: 1, version: self.version };
            let region = RegionDescriptor { id: RegionId(1), range: KeyRange::all(), epoch, peers: Vec::new() };
            let led = Led { region: Arc::new(region), term: self.term, keys: KEYS, written_keys: self.written_keys };
            self.ledger.note(vec![led], self.now);
            self.look()
        }

        /// Looks for a GC pass at the present points, and notes its end.
        fn look(&mut self) -> Option<Due> {
            let points = SafePoints { history: self.history.map(|(point, _)| point), ..points(self.now.minus(LIFE)) };
            let due = self.ledger.due(self.now, points, |_| self.space, |_| self.scarce_part.clone()).pop()?;
            let mut history = HistorySize::default();
            history.add(self.history.map(|(_, bytes)| proto::txn::HistoryPart { until_ts: points.gc.0, bytes }));
            self.ledger.note_gc(&due, 0, Ok(Some(history)));
            Some(due)
        }
    }

    #[test]
    fn a_quarter_of_the_keys_is_urgent_and_a_few_wait_a_day() {
        assert_eq!(Rounds::new().until_due(0), None);
        assert_eq!(Rounds::new().until_due(1), Some((143, false)));
        assert_eq!(Rounds::new().until_due(KEYS / 8), Some((3, true)));
    }

    /// The store looks ten times in a life time. The safe point moves at each tenth look, to a life time ago.
    #[test]
    fn a_busy_region_gets_a_pass_at_each_safe_point() {
        let mut ledger = Ledger::new(LIFE);
        let region = Arc::new(RegionDescriptor { id: RegionId(1), ..RegionDescriptor::default() });
        let mut safe_point = Timestamp::ZERO;
        let mut passes = Vec::new();
        for look in 1..=60 {
            let now = Timestamp(1).plus(LIFE / 10 * look);
            if look % 10 == 0 && look > 10 {
                safe_point = now.minus(LIFE + Duration::from_secs(1));
            }
            let written_keys = u64::from(look) * KEYS;
            ledger.note(vec![Led { region: Arc::clone(&region), term: Term(6), keys: KEYS, written_keys }], now);
            for due in ledger.due(now, points(safe_point), |_| Space::default(), |_| None) {
                ledger.note_gc(&due, 0, Ok(Some(HistorySize::default())));
                passes.push(look);
            }
        }
        assert_eq!(passes, [20, 30, 40, 50, 60]);
    }

    #[test]
    fn the_deletes_of_gc_make_no_region_due() {
        let mut rounds = Rounds::new();
        rounds.ledger.note_gc(&whole(), KEYS / 2, Ok(Some(HistorySize::default())));
        rounds.written_keys += KEYS / 2;
        assert_eq!(rounds.until_due(0), None);
        // The region's size has not been measured again, but it has only half of its keys.
        rounds.written_keys += KEYS / 8;
        assert_eq!(rounds.until_due(0), Some((2, true)));
    }

    #[test]
    fn a_region_that_was_led_elsewhere_between_two_looks_is_collected_again() {
        let mut rounds = Rounds::new();
        rounds.term = Term(8);
        assert_eq!(rounds.until_due(0), Some((143, false)));
    }

    #[test]
    fn a_new_range_is_urgent() {
        let mut rounds = Rounds::new();
        rounds.version += 1;
        assert_eq!(rounds.until_due(0), Some((2, true)));
    }

    #[test]
    fn a_few_writes_do_not_wait_beside_long_values() {
        let space = Rounds::new().space;
        let mut rounds = Rounds { space: Space { default_bytes: 26 << 20, ..space }, ..Rounds::new() };
        assert_eq!(rounds.until_due(0), None);
        rounds.written_keys += 1;
        assert_eq!(rounds.until_due(0), Some((2, false)));
        rounds.term = Term(8);
        assert_eq!(rounds.until_due(0), Some((2, false)));
        let mut rounds = Rounds { space: Space { default_bytes: 24 << 20, ..space }, ..Rounds::new() };
        assert_eq!(rounds.until_due(1), Some((143, false)));
    }

    #[test]
    fn scarce_keys_get_one_pass_at_each_safe_point_until_their_last_write_is_ripe() {
        for part in [KeyRange::prefix("shop/"), KeyRange::all()] {
            let mut rounds = Rounds { scarce_part: Some(part.clone()), ..Rounds::new() };
            assert!((0..3).all(|_| rounds.round(0).is_none()), "a region without writes is not read");
            for writes in [1, 1, 1, 0] {
                assert_eq!(rounds.round(writes).map(|due| due.range), Some(part.clone()));
                assert!(rounds.look().is_none());
            }
            assert!(rounds.round(0).is_none());
        }
    }

    #[test]
    fn scarce_keys_get_a_pass_at_each_history_point_while_they_have_a_history() {
        let mut rounds = Rounds { scarce_part: Some(KeyRange::prefix("etcd/k/shop/")), ..Rounds::new() };
        rounds.history = Some((Timestamp(1), 100));
        assert!(rounds.round(1).is_some() && rounds.round(0).is_some() && rounds.round(0).is_none());
        for (point, left_bytes, has_pass) in [(2, 50, true), (3, 0, true), (4, 0, false)] {
            rounds.history = Some((Timestamp(point), left_bytes));
            assert_eq!(rounds.look().is_some(), has_pass, "at {point}");
        }
    }

    #[test]
    fn a_pass_over_scarce_keys_does_not_replace_that_of_their_region() {
        let mut rounds = Rounds { scarce_part: Some(KeyRange::prefix("shop/")), ..Rounds::new() };
        let is_whole = |due: Due| due.range == KeyRange::all();
        assert_eq!((1..500).find(|_| rounds.round(1).is_some_and(is_whole)), Some(143));
    }

    #[test]
    fn an_urgent_region_that_fails_lets_the_others_pass_and_is_told_of() {
        let mut ledger = Ledger::new(LIFE);
        let now = Timestamp(1).plus(LIFE);
        let led = |id, keys| {
            let region = RegionDescriptor { id: RegionId(id), ..RegionDescriptor::default() };
            Led { region: Arc::new(region), term: Term(6), keys, written_keys: 0 }
        };
        let order = |ledger: &mut Ledger| -> Vec<u64> {
            ledger.due(now, points(now), |_| Space::default(), |_| None).iter().map(|due| due.region.0).collect()
        };
        ledger.note(vec![led(1, 0), led(2, KEYS)], now);
        assert_eq!(order(&mut ledger), [1, 2]);
        ledger.note_gc(&whole(), 0, Err(Error::aborted("damage")));
        assert_eq!((order(&mut ledger), ledger.last_error(now)), (vec![2, 1], None));
        ledger.note_gc(&whole(), 0, Err(Error::aborted("damage")));
        assert_eq!(
            ledger.last_error(now).as_deref(),
            Some("the last 2 GC passes of region 1 have failed: transaction aborted: damage")
        );
        assert_eq!(ledger.last_error(now.next()), None, "another store leads the region");
        ledger.note_gc(&whole(), 0, Ok(Some(HistorySize::default())));
        assert_eq!((order(&mut ledger), ledger.last_error(now)), (vec![2], None));
    }
}
