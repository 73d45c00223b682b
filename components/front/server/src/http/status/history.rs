//! The last hour of a measurement, in memory.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// The time between two measurements.
pub(super) const STEP: Duration = Duration::from_secs(15);

/// The steps of an hour.
const STEPS: usize = 240;

/// A value for each step; `None` where the measurement failed, or the process was paused.
pub(super) struct History<T>(Mutex<VecDeque<Option<T>>>);

impl<T: Clone> History<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// The oldest first.
    pub(super) fn values(&self) -> Vec<Option<T>> {
        self.0.lock().iter().cloned().collect()
    }

    /// Measures at each step, without end.
    pub(super) async fn record<F: Future<Output = Option<T>>>(&self, mut measure: impl FnMut() -> F) {
        let mut last = Instant::now();
        let mut steps = interval_at(last + STEP, STEP);
        steps.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let due = steps.tick().await;
            self.push(due - std::mem::replace(&mut last, due), measure().await);
        }
    }

    fn push(&self, passed: Duration, value: Option<T>) {
        let missed = (passed.div_duration_f64(STEP).round() as usize).clamp(1, STEPS) - 1;
        let mut values = self.0.lock();
        values.extend(std::iter::repeat_n(None, missed).chain([value]));
        let old = values.len().saturating_sub(STEPS);
        values.drain(..old);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_leaves_a_gap_and_an_hour_is_the_bound() {
        let history = History::new();
        history.push(STEP, Some(1));
        history.push(3 * STEP, Some(2));
        assert_eq!(history.values(), [Some(1), None, None, Some(2)]);
        (0..1000).for_each(|value| history.push(STEP, Some(value)));
        assert_eq!(history.values(), (760..1000).map(Some).collect::<Vec<_>>());
    }
}
