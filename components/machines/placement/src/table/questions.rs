//! The load that questions for timestamps put on the store of a hosted coordinator (B13).

use std::time::Duration;

use types::Instant;

use super::rates::{Rates, Sample};

/// The time of one sample. The balancers wait longer than that for the loads of regions (C11).
const SAMPLE_TIME: Duration = Duration::from_secs(10);

/// The smoothed rate of the questions. Each one counts as a read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Questions {
    /// The questions of the present sample, and when the sample began.
    count: u64,
    since: Option<Instant>,
    rates: Option<Rates>,
}

impl Questions {
    pub(crate) fn count(&mut self) {
        self.count += 1;
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        let time = now.since(*self.since.get_or_insert(now));
        if time >= SAMPLE_TIME {
            let rates = Rates::over(time.as_secs(), self.count, 0, 0, 0);
            let sample = Sample { rates, seconds: time.as_secs() as u32 };
            *self =
                Self { count: 0, since: Some(now), rates: Some(self.rates.map_or(rates, |old| old.smoothed(sample))) };
        }
    }

    /// Like the load of a region, it counts only when it is hot.
    pub(super) fn load(&self) -> u64 {
        self.rates.map(Rates::at_leader).filter(|load| *load >= Rates::HOT).unwrap_or(0)
    }
}
