//! Notices the waits of a region that last too long.

use std::time::Duration;

use region::Waits;
use types::{Instant, LogIndex};

/// A leader that has applied none of its waiting writes for so long is not known to serve.
const UNPROVEN_AFTER: Duration = Duration::from_secs(1);

/// A freeze or a write takes milliseconds. After so long, the region stands still.
const STANDS_STILL_AFTER: Duration = Duration::from_secs(5);

/// A voter may lag for so long, for example after a burst of writes.
const LAGS_AFTER: Duration = Duration::from_secs(30);

/// What is wrong with a region, as one peer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionProblem {
    /// The peer leads and does not serve at this moment: it is new, frozen, or has applied nothing for a second. This
    /// is normal for a short time.
    Unproven,
    /// The peer leads, and the region has been frozen for five seconds.
    Frozen,
    /// The peer leads, writes wait, and none was applied for five seconds.
    Stalled,
    /// The peer leads, and a voter has lagged for half a minute.
    Lagging,
    /// The peer is a voter that does not lead, and has applied none of its waiting entries for five seconds.
    Behind,
    /// The peer's committed entries differ from its leader's. It keeps its data and is silent, until a person decides
    /// (H4).
    Diverged,
}

/// Why a peer applies nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Halt {
    Frozen,
    At(LogIndex),
}

/// Since when a peer has waited. A change of the leader does not reset a halt: a region can elect again and again, and
/// apply nothing.
#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    halt: Option<(Halt, Instant)>,
    lag: Option<Instant>,
}

impl Stopwatch {
    /// Takes the waits at the end of a round. A peer that waits is awake, so it has a round at each tick.
    pub(crate) fn observe(&mut self, waits: Waits, now: Instant) -> Option<RegionProblem> {
        let halt = if waits.is_frozen { Some(Halt::Frozen) } else { waits.applied_so_far.map(Halt::At) };
        self.halt = halt.map(|halt| self.halt.filter(|(known, _)| *known == halt).unwrap_or((halt, now)));
        self.lag = waits.has_lagging_voter.then(|| self.lag.unwrap_or(now));
        let halted = self.halt.map_or(Duration::ZERO, |(_, since)| now.since(since));
        if waits.is_diverged {
            Some(RegionProblem::Diverged)
        } else if !waits.leads {
            (!waits.is_frozen && halted >= STANDS_STILL_AFTER).then_some(RegionProblem::Behind)
        } else if halted >= STANDS_STILL_AFTER {
            Some(if waits.is_frozen { RegionProblem::Frozen } else { RegionProblem::Stalled })
        } else if waits.is_frozen || waits.is_new_in_term || halted >= UNPROVEN_AFTER {
            Some(RegionProblem::Unproven)
        } else {
            self.lag.is_some_and(|since| now.since(since) >= LAGS_AFTER).then_some(RegionProblem::Lagging)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of one peer at these seconds.
    fn problems<const N: usize>(rounds: [(u64, Waits); N]) -> [Option<RegionProblem>; N] {
        let mut stopwatch = Stopwatch::default();
        rounds.map(|(second, waits)| stopwatch.observe(waits, Instant::ORIGIN + Duration::from_secs(second)))
    }

    fn waiting(leads: bool, applied: u64) -> Waits {
        Waits { leads, applied_so_far: Some(LogIndex(applied)), ..Waits::default() }
    }

    #[test]
    fn a_leader_that_applies_has_no_problem_however_long_writes_wait() {
        assert_eq!(problems([0, 10, 20].map(|second| (second, waiting(true, second)))), [None; 3]);
    }

    #[test]
    fn elections_do_not_hide_a_halt() {
        let rounds = [(0, waiting(true, 7)), (2, waiting(true, 7)), (5, waiting(false, 7)), (6, waiting(true, 7))];
        assert_eq!(
            problems(rounds),
            [None, Some(RegionProblem::Unproven), Some(RegionProblem::Behind), Some(RegionProblem::Stalled)]
        );
    }

    #[test]
    fn a_voter_lags_when_it_never_catches_up() {
        let lag = |second: u64, has_lagging_voter| (second, Waits { has_lagging_voter, ..waiting(true, second) });
        let rounds = [lag(0, true), lag(29, false), lag(30, true), lag(59, true), lag(60, true)];
        assert_eq!(problems(rounds), [None, None, None, None, Some(RegionProblem::Lagging)]);
    }
}
