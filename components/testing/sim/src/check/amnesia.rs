//! A store whose disk has gone back never votes again, and sound disks never diverge (H3, H4).
//!
//! The checker `opening` has the other half: on a sound disk no store stops as if the disk had gone back.

use std::collections::BTreeSet;

use region::MessageType;
use types::StoreId;

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "amnesia";

/// Knows the stores whose disks have gone back.
#[derive(Debug, Default)]
pub struct Amnesia(BTreeSet<StoreId>);

impl Checker for Amnesia {
    fn name(&self) -> &'static str {
        NAME
    }

    fn sees_forgetful_stores(&self) -> bool {
        true
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::WentBack => {
                self.0.insert(store);
                Ok(())
            }
            Event::Diverged { region } => ensure(NAME, !self.0.is_empty(), || {
                format!("region {region}: store {store} sees two histories, and no disk has gone back")
            }),
            Event::Sent { message } if self.0.contains(&store) => {
                // A candidate votes for itself.
                let kind = message.raft.get_msg_type();
                let votes = matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestVoteResponse)
                    && !message.raft.reject;
                // If all disks have gone back, no store can know.
                let has_witness = ledger.stores().any(|(other, _)| !self.0.contains(&other));
                ensure(NAME, !votes || !has_witness, || {
                    format!("region {}: store {store} votes, and its disk has gone back", message.region)
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::*;

    fn script() -> Script {
        Script::with(vec![Box::new(Amnesia::default())])
    }

    #[test]
    fn a_disk_that_has_gone_back_votes_only_if_all_have() {
        let vote = || message(MessageType::MsgRequestVoteResponse, 3, 2, 7);
        let mut script = script();
        script.sent(vote()).fine();
        for store in [3, 2] {
            script.see(store, Event::WentBack).fine();
            script.sent(vote()).violates(NAME, "store 3 votes");
        }
        script.sent(message(MessageType::MsgRequestVote, 3, 2, 7)).violates(NAME, "store 3 votes");
        script.see(1, Event::WentBack).fine();
        script.sent(vote()).fine();
    }

    #[test]
    fn a_peer_diverges_only_after_a_disk_has_gone_back() {
        let mut script = script();
        script.see(3, Event::Diverged { region: LOW }).violates(NAME, "two histories");
        script.see(1, Event::WentBack).fine();
        script.see(3, Event::Diverged { region: LOW }).fine();
    }
}
