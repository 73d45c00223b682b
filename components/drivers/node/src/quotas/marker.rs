//! The part of the coordinator's leader in quotas: it adds the stores' answers up, and decides which prefixes are full.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::cluster::prefix_sizes::Size;
use proto::cluster::{PrefixSizes, Prefixes};
use rights::{Key, Policy, Quota, Used};
use types::{ClusterId, ClusterKind, Instant, Timestamp, planted};

use super::cover::{is_covered, stored};

/// The pause after a measurement is so many times as long as the quickest store's answer, within these limits.
const PAUSE_FACTOR: u32 = 100;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// A sum that may be too high closes its prefix only when it has lasted so long. An overlap passes in that time, and
/// the count of a small prefix ends. Meanwhile the measurements follow each other after `SHORT_PAUSE`.
const PATIENCE: Duration = Duration::from_secs(1);
const SHORT_PAUSE: Duration = Duration::from_millis(200);

/// Follows the prefixes with quotas, from one measurement to the next. It reads no clock, and sends nothing itself.
#[derive(Default)]
pub struct Marker {
    prefixes: BTreeMap<Key, Followed>,
    /// Whether a decision waits for the next measurement.
    is_in_doubt: bool,
}

struct Followed {
    /// As it was at the last question.
    quota: Quota,
    /// `None` before the first measurement.
    used: Option<Used>,
    /// Whether the stores are to count the prefix, and to reclaim its garbage.
    is_near: bool,
    /// Since when each sum has been enough for a full mark.
    above_since: Option<Instant>,
}

/// The sum of the stores' answers for one prefix.
#[derive(Clone, Copy, Default)]
struct Sum {
    used: Used,
    /// With the garbage and the history.
    estimate: u64,
    /// Whether each key is measured once.
    is_covered: bool,
    awaits_count: bool,
}

/// A full mark that is to be set or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The stored prefix.
    pub prefix: Key,
    /// Its quota at the measurement, with the former mark.
    pub before: Quota,
}

impl Turn {
    /// Changes the mark in a policy, unless an operator has changed the quota since the measurement.
    pub fn apply(&self, policy: &mut Policy, now: Timestamp) {
        if let Some(quota) = policy.quotas.get_mut(&self.prefix).filter(|quota| **quota == self.before) {
            *quota = Quota { is_full: !quota.is_full, since: now.get(), ..*quota };
        }
    }
}

impl Marker {
    /// Begins a measurement of these quotas, and returns the question for all stores. Without a quota there is none.
    pub fn question(&mut self, cluster: ClusterId, quotas: &BTreeMap<Key, Quota>) -> Option<Prefixes> {
        self.prefixes.retain(|prefix, _| quotas.contains_key(prefix));
        for (prefix, &quota) in quotas {
            // The stores may have counts from a former leader's time, and would drop them for a prefix that is not
            // near.
            let unknown = Followed { quota, used: None, is_near: true, above_since: None };
            self.prefixes.entry(prefix.clone()).or_insert(unknown).quota = quota;
        }
        self.is_in_doubt = false;
        (!quotas.is_empty()).then(|| Prefixes {
            cluster_id: cluster.0,
            prefixes: quotas.keys().map(|prefix| prefix.0.clone()).collect(),
            are_near: self.prefixes.values().map(|followed| followed.is_near).collect(),
        })
    }

    /// Takes the answers to the last question, and returns the marks that must change.
    pub fn judge(&mut self, kind: ClusterKind, answers: &[PrefixSizes], now: Instant) -> Vec<Turn> {
        let mut turns = Vec::new();
        for (at, (prefix, followed)) in self.prefixes.iter_mut().enumerate() {
            let sizes = Vec::from_iter(answers.iter().filter_map(|answer| answer.sizes.get(at).copied()));
            match followed.note(Sum::of(kind, prefix, &sizes), now) {
                None => self.is_in_doubt = true,
                Some(is_full) if is_full == followed.quota.is_full => {}
                Some(_) => turns.push(Turn { prefix: prefix.clone(), before: followed.quota }),
            }
        }
        turns
    }

    /// The pause before the next question. `quickest` is the time of the quickest answer: a silent store must not slow
    /// the measurements.
    pub fn pause(&self, quickest: Duration) -> Duration {
        if self.is_in_doubt { SHORT_PAUSE } else { (PAUSE_FACTOR * quickest).clamp(MIN_PAUSE, MAX_PAUSE) }
    }

    /// The last measurements.
    pub fn used(&self) -> BTreeMap<Key, Used> {
        self.prefixes.iter().filter_map(|(prefix, followed)| Some((prefix.clone(), followed.used?))).collect()
    }
}

impl Sum {
    fn of(kind: ClusterKind, prefix: &Key, sizes: &[Size]) -> Self {
        let total = |part: fn(&Size) -> u64| sizes.iter().map(part).fold(0, u64::saturating_add);
        let used = Used { bytes: total(|size| size.bytes), waiting_bytes: total(|size| size.waiting_bytes) };
        Self {
            used,
            estimate: used.bytes.saturating_add(total(|size| size.uncharged_bytes)),
            is_covered: is_covered(&stored(kind, &prefix.0), sizes.iter().map(|size| size.cover)),
            awaits_count: sizes.iter().any(|size| size.awaits_count),
        }
    }
}

impl Followed {
    /// Returns whether the prefix is full now, or `None` if the next measurement must decide.
    fn note(&mut self, sum: Sum, now: Instant) -> Option<bool> {
        let is_counted = self.is_near && !sum.awaits_count;
        let is_near = self.quota.is_near_at(sum.estimate) || self.is_near && !sum.is_covered;
        self.is_near = self.quota.is_full || is_near && !planted!("only-full-prefixes-are-near");
        // A sum with a gap may lack most of the keys.
        self.used = Some(self.used.filter(|known| !sum.is_covered && known.bytes > sum.used.bytes).unwrap_or(sum.used));

        let is_above = self.quota.is_full_at(sum.used.bytes);
        self.above_since = is_above.then(|| self.above_since.unwrap_or(now));
        match self.above_since {
            None => Some(self.quota.is_full && !sum.is_covered),
            Some(_) if self.quota.is_full || sum.is_covered && is_counted => Some(true),
            Some(since) => (now.since(since) >= PATIENCE).then_some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::cover::cover;
    use super::*;

    /// A leader with one quota of 100 bytes, and a store that answers as a test says.
    #[derive(Default)]
    struct Leader {
        marker: Marker,
        policy: Policy,
        now: Instant,
    }

    /// The answer of a store that leads the whole prefix.
    fn whole(bytes: u64) -> Size {
        Size { bytes, cover: cover(&stored(ClusterKind::Raw, b"a")), ..Size::default() }
    }

    impl Leader {
        fn new() -> Self {
            let mut leader = Self::default();
            leader.policy.quotas.insert(Key("a".into()), Quota { bytes: 100, ..Quota::default() });
            leader
        }

        fn asks_for_counts(&mut self) -> bool {
            self.marker.question(ClusterId(1), &self.policy.quotas).unwrap().are_near == [true]
        }

        /// One measurement, and the pause after it. Returns whether the prefix is full.
        fn measure(&mut self, size: Size) -> bool {
            self.marker.question(ClusterId(1), &self.policy.quotas).unwrap();
            for turn in self.marker.judge(ClusterKind::Raw, &[PrefixSizes { sizes: vec![size] }], self.now) {
                turn.apply(&mut self.policy, Timestamp(1));
            }
            self.now = self.now + self.marker.pause(Duration::ZERO);
            self.policy.quotas.values().any(|quota| quota.is_full)
        }
    }

    #[test]
    fn a_counted_prefix_closes_at_its_quota_and_opens_below_95_percent() {
        let mut leader = Leader::new();
        assert_eq!([99, 100, 95, 94].map(|bytes| leader.measure(whole(bytes))), [false, true, true, false]);
    }

    #[test]
    fn a_sum_with_a_gap_opens_no_prefix() {
        let mut leader = Leader::new();
        assert!(leader.measure(whole(120)) && leader.measure(Size::default()));
        assert_eq!(Vec::from_iter(leader.marker.used().values().map(|used| used.bytes)), [120]);
    }

    #[test]
    fn an_overlap_or_a_missing_count_closes_a_prefix_only_after_a_second() {
        for doubtful in [Size { cover: 0, ..whole(150) }, Size { awaits_count: true, ..whole(150) }] {
            let mut leader = Leader::new();
            assert!(!leader.measure(doubtful) && !leader.measure(whole(90)));
            let began = leader.now;
            assert_eq!((1..20).find(|_| leader.measure(doubtful)), Some(6));
            assert_eq!(leader.now.since(began), PATIENCE + MIN_PAUSE);
        }
    }

    #[test]
    fn a_prefix_is_counted_before_it_closes_and_while_its_estimate_is_near() {
        let mut leader = Leader::new();
        assert!(leader.asks_for_counts(), "the stores keep their counts for a new leader");
        assert!(!leader.measure(whole(79)) && !leader.asks_for_counts());
        assert!(!leader.measure(whole(500)) && leader.asks_for_counts());
        assert!(!leader.measure(Size { uncharged_bytes: 490, ..whole(10) }) && leader.asks_for_counts());
        assert!(!leader.measure(Size::default()) && leader.asks_for_counts(), "a silent store has the keys");
        assert!(!leader.measure(whole(10)) && !leader.asks_for_counts());
    }

    #[test]
    fn a_turn_leaves_a_changed_quota_alone() {
        let Leader { mut policy, .. } = Leader::new();
        let unchanged = policy.clone();
        Turn { prefix: Key("a".into()), before: Quota { bytes: 50, ..Quota::default() } }
            .apply(&mut policy, Timestamp(1));
        assert_eq!(policy, unchanged);
    }
}
