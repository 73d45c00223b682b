//! The remedies for the faults of a standby cluster, which health and the errors of `raftyard ctl standby` share (M20).

use super::{Condition, Remedy};
use crate::StandbyFault;

impl StandbyFault {
    /// The page of the manual about these faults.
    pub const PAGE: &str = "docs/reference/standby.md#the-standby-is-unfit";

    /// The steps at the standby. A failover is among them only if the primary may have lost data, or may take no more
    /// writes. After each other fault the primary is whole and newer, and a failover would make a second primary.
    pub fn remedies(self) -> Vec<Remedy> {
        let copy_anew = Remedy::run_irreversible("standby create --replace", Condition::NotWanted);
        let failover = |only_if| Remedy::run_irreversible("standby failover", only_if);
        match self {
            Self::RightsOff => vec![Remedy::run("auth enable")],
            Self::RightsOn => vec![Remedy::run_if("auth disable", Condition::NotWanted), Remedy::inspect(Self::PAGE)],
            // GC soon passes the checkpoint of a removed hold, so only a full sync is sure to work.
            Self::NeedsFullSync | Self::HoldRemoved | Self::StandbyRecovered => {
                vec![copy_anew, Remedy::inspect(Self::PAGE)]
            }
            Self::PrimaryRecovered => vec![failover(Condition::PrimaryLost), copy_anew, Remedy::inspect(Self::PAGE)],
            Self::PrimaryReplaced | Self::PrimaryFenced => {
                vec![failover(Condition::PrimaryLost), Remedy::inspect(Self::PAGE)]
            }
            // A fenced primary is no primary, but it may have writes that the standby lacks. Another standby may
            // have taken its place meanwhile, and neither of these two clusters would know.
            Self::Switching => vec![
                Remedy::run_if("standby switchover", Condition::NoTakeover),
                Remedy::RepairSiteLink,
                failover(Condition::LostForGood),
                Remedy::inspect(Self::PAGE),
            ],
            Self::UsersLate | Self::Other => vec![Remedy::inspect(Self::PAGE)],
        }
    }

    /// The step at the primary, if there is one. It must come before a failover.
    pub fn remedy_at_primary(self) -> Option<Remedy> {
        (self == Self::PrimaryRecovered).then(|| Remedy::run_if("standby fence", Condition::NotWanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_primary_gets_no_rival() {
        let is_failover = |remedy: &Remedy| remedy.to_string().contains("standby failover");
        let with_failover = StandbyFault::ALL.into_iter().filter(|fault| fault.remedies().iter().any(is_failover));
        let expected = [
            StandbyFault::PrimaryRecovered,
            StandbyFault::PrimaryReplaced,
            StandbyFault::Switching,
            StandbyFault::PrimaryFenced,
        ];
        assert_eq!(Vec::from_iter(with_failover), expected);
    }

    #[test]
    fn no_promotion_is_advised_without_a_condition() {
        for remedy in StandbyFault::ALL.into_iter().flat_map(StandbyFault::remedies) {
            let Remedy::Run { args, only_if: None } = remedy else { continue };
            assert!(!args.iter().any(|word| word == "switchover" || word == "failover"), "{args:?}");
        }
    }
}
