//! The checker `key-leases`.

use std::time::Duration;

use super::*;
use crate::observation::key_leases::LeaseEvent;

/// A key is promised at 1,000 ms for 1,100 ms, and is deleted at 1,800 ms. A clock is ahead at one moment.
fn early_end(ahead_at_ms: u64, by_ms: u64) -> Checked {
    let ms = Duration::from_millis;
    let at = |time| Instant::ORIGIN + ms(time);
    let mut script = Script { now: at(ahead_at_ms), ..Script::default() };
    script.tell(TxnEvent::Lease(LeaseEvent::RunsAhead(ms(by_ms)))).fine();
    script.tell(TxnEvent::Lease(LeaseEvent::Promised { key: "a".into(), called: at(1000), ttl: ms(1100) })).fine();
    for (time, kind) in [(1000, Kind::Put), (1800, Kind::Delete)] {
        script.checkers.key_leases.show_time(at(time), &script.checkers.history);
        script.prewrite(&[record("a", kind, time, time + 1)]).fine();
    }
    script.checkers.key_leases.finish(&script.checkers.history)
}

#[test]
fn a_lease_may_end_early_only_by_the_lead_of_a_simulated_clock() {
    early_end(1700, 200).fine();
    for (at, by) in [(1700, 199), (500, 200), (1900, 200)] {
        early_end(at, by).violates("key-leases", "ends early");
    }
}
