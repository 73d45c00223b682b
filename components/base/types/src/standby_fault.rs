//! The reasons why a standby is not fit to take over, other than its lag (M20).
//!
//! Only the replicator sees both clusters. So it finds the fault, and stores it at both coordinators, where health
//! reads it. The errors of `raftyard ctl standby` have the same words. `remedy/standby.rs` has the remedies.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a standby cannot take over with the data, the users and the rights of its primary. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyFault {
    /// Rights are on at the primary, and off at the standby.
    RightsOff = 1,
    /// Rights are off at the primary, and on at the standby.
    RightsOn = 2,
    /// The copy of the users, roles and quotas fails again and again.
    UsersLate = 3,
    /// The primary is whole, but the standby can no longer get the changes since its checkpoint.
    NeedsFullSync = 4,
    /// A person has removed the standby's hold at the primary.
    HoldRemoved = 5,
    /// The standby has had a recovery after a lost quorum.
    StandbyRecovered = 6,
    /// The primary has had such a recovery.
    PrimaryRecovered = 7,
    /// Another cluster answers at the primary's addresses.
    PrimaryReplaced = 8,
    /// A switchover has begun to fence the primary, and has not ended.
    Switching = 9,
    /// The primary takes no writes, because somebody has fenced it. Another standby may have taken over.
    PrimaryFenced = 10,
    /// A setting or a missing right stops the replicator, or a later release has found a fault that this one lacks.
    #[serde(other)]
    Other = 11,
}

impl StandbyFault {
    /// All faults, in the order of their numbers.
    pub const ALL: [Self; 11] = [
        Self::RightsOff,
        Self::RightsOn,
        Self::UsersLate,
        Self::NeedsFullSync,
        Self::HoldRemoved,
        Self::StandbyRecovered,
        Self::PrimaryRecovered,
        Self::PrimaryReplaced,
        Self::Switching,
        Self::PrimaryFenced,
        Self::Other,
    ];

    /// The number that stands for a fault in a record or a message. Zero stands for none.
    pub fn number(fault: Option<Self>) -> u64 {
        fault.map_or(0, |fault| fault as u64)
    }

    /// The reverse of [`number`](Self::number).
    pub fn of_number(number: u64) -> Option<Self> {
        (number != 0).then(|| Self::ALL.into_iter().find(|fault| *fault as u64 == number).unwrap_or(Self::Other))
    }

    /// Returns the fault of a standby whose switch of rights differs from its primary's.
    pub fn of_rights(at_primary: bool, at_standby: bool) -> Option<Self> {
        match (at_primary, at_standby) {
            (true, false) => Some(Self::RightsOff),
            (false, true) => Some(Self::RightsOn),
            _ => None,
        }
    }

    /// Whether the keys are still copied in spite of this fault.
    pub fn lets_keys_pass(self) -> bool {
        matches!(self, Self::RightsOff | Self::RightsOn | Self::UsersLate | Self::PrimaryFenced)
    }
}

/// A clause in small letters.
impl fmt::Display for StandbyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RightsOff => "rights are on only at the primary, so after a failover each client could use all keys",
            Self::RightsOn => "rights are on only at the standby, so a failover would shut the primary's clients out",
            Self::UsersLate => "users, roles and quotas are not copied, and the replicator's log says why",
            Self::NeedsFullSync => "the standby can no longer get the changes since its checkpoint",
            Self::HoldRemoved => "the standby's hold was removed at the primary, so the standby follows it no more",
            Self::StandbyRecovered => "a recovery of the standby may have lost copied keys",
            Self::PrimaryRecovered => {
                "a recovery of the primary may have lost keys, so the standby may be the best copy that is left"
            }
            Self::PrimaryReplaced => "another cluster answers at the primary's addresses",
            Self::Switching => "a switchover has stopped half way, so the primary may take no writes",
            Self::PrimaryFenced => "the primary is fenced, so the clients may now write at a third cluster",
            Self::Other => "the replicator has stopped, and its log says why",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_keeps_its_number_and_an_unknown_one_stays_a_fault() {
        for (number, fault) in (1..).zip(StandbyFault::ALL) {
            assert_eq!((StandbyFault::number(Some(fault)), StandbyFault::of_number(number)), (number, Some(fault)));
        }
        assert_eq!([0, 99].map(StandbyFault::of_number), [None, Some(StandbyFault::Other)]);
    }
}
