//! The coordinator's part of the checker `answers`: timestamps, ids and safe points are linearizable, whichever process
//! gives them (C5), and timestamps stay near the true time (C13).
//!
//! A request counts from its arrival at the coordinator's process, and an answer from the moment at which the process
//! gives it. So the checker sees more than clients can, also the answers that the network loses.

use std::time::Duration;

use types::{Instant, SafePoints};

use super::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Given, Observation, true_unix_ms};

const NAME: &str = "answers";

/// How far a timestamp may be from the true time. The clocks of most voters are off by an hour at most.
const TOLERANCE: Duration = Duration::from_secs(2 * 3600);

/// The largest number that was given, from each moment at which it grew.
#[derive(Debug, Default)]
struct Rise(Vec<(Instant, u64)>);

impl Rise {
    /// Takes an answer up to `last`. No answer before its request may have gone beyond `limit`.
    fn take(&mut self, what: &str, (asked, at): (Instant, Instant), limit: u64, last: u64) -> Result<(), Violation> {
        let earlier = self.0[..self.0.partition_point(|(given, _)| *given < asked)].last();
        if let Some((given, largest)) = earlier.filter(|(_, largest)| *largest > limit) {
            let what = format!("{what} go back: {largest} was given at {given}, and a request of {asked} gets {last}");
            return Err(Violation::new(NAME, what));
        }
        if self.0.last().is_none_or(|(_, largest)| *largest < last) {
            self.0.push((at, last));
        }
        Ok(())
    }
}

/// Watches the answers of all coordinators of a run.
#[derive(Debug, Default)]
pub struct Oracle {
    timestamps: Rise,
    ids: Rise,
    txn_safe_points: Rise,
    gc_safe_points: Rise,
}

impl Checker for Oracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        // A recovered coordinator may have an older point for GC, which only keeps garbage longer (U7).
        if ledger.successors().iter().any(|successor| successor.is_system()) {
            self.gc_safe_points = Rise::default();
        }
        let Event::Given { asked, given } = observation.event else { return Ok(()) };
        let moments = (asked, observation.at);
        match given {
            Given::Timestamps { last, count } => {
                let physical_ms = last.physical_ms();
                let true_ms = true_unix_ms(observation.at);
                ensure(NAME, u128::from(physical_ms.abs_diff(true_ms)) <= TOLERANCE.as_millis(), || {
                    format!(
                        "store {} gives a timestamp of {physical_ms} ms, and the true time is {true_ms} ms",
                        observation.store
                    )
                })?;
                self.timestamps.take("timestamps", moments, last.get() - u64::from(count), last.get())
            }
            Given::Ids { last, count } => self.ids.take("ids", moments, last - u64::from(count), last),
            Given::SafePoints(SafePoints { txn, gc, .. }) => {
                self.txn_safe_points.take("safe points", moments, txn.get(), txn.get())?;
                self.gc_safe_points.take("safe points", moments, gc.get(), gc.get())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_before_the_request_is_a_floor() {
        let mut rise = Rise::default();
        let mut take = |asked, at, id: u64| rise.take("ids", (Instant(asked), Instant(at)), id - 1, id).is_ok();
        assert!(take(1, 4, 20) && take(3, 5, 10) && take(5, 6, 21));
        assert!(!take(5, 7, 20), "20 was given before");
    }
}
