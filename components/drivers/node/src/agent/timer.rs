//! Periodic deadlines.

use std::time::Duration;

use types::Instant;

/// A timer that fires up to so late keeps its rhythm.
const TOLERANCE: Duration = Duration::from_millis(5);

/// Fires at once, and then once in each period. Missed periods are not made up.
#[derive(Debug)]
pub(super) struct Timer {
    period: Duration,
    deadline: Instant,
}

impl Timer {
    pub(super) fn new(now: Instant, period: Duration) -> Self {
        assert!(!period.is_zero(), "a timer without a period would always be due");
        Self { period, deadline: now }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the timer is due. If so, its next period begins.
    pub(super) fn fire(&mut self, now: Instant) -> bool {
        let is_due = now >= self.deadline;
        if is_due {
            let begin = if now.since(self.deadline) > TOLERANCE { now } else { self.deadline };
            self.deadline = begin + self.period;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_keeps_its_rhythm_and_makes_nothing_up() {
        let at = |ms| Instant::ORIGIN + Duration::from_millis(ms);
        let mut timer = Timer::new(at(0), Duration::from_millis(100));
        let fired = [0, 99, 102, 200, 750, 751, 849, 850].map(|ms| timer.fire(at(ms)));
        assert_eq!(fired, [true, false, true, true, true, false, false, true]);
    }
}
