//! The checker `key-leases` (X9 to X11, F1 to F3). The checker `leases` judges the read leases of regions.
//!
//! - No lease and no key of `put_for` ends before its time, unless a client revokes it. No renewal follows the end.
//! - A key joins only a living lease, is deleted only after its lease, and does not outlast the lease's last record.
//! - The places of a lock are committed in the order of their tokens, and a holder has no place before its own.
//! - A guarded write commits only while its token has the first place.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use types::{Instant, KeyRange, Timestamp};

use super::history::{History, Moment, Write};
use crate::check::Violation;
use crate::observation::key_leases::{DATA, FENCED, LeaseEvent, UNTOLD_LEAD, living, record};
use crate::observation::txn::TxnEvent;

const NAME: &str = "key-leases";

/// A reaper takes a longer jump of its clock for an outage. It cannot tell a shorter one from time.
const LONGEST_COUNTED_JUMP: Duration = Duration::from_secs(2);

type Verdict = Result<(), String>;

#[derive(Default)]
pub(super) struct KeyLeases {
    /// The first moment of the history at each time.
    times: Vec<(Moment, Instant)>,
    promises: Vec<(Bytes, Instant, Duration)>,
    /// When a client first began to revoke the lease of an `l/id`.
    revokes: BTreeMap<Bytes, Instant>,
    /// The `l/id` of the leases with TTL slack. Their leader takes each jump of its clock for time (X13).
    with_slack: BTreeSet<Bytes>,
    jumps: Vec<(Instant, Duration)>,
    /// When a store's clock was ahead, and how far.
    leads: Vec<(Instant, Duration)>,
}

impl KeyLeases {
    /// Before each event and each batch.
    pub(super) fn show_time(&mut self, at: Instant, history: &History) {
        if self.times.last().is_none_or(|(_, last)| *last < at) {
            self.times.push((history.now + 1, at));
        }
    }

    pub(super) fn observe(&mut self, at: Instant, event: &TxnEvent, history: &History) -> Result<(), Violation> {
        let TxnEvent::Lease(event) = event else { return Ok(()) };
        match event {
            LeaseEvent::Promised { key, called, ttl } => self.promises.push((key.clone(), *called, *ttl)),
            LeaseEvent::Revokes(id) => _ = self.revokes.entry(living(*id)).or_insert(at),
            LeaseEvent::UsesTtlSlack(id) => _ = self.with_slack.insert(living(*id)),
            LeaseEvent::Jumped(by) => self.jumps.push((at, *by)),
            LeaseEvent::RunsAhead(by) => self.leads.push((at, *by)),
            LeaseEvent::Holds { name, token } => {
                if let Some(first) = first_place(history, name.as_bytes(), Timestamp::MAX).filter(|first| first < token)
                {
                    return Err(Violation::new(NAME, format!("lock {name} has two owners: {first} and {token}")));
                }
            }
        }
        Ok(())
    }

    pub(super) fn finish(&self, history: &History) -> Result<(), Violation> {
        let check = || {
            self.promises.iter().try_for_each(|(key, called, ttl)| self.check_promise(history, key, *called, *ttl))?;
            history.keys(&KeyRange::prefix(DATA)).try_for_each(|key| check_key(history, key))?;
            check_lists(history)?;
            check_places(history)?;
            history.keys(&KeyRange::prefix(FENCED)).try_for_each(|key| check_fenced(history, key))
        };
        check().map_err(|what| Violation::new(NAME, what))
    }

    /// When the first record of a write's transaction was committed.
    fn time_of(&self, history: &History, write: &Write<'_>) -> Instant {
        let since = history.fates[&write.start_ts].since;
        self.times[self.times.partition_point(|(moment, _)| *moment <= since) - 1].1
    }

    fn check_promise(&self, history: &History, key: &Bytes, called: Instant, ttl: Duration) -> Verdict {
        let writes = oldest_first(history, key);
        let [put, delete, ..] = &writes[..] else { return Ok(()) };
        let began = self.time_of(history, put);
        let ended = self.time_of(history, delete);
        if ended < called && !ttl.is_zero() {
            return Err(format!("{key:?} has ended at {ended}, and a renewal from {called} was acknowledged"));
        }
        let jumps = self.jumps.iter().filter(|(at, _)| (began..=ended).contains(at)).map(|(_, by)| *by);
        let jumped = jumps.filter(|by| *by <= LONGEST_COUNTED_JUMP || self.with_slack.contains(key)).sum();
        let leads = self.leads.iter().filter(|(at, _)| (called..=ended).contains(at));
        let lead = leads.map(|(_, by)| *by).fold(UNTOLD_LEAD, Duration::max);
        // The clock of a store goes at most a tenth too fast.
        let is_early = ended + jumped + lead < called + ttl * 10 / 11;
        if is_early && self.revokes.get(key).is_none_or(|revoked| *revoked > ended) {
            return Err(format!("{key:?} ends early, at {ended}: it was promised for {ttl:?} from {called}"));
        }
        Ok(())
    }
}

/// The writes of a key from its first put on.
fn oldest_first<'a>(history: &'a History, key: &[u8]) -> Vec<Write<'a>> {
    let writes = Vec::from_iter(history.writes(key, Timestamp::MAX));
    writes.into_iter().rev().skip_while(|write| write.value.is_none()).collect()
}

fn value_at<'a>(history: &'a History, key: &[u8], at: Timestamp) -> Option<&'a Bytes> {
    history.visible(key, at)?.value
}

fn number_in(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn id_at(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*bytes.first_chunk().expect("the record has an id here"))
}

/// The lease that a write has given to a key. Only the records know the lease of `put_for`.
fn lease_of(history: &History, key: &Bytes, write: &Write<'_>) -> Option<u64> {
    match &write.value?[..] {
        b"timed" => Some(value_at(history, &record("o/", key), write.commit_ts).map_or(0, |owner| id_at(&owner[1..]))),
        value => number_in(value.strip_prefix(b"leased ")?),
    }
}

fn check_key(history: &History, key: &Bytes) -> Verdict {
    let mut lease = None;
    for write in oldest_first(history, key) {
        let at = write.commit_ts;
        let lives = |id: u64| value_at(history, &living(id), at).is_some();
        if write.value.is_none() && lease.is_none_or(lives) {
            return Err(format!("{key:?} is deleted at {at}, and has no ended lease: its lease is {lease:?}"));
        }
        lease = lease_of(history, key, &write);
        if let Some(id) = lease.filter(|id| !lives(*id)) {
            return Err(format!("{key:?} joins lease {id} at {at}, after the lease's end"));
        }
    }
    lease.map_or(Ok(()), |id| check_counted(history, key, id))
}

/// No reaper would ever delete a key whose lease has no `r/id`.
fn check_counted(history: &History, key: &Bytes, id: u64) -> Verdict {
    let counted = value_at(history, &record("r/", &id.to_be_bytes()), Timestamp::MAX);
    counted.map(drop).ok_or_else(|| format!("{key:?} outlives its lease {id}"))
}

fn check_lists(history: &History) -> Verdict {
    let lists = KeyRange::prefix(record("k/", &[]));
    let mut left = history.keys(&lists).filter(|key| value_at(history, key, Timestamp::MAX).is_some());
    left.try_for_each(|key| check_counted(history, key, id_at(&key[lists.start.len()..])))
}

fn token_of(place: &[u8]) -> u64 {
    id_at(&place[place.len() - 8..])
}

fn first_place(history: &History, name: &[u8], at: Timestamp) -> Option<u64> {
    let queue = KeyRange::prefix(record("q/", &[&(name.len() as u16).to_be_bytes(), name].concat()));
    history.keys(&queue).find(|place| value_at(history, place, at).is_some()).map(|place| token_of(place))
}

fn check_places(history: &History) -> Verdict {
    let queues = KeyRange::prefix(record("q/", &[]));
    let joins =
        history.keys(&queues).filter_map(|place| Some((place, oldest_first(history, place).first()?.commit_ts)));
    let joins = Vec::from_iter(joins);
    for pair in joins.windows(2) {
        let ((first, first_at), (second, second_at)) = (pair[0], pair[1]);
        if first[..first.len() - 8] == second[..second.len() - 8] && first_at >= second_at {
            return Err(format!("token {} joins its queue after token {}", token_of(first), token_of(second)));
        }
    }
    Ok(())
}

fn check_fenced(history: &History, key: &Bytes) -> Verdict {
    for write in oldest_first(history, key) {
        let token = write.value.and_then(|value| number_in(value));
        let first = first_place(history, &key[FENCED.len()..], write.commit_ts);
        // A release with the same commit timestamp would have made the validation fail.
        if token != first {
            return Err(format!(
                "{key:?} is written by token {token:?} at {}, and the holder is {first:?}",
                write.commit_ts
            ));
        }
    }
    Ok(())
}
