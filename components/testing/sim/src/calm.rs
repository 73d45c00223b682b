//! Small clusters without clients and faults, for tests of the checkers that watch a whole phase. A test makes each
//! event by hand.

use crate::WayIn;
use crate::chance::Dice;
use crate::faults::Faults;
use crate::node::guests::NoGuests;
use crate::phases::founding;
use crate::phases::settle::{SETTLE_BOUND, settle};
use crate::setup::profile::Profile;
use crate::setup::shape::{Shape, split_keys};
use crate::simulation::Simulation;

/// Three stores. Few ticks and sleeping regions make a simulated minute cheap.
pub fn shape(regions: usize) -> Shape {
    let mut shape = Shape::with_split_keys(3, split_keys(regions), false, &mut Dice::fork(1, "shape", 0));
    shape.store.tick = std::time::Duration::from_millis(100);
    shape.store.region.sleep = true;
    shape.store.split = shape.store.split.never();
    shape.old_store = None;
    shape
}

/// A cluster in which nothing runs yet.
pub fn prepared(shape: Shape) -> Simulation {
    let faults = Faults::new(Profile::Calm, Dice::fork(1, "faults", 0));
    Simulation::new(1, shape, faults, None, Box::new(NoGuests), false)
}

/// A cluster that is founded and has settled.
pub fn settled(shape: Shape, way: WayIn) -> Simulation {
    let mut simulation = prepared(shape);
    founding::choose_way(&mut simulation, way, 1);
    founding::found(&mut simulation).unwrap();
    simulation.until(SETTLE_BOUND, "the regions exist", |simulation| simulation.world.is_born()).unwrap();
    settle(&mut simulation).unwrap();
    simulation
}

/// Requires that a checker has failed, with these words.
#[track_caller]
pub fn assert_fails<T>(verdict: Result<T, String>, words: &str) {
    let message = verdict.err().expect("nothing was noticed");
    assert!(message.contains(words), "{message}");
}
