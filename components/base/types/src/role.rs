//! The role of a transactional cluster: a primary, or a standby that only its replicator may write (M8).

use std::time::Duration;

use crate::{Band, StandbyFault, Timestamp};

/// What the coordinator keeps of the role. The default is a primary that has never been a standby.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterRole {
    /// When the cluster became a standby; zero in a primary.
    pub since: Timestamp,
    /// A fencing token. It is new for each change of the role, and for each replicator.
    pub epoch: Timestamp,
    /// The last report of the epoch's owner; zero if the epoch has no owner.
    pub heard: Timestamp,
    /// The time of the checkpoint, by this cluster's own clock; zero without a checkpoint (M15).
    pub caught_up: Timestamp,
    /// An earlier snapshot may have a part of a transaction (M10). It is `MAX` while the present has one.
    pub consistent_from: Timestamp,
    /// The band of the cluster's timestamps. A cluster gets one at its first promotion, and then always has one (M19).
    pub band: Option<Band>,
    /// Why this standby is not fit to take over, as its replicator has last seen it (M20).
    pub fault: Option<StandbyFault>,
}

/// A compare-and-swap of the role. A late copy of it has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The epoch that the cluster must have.
    pub expected: Timestamp,
    /// With a later epoch, any role. With the same epoch, only a later report. The time of a report may lie up to
    /// [`ClusterRole::LEASE`] ahead, and the TSO then skips that time (M9).
    pub role: ClusterRole,
    /// With a later epoch, this moves the oracle above a timestamp of another cluster, and ends the history (U12).
    pub above: Option<Timestamp>,
}

impl ClusterRole {
    /// A primary's hold for a standby has this name, and then the standby's id.
    pub const STANDBY_HOLD: &str = "standby/";
    /// The name of a standby's hold on its own last consistent state (M13).
    pub const FALLBACK_HOLD: &str = "standby-fallback";
    /// After the coordinator has answered "primary", an etcd gateway uses the timestamps of this time without asking
    /// again. So a new epoch is fully in force only when the TSO has advanced by this time (M9).
    pub const LEASE: Duration = Duration::from_secs(2);

    /// Whether clients may not write.
    pub fn is_standby(&self) -> bool {
        self.since != Timestamp::ZERO
    }

    /// Whether the present data have only whole transactions.
    pub fn is_consistent(&self) -> bool {
        self.consistent_from != Timestamp::MAX
    }

    /// Whether a change takes effect.
    pub fn takes(&self, RoleChange { expected, role, above }: &RoleChange) -> bool {
        let is_report = role.epoch == self.epoch && role.since == self.since && role.heard > self.heard;
        *expected == self.epoch && (role.epoch > self.epoch || is_report && above.is_none())
    }

    /// The role after a loss of data. Its new epoch stops the replicator, which then learns of the loss.
    #[must_use]
    pub fn after_loss(self, at: Timestamp) -> Self {
        if self.is_standby() { Self { epoch: at.max(self.epoch.next()), ..self } } else { self }
    }

    /// The five timestamps, in the order of the fields.
    pub fn to_numbers(self) -> [u64; 5] {
        [self.since, self.epoch, self.heard, self.caught_up, self.consistent_from].map(Timestamp::get)
    }

    /// The role with these timestamps, and with neither a band nor a fault.
    pub fn from_numbers(numbers: [u64; 5]) -> Self {
        let [since, epoch, heard, caught_up, consistent_from] = numbers.map(Timestamp);
        Self { since, epoch, heard, caught_up, consistent_from, band: None, fault: None }
    }

    /// The role of a primary with a new epoch. Only the band stays.
    #[must_use]
    pub fn promoted(self, epoch: Timestamp) -> Self {
        Self { epoch, band: self.band, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_epoch_or_a_later_report_changes_the_role() {
        let present = ClusterRole::from_numbers([3, 5, 7, 0, 0]);
        let takes = |expected, numbers, above: Option<u64>| {
            let role = ClusterRole::from_numbers(numbers);
            present.takes(&RoleChange { expected: Timestamp(expected), role, above: above.map(Timestamp) })
        };
        assert!(takes(5, [0, 6, 0, 0, 0], Some(9)) && takes(5, [3, 5, 8, 1, 1], None));
        assert!(!takes(4, [0, 6, 0, 0, 0], None) && !takes(5, [3, 4, 8, 0, 0], None));
        assert!(!takes(5, [3, 5, 7, 1, 1], None), "a late report");
        assert!(!takes(5, [0, 5, 8, 0, 0], None) && !takes(5, [3, 5, 8, 0, 0], Some(9)), "each needs a new epoch");
    }
}
