//! Small bounds for the machines' lists, queues and batches. A run is too short to reach the bounds of a real store.

use types::Capacities;

use super::shape::Shape;
use super::topic::Topic;
use crate::chance::Dice;

impl Shape {
    /// The same cluster, with each bound small in half of the runs.
    pub(crate) fn with_small_capacities(mut self, topic: Option<Topic>, dice: &mut Dice) -> Self {
        let usual = Capacities::DEFAULT;
        let mut draw = |low, high, usual: usize| if dice.one_in(2) { dice.within(low, high) as usize } else { usual };
        // A takeover has a deadline, so the bounds on waking and asking grow with the number of regions.
        let share = self.regions.div_ceil(2) as u64;
        // A candidate must be able to ask all voters, and a peer to answer those of a configuration that it does not
        // know. During moves, a region has two more members.
        let others = self.stores.max(3) as u64 + 1;
        // Without `..`, so that a new bound needs a draw.
        self.store.region.capacities = Capacities {
            range_changes: draw(1, 3, usual.range_changes),
            ended_regions: draw(1, 4, usual.ended_regions),
            removed_peers: draw(1, 2, usual.removed_peers),
            contacts: draw(others, others + 2, usual.contacts),
            read_questions: draw(1, 3, usual.read_questions),
            unwritten_readies: draw(1, 4, usual.unwritten_readies),
            unrecorded_commits: draw(1, 4, usual.unrecorded_commits as usize) as u64,
            held_messages: draw(others, others + 12, usual.held_messages),
            merge_lag: draw(1, 8, usual.merge_lag as usize) as u64,
            transfer_lag: draw(4, 16, usual.transfer_lag as usize) as u64,
            promotion_lag: draw(4, 16, usual.promotion_lag as usize) as u64,
            deferred_entries: draw(1, 4, usual.deferred_entries),
            batch_changes: draw(1, 16, usual.batch_changes),
            writer_backlog: draw(1, 2, usual.writer_backlog),
            strangers: draw(1, 4, usual.strangers),
            early_votes: draw(1, 2, usual.early_votes),
            liveness_questions: draw(share, 2 * share, usual.liveness_questions),
            spare_ticks: draw(2 * share, 4 * share, usual.spare_ticks),
            slow_ticks: draw(1, 4, usual.slow_ticks),
            split_looks: draw(1, 4, usual.split_looks),
            split_cuts: draw(1, 2, usual.split_cuts),
            coordinator_batch: draw(1, 3, usual.coordinator_batch),
            coordinator_queue: draw(4, 16, usual.coordinator_queue),
            stale_routes: draw(1, 4, usual.stale_routes),
        };
        if topic == Some(Topic::MissMerges) {
            let region = &mut self.store.region;
            (region.capacities.ended_regions, region.max_log_bytes) = (dice.within(1, 2) as usize, 256);
            // A split and the entries behind it are then applied together.
            region.max_apply_bytes = region.max_apply_bytes.max(64 << 10);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bound drops the same requests in each term, so a smaller one would prevent an election for good.
    #[test]
    fn the_smallest_bounds_hold_one_message_for_each_other_voter() {
        let drawn = (0..200).map(|seed| {
            let mut shape = crate::calm::shape(1);
            shape.stores = 7;
            shape.with_small_capacities(None, &mut Dice::fork(seed, "test", 0)).store.region.capacities
        });
        assert_eq!(drawn.clone().map(|bounds| bounds.held_messages).min(), Some(8));
        assert_eq!(drawn.map(|bounds| bounds.contacts).min(), Some(8));
    }
}
