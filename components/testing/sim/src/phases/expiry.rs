//! The checker `expiry`: TTL comes on, keys go without a reader, and no end outlives its key (X2, X6, X7).

use std::collections::BTreeSet;
use std::time::Duration;

use engine::{Family, ends};
use store::TtlState;
use types::ColumnFamily;

use crate::faults::expiry::NAME;
use crate::node::Node;
use crate::observation::true_unix_ms;
use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long the short-lived keys may stay. A wrong clock adds up to 20 seconds to their TTL.
const BOUND: Duration = Duration::from_secs(60);

/// Ends beyond so many milliseconds from now belong to long-lived keys.
const FAR_MS: u64 = 86_400_000;

/// Waits until the short-lived keys are gone. No client may work meanwhile.
pub(super) fn await_expiry(simulation: &mut Simulation) -> Result<(), Wrong> {
    let deadline = simulation.world.now + BOUND;
    while let Some(open) = what_is_open(&simulation.world) {
        if simulation.world.now > deadline {
            return Err(format!("{NAME}: {open} after {} simulated seconds of peace", BOUND.as_secs()));
        }
        simulation.pass(Duration::from_millis(500))?;
    }
    Ok(())
}

fn what_is_open(world: &World) -> Option<String> {
    let far_ms = true_unix_ms(world.now) + FAR_MS;
    let mut content = world.stores_watch.ledger().living_regions().flat_map(|(_, truth)| truth.replay().content());
    let is_near = |end: &[u8]| ends::decode(end).is_ok_and(|end_ms| end_ms < far_ms);
    if let Some(((_, key), _)) = content.find(|((family, _), end)| *family == Family::Expiry && is_near(end)) {
        return Some(format!("key {} is still there", key.escape_ascii()));
    }
    // The others wait for ever for a store that was lost before it was ready: the census of a run names no removal.
    let first = &world.nodes[..world.shape.stores];
    let is_off =
        |node: &&Node| node.running().is_some_and(|running| running.stepper.handle().expiry().state != TtlState::On);
    let off = first.iter().find(is_off).filter(|_| first.iter().all(Node::is_expected))?;
    Some(format!("store {} does not have TTL on", off.store))
}

/// Each end on a disk has its key. Needs a cluster at rest.
pub(super) fn check_disks(world: &World) -> Result<(), Wrong> {
    for node in world.nodes.iter().filter(|node| node.is_expected()) {
        let pairs = node.disk.peek_state();
        let keys = |wanted| pairs.iter().filter(move |(family, ..)| *family == wanted).map(|(_, key, _)| key);
        let values: BTreeSet<_> = keys(Family::User(ColumnFamily::Default)).collect();
        if let Some(key) = keys(Family::Expiry).find(|key| !values.contains(key)) {
            return Err(format!("{NAME}: store {} has an end of key {}, and no value", node.store, key.escape_ascii()));
        }
    }
    Ok(())
}
