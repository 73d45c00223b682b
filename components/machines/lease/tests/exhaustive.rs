//! Tries every schedule of up to 10 events between two stores, with clocks of three speeds: a support never outlasts
//! its promise. Pairs of stores share no state, so a third store would add no case.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use lease::{Life, LivenessHeartbeat, LivenessResponse, Neighbours, Presence, Promise, Support, Timing};
use types::{StoreId, Uptime};

const X: StoreId = StoreId(1);
const Y: StoreId = StoreId(2);
const TIMING: Timing = Timing { tick: Duration::from_millis(50), election_ticks: 10 };
/// The pause that X's clock may not show.
const HIDDEN: Duration = Duration::from_millis(100);

fn process(life: u64) -> Neighbours {
    Neighbours::new(Life(life << 32), TIMING)
}

fn heartbeat(from: &Neighbours, to: StoreId, now: Uptime) -> LivenessHeartbeat {
    from.heartbeats(false, &BTreeSet::from([to]), now).remove(0).1
}

/// A process of X that hears Y all the time.
fn asker(life: u64) -> Neighbours {
    let x = process(life);
    x.on_heartbeat(Y, &LivenessHeartbeat { hears_you: true, ..heartbeat(&process(99), X, Uptime::ORIGIN) });
    x
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// X sends a heartbeat.
    Send,
    /// The first or the second heartbeat arrives at Y. A copy stays on its way.
    Heartbeat(usize),
    /// The first or the second response on its way arrives at X.
    Response(usize),
    /// Seven ticks of Y, the first one at once.
    Wait,
    RestartX,
    RestartY,
}

struct World {
    x: Neighbours,
    y: Neighbours,
    /// X's clock, and how far that clock moves between two ticks of Y.
    now: Uptime,
    tick: Duration,
    heartbeats: Vec<LivenessHeartbeat>,
    responses: VecDeque<LivenessResponse>,
    /// Each promise, and whether an earlier process gave it.
    promises: Vec<(Arc<Promise>, bool)>,
    supports: Vec<Arc<Support>>,
    /// Bounds the search: how many arrivals of heartbeats, waits and restarts are left.
    left: [u8; 3],
}

impl World {
    fn new(tick: Duration) -> Self {
        let (x, y, now) = (asker(1), process(2), Uptime::ORIGIN + Duration::from_secs(60));
        let (heartbeats, responses, promises, supports) = Default::default();
        Self { x, y, now, tick, heartbeats, responses, promises, supports, left: [2, 3, 1] }
    }

    /// `None` when the event cannot happen.
    fn step(&mut self, event: Event, schedule: &[Event]) -> Option<()> {
        match event {
            Event::Send if self.heartbeats.len() == 2 => return None,
            Event::Send => self.heartbeats.push(heartbeat(&self.x, Y, self.now)),
            Event::Heartbeat(position) => {
                self.left[0] = self.left[0].checked_sub(1)?;
                self.responses.push_back(self.y.on_heartbeat(X, self.heartbeats.get(position)?)?);
                self.promises.push((self.y.promise_to(X).unwrap(), false));
            }
            Event::Response(position) => {
                self.x.on_response(Y, &self.responses.remove(position)?, self.now);
                self.supports.extend(self.x.support_from(Y));
            }
            Event::Wait => {
                self.left[1] = self.left[1].checked_sub(1)?;
                for _ in 0..7 {
                    self.y.tick();
                    self.check(schedule);
                    self.now = self.now + self.tick;
                }
            }
            Event::RestartX => {
                self.left[2] = self.left[2].checked_sub(1)?;
                // The machine has started anew, and so has its clock.
                (self.x, self.now, self.supports) = (asker(3), Uptime::ORIGIN + Duration::from_secs(60), Vec::new());
            }
            Event::RestartY => {
                self.left[2] = self.left[2].checked_sub(1)?;
                self.y = process(4);
                self.promises.iter_mut().for_each(|(_, is_forgotten)| *is_forgotten = true);
            }
        }
        self.check(schedule);
        Some(())
    }

    fn check(&self, schedule: &[Event]) {
        let shown = Uptime(self.now.0 - HIDDEN.as_nanos() as u64 * 9 / 10);
        for support in self.supports.iter().filter(|support| support.holds(shown)) {
            let (promise, is_forgotten) =
                self.promises.iter().find(|(promise, _)| promise.number == support.number).unwrap();
            assert!(!promise.has_ended() && (!is_forgotten || self.y.is_young()), "{schedule:?}");
        }
    }
}

/// Returns in how many schedules X has a support that holds at the end.
fn explore(tick: Duration, schedule: &mut Vec<Event>) -> u64 {
    use Event::*;
    let mut world = World::new(tick);
    if schedule.iter().try_for_each(|event| world.step(*event, schedule)).is_none() {
        return 0;
    }
    let mut supported = world.supports.iter().any(|support| support.holds(world.now)).into();
    for event in [Send, Heartbeat(0), Heartbeat(1), Response(0), Response(1), Wait, RestartX, RestartY] {
        schedule.push(event);
        supported += explore(tick, schedule);
        schedule.pop();
    }
    supported
}

#[test]
fn no_support_outlasts_its_promise() {
    for (asker, supporter) in [(9, 11), (10, 10), (11, 9)] {
        let supported = explore(TIMING.tick * asker / supporter, &mut Vec::new());
        assert!(supported > 5_000, "only {supported} schedules end with a support");
    }
}

#[test]
fn a_store_that_does_not_hear_gets_no_promise() {
    let (x, y) = (process(1), process(2));
    assert_eq!(y.on_heartbeat(X, &heartbeat(&x, Y, Uptime::ORIGIN)), None);
    assert!(x.on_heartbeat(Y, &heartbeat(&y, X, Uptime::ORIGIN)).is_some());
    assert!(y.on_heartbeat(X, &heartbeat(&x, Y, Uptime::ORIGIN)).is_some());
    // From here on only the heartbeats of X arrive.
    for _ in 0..20 {
        x.tick();
        y.tick();
        y.on_heartbeat(X, &heartbeat(&x, Y, Uptime::ORIGIN));
    }
    assert_eq!((y.take_changed()[&X], x.take_changed()[&Y]), (Presence::Silent, Presence::Silent));
}

#[test]
fn a_store_that_takes_no_beats_is_never_silent() {
    let x = process(1);
    heartbeat(&x, Y, Uptime::ORIGIN);
    (0..20).for_each(|_| _ = x.tick());
    assert_eq!((x.silence(Y), x.take_changed()[&Y]), (Some(20), Presence::Silent));
    x.set_knows_liveness(Y, false);
    assert_eq!((x.silence(Y), x.take_changed()[&Y]), (None, Presence::Unknown));
}
