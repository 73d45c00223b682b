//! The pauses of schedulers, the evictions of leaders from stores, and the placement rules that people have set. Each
//! has a record only while it is in force, because an earlier release refuses to serve if it finds a record that it
//! does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use placement::{Placement, Rule, Rules, Scheduler};
use types::{Instant, StoreId};

use crate::contract::error::CoordinatorError;
use crate::contract::notice::Notice;
use crate::contract::pause::{MAX_PAUSE, Pause, RunningPause};
use crate::records::record::{Record, RecordWrite};

/// The part of the durable state that controls scheduling. Each method that changes it pushes the records to `writes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scheduling {
    pub(crate) pauses: BTreeMap<Scheduler, RunningPause>,
    pub(crate) evicted: BTreeSet<StoreId>,
    /// The placement rules by id. The map is shared, because each write clones the state.
    pub(crate) rules: Arc<BTreeMap<String, Rule>>,
}

impl Scheduling {
    pub(crate) fn pause(
        &mut self,
        now: Instant,
        scheduler: Scheduler,
        duration: Option<Duration>,
        writes: &mut Vec<RecordWrite>,
    ) -> Result<(), CoordinatorError> {
        if let Some(duration) = duration.filter(|duration| !(Duration::from_millis(1)..=MAX_PAUSE).contains(duration)) {
            let days = MAX_PAUSE.as_secs() / (24 * 60 * 60);
            let reason = format!(
                "a pause cannot last {duration:?}: give 1ms to {days} days, or no duration to pause until the scheduler is resumed"
            );
            return Err(CoordinatorError::Invalid { reason });
        }
        self.write_pause(now, scheduler, duration.map_or(Pause::UntilResumed, Pause::For), writes);
        Ok(())
    }

    fn write_pause(&mut self, now: Instant, scheduler: Scheduler, pause: Pause, writes: &mut Vec<RecordWrite>) {
        writes.push(Record::Pause(scheduler, pause).put());
        self.pauses.insert(scheduler, RunningPause::begin(now, pause));
    }

    pub(crate) fn resume(&mut self, scheduler: Scheduler, writes: &mut Vec<RecordWrite>) {
        if self.pauses.remove(&scheduler).is_some() {
            writes.push(Record::Pause(scheduler, Pause::UntilResumed).delete());
        }
    }

    /// Returns whether [`count_down`](Self::count_down) has something to write.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.pauses.values().any(|pause| pause.is_due(now))
    }

    /// Ends the pauses that are over. From time to time it also writes the remaining time of the others, because a new
    /// leader of the coordinator continues each pause from its record.
    pub(crate) fn count_down(&mut self, now: Instant, writes: &mut Vec<RecordWrite>) {
        for (scheduler, pause) in self.pauses.clone() {
            if pause.is_over(now) {
                self.resume(scheduler, writes);
            } else if pause.is_due(now) {
                self.write_pause(now, scheduler, pause.remaining(now), writes);
            }
        }
    }

    pub(crate) fn evict(&mut self, store: StoreId, writes: &mut Vec<RecordWrite>) {
        if self.evicted.insert(store) {
            writes.push(Record::Eviction(store).put());
        }
    }

    pub(crate) fn unevict(&mut self, store: StoreId, writes: &mut Vec<RecordWrite>) {
        if self.evicted.remove(&store) {
            writes.push(Record::Eviction(store).delete());
        }
    }

    /// Adds or replaces rules by id. Either all rules are set, or none (B8).
    pub(crate) fn set_rules(
        &mut self,
        rules: Vec<Rule>,
        placement: &Placement,
        writes: &mut Vec<RecordWrite>,
    ) -> Result<(), CoordinatorError> {
        if rules.is_empty() {
            return Err(CoordinatorError::Invalid { reason: "the list of rules is empty: give a rule".to_owned() });
        }
        let replaced: BTreeSet<&String> = rules.iter().map(|rule| &rule.id).collect();
        let kept = self.rules.values().filter(|rule| !replaced.contains(&rule.id));
        Rules::new(kept.chain(&rules).cloned().collect())?;
        rules.iter().try_for_each(|rule| placement.check_rule(rule))?;
        for rule in rules {
            if self.rules.get(&rule.id) != Some(&rule) {
                writes.push(Record::Rule(rule.clone()).put());
                Arc::make_mut(&mut self.rules).insert(rule.id.clone(), rule);
            }
        }
        Ok(())
    }

    pub(crate) fn remove_rule(&mut self, id: String, writes: &mut Vec<RecordWrite>) -> Result<(), CoordinatorError> {
        let removed = Arc::make_mut(&mut self.rules).remove(&id);
        let rule = removed.ok_or(CoordinatorError::RuleNotFound { id })?;
        writes.push(Record::Rule(rule).delete());
        Ok(())
    }

    /// Returns the rules in the form that placement takes.
    ///
    /// # Errors
    /// `Failed` if a newer build has written rules that this build does not allow.
    pub(crate) fn checked_rules(&self) -> Result<Rules, CoordinatorError> {
        Rules::new(self.rules.values().cloned().collect())
            .map_err(|error| CoordinatorError::Failed { cause: format!("it holds rules that it cannot use ({error})") })
    }

    /// Tells placement of everything that differs from `before`, and pushes a log notice for each difference.
    pub(crate) fn put_into_force(&self, before: &Self, placement: &mut Placement, notices: &mut Vec<Notice>) {
        if !self.pauses.keys().eq(before.pauses.keys()) {
            placement.set_paused(self.pauses.keys().copied().collect());
        }
        for (scheduler, pause) in &self.pauses {
            if before.pauses.get(scheduler).is_none_or(|known| known.end != pause.end) {
                notices.push(Notice::Paused(*scheduler, pause.remaining(pause.written)));
            }
        }
        let resumed = before.pauses.keys().filter(|scheduler| !self.pauses.contains_key(*scheduler));
        notices.extend(resumed.copied().map(Notice::Resumed));

        if self.evicted != before.evicted {
            placement.set_evicted(self.evicted.clone());
            notices.extend(self.evicted.difference(&before.evicted).copied().map(Notice::Evicted));
            notices.extend(before.evicted.difference(&self.evicted).copied().map(Notice::Unevicted));
        }

        if self.rules != before.rules {
            placement.set_rules(self.checked_rules().expect("rules are checked when they are set, and when loaded"));
            let set = self.rules.values().filter(|rule| before.rules.get(&rule.id) != Some(*rule));
            notices.extend(set.map(|rule| Notice::RuleSet(Box::new(rule.clone()))));
            let removed = before.rules.keys().filter(|id| !self.rules.contains_key(*id));
            notices.extend(removed.cloned().map(Notice::RuleRemoved));
        }
    }
}
