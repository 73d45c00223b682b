//! A member that misses the merges of its region, and is left to a snapshot (D13).
//!
//! A merge needs all members of the source, so a store that is away misses at most one merge. Here a store loses only
//! the messages of the target, like a store with a full disk. Its peers of the sources stay level, and any number of
//! them can end.

use std::time::Duration;

use store::RegionView;
use types::{RegionId, StoreId};

use super::orders::{self, Choice};
use super::races::Races;
use crate::faults;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// How often the region is asked for its next step.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Looks after which the member hears its region again, however far the region is.
const MOST_LOOKS: u32 = 40;

/// Most merges that the member misses.
const MOST_MERGES: usize = 5;

/// A member that hears nothing of its region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Laggard {
    region: RegionId,
    store: StoreId,
    choice: u64,
    /// The region's version at the last look.
    version: u64,
    merges_left: usize,
    /// Whether the last source splits first, while the store applies nothing. The store then applies that split for the
    /// snapshot.
    splits: bool,
    /// The neighbour that was told to split, with its version before.
    split: Option<(RegionId, u64)>,
    looks: u32,
}

impl Races {
    /// From now on a member loses the messages of its region.
    pub(super) fn miss_merges(&mut self, world: &mut World, choice: u64) {
        let mut choice = Choice(choice);
        let led = world.led();
        let has_source =
            |target: &RegionView| led.iter().any(|(_, view)| target.descriptor.absorb(&view.descriptor).is_ok());
        let targets: Vec<_> = led.iter().filter(|(_, view)| has_source(view)).collect();
        let Some((at, view)) = choice.pick(&targets) else { return };
        let Some(peer) = self.pick_sound(world, &mut choice, *at, view) else { return };
        let region = view.descriptor.id;
        let store = peer.store_id;
        let version = view.descriptor.epoch.version;
        (self.is_someone_absent, world.unheard) = (true, Some((region, store)));
        let splits = choice.below(2) == 0;
        let merges_left = if splits { 1 } else { 1 + choice.below(MOST_MERGES) };
        let laggard = Laggard { region, store, choice: choice.0, version, merges_left, splits, split: None, looks: 0 };
        self.laggard = Some(laggard);
        world.plan(LOOK_INTERVAL, Happening::LookAtLaggard);
    }

    /// Asks for the next merge, or lets the member hear its region again.
    pub(crate) fn look_at_laggard(&mut self, world: &mut World) -> Result<(), Wrong> {
        let mut laggard = self.laggard.take().expect("a look is planned only during its race");
        let Laggard { region, store, .. } = laggard;
        let at = store.0 as usize - 1;
        let led = world.led();
        let target = led.iter().find(|(_, view)| view.descriptor.id == region);
        laggard.looks += 1;
        if laggard.split.is_some() && !world.faults_are_over {
            faults::rest_apply(world, at, LOOK_INTERVAL * 2);
        }
        let is_behind = target.is_some_and(|(leader, _)| needs_snapshot(world, *leader, region, store));
        if laggard.merges_left == 0 && is_behind {
            world.unheard = None;
        }
        let has_snapshot = world.unheard.is_none()
            && world.nodes[at].running().is_some_and(|running| {
                running.stepper.handle().snapshots().iter().any(|snapshot| snapshot.region == region)
            });
        if world.faults_are_over || has_snapshot || laggard.looks > MOST_LOOKS {
            world.recorder.tell(0, "missed", format!("{laggard:?}"));
            (self.is_someone_absent, world.unheard) = (false, None);
            return Ok(());
        }
        if let Some((_, target)) = target.filter(|_| laggard.merges_left > 0) {
            let target = &target.descriptor;
            if laggard.version != target.epoch.version {
                laggard.version = target.epoch.version;
                laggard.merges_left -= 1;
            }
            let fitting = led.iter().filter(|(_, view)| target.absorb(&view.descriptor).is_ok());
            let fitting: Vec<_> = fitting.filter(|(leader, _)| !laggard.splits || *leader != at).collect();
            if fitting.is_empty() {
                laggard.merges_left = 0;
            }
            let mut choice = Choice(laggard.choice.rotate_left(laggard.looks));
            if let Some((leader, view)) = choice.pick(&fitting).filter(|_| laggard.merges_left > 0) {
                let source = &view.descriptor;
                let has_split =
                    laggard.split.is_some_and(|(id, before)| id == source.id && before < source.epoch.version);
                if laggard.splits && !has_split {
                    faults::rest_apply(world, at, LOOK_INTERVAL * 2);
                    laggard.split = Some((source.id, source.epoch.version));
                    // The parent stays the target's neighbour.
                    orders::split_this(world, *leader, view, choice, 1, source.range.start < target.range.start)?;
                } else {
                    orders::merge_this(world, *leader, view, region)?;
                }
            }
        }
        self.laggard = Some(laggard);
        world.plan(LOOK_INTERVAL, Happening::LookAtLaggard);
        Ok(())
    }
}

/// Whether a leader has compacted its log beyond the end of another store's.
fn needs_snapshot(world: &World, leader: usize, region: RegionId, store: StoreId) -> bool {
    let ledger = world.stores_watch.ledger();
    let truncated = ledger.state(world.nodes[leader].store, region).map(|state| state.apply_state.truncated);
    truncated > ledger.log(store, region).map(|log| log.last_index())
}
