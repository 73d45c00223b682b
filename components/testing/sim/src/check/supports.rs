//! A fortified peer sends no vote and no campaign while its store's promise lasts, unless its leader has given up the
//! lease (P1, P4 to P6).

use std::collections::BTreeMap;

use lease::PromiseNumber;
use region::{MessageType, RegionMessage, Role};
use types::{Instant, PeerId, RegionId, StoreId, Term};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "supports";

/// Watches fortifications, promises and votes, by the simulation's own time.
#[derive(Debug, Default)]
pub struct Supports {
    /// Until when each promise must last, even by a clock that is a tenth too fast.
    promises: BTreeMap<(StoreId, PromiseNumber), Instant>,
    /// Each peer's last fortification.
    fortifications: BTreeMap<PeerId, (Term, PromiseNumber)>,
    /// The newest term of each region that had a leader, and the leader's store while that leader may have a lease.
    leaders: BTreeMap<RegionId, (Term, Option<StoreId>)>,
}

impl Supports {
    fn give_up(&mut self, region: RegionId, store: StoreId) {
        if let Some((_, leader)) = self.leaders.get_mut(&region) {
            leader.take_if(|leader| *leader == store);
        }
    }

    fn on_sent(&mut self, store: StoreId, now: Instant, message: &RegionMessage) -> Result<(), Violation> {
        use MessageType::*;
        let region = message.region;
        let peer = message.from.id;
        let kind = message.raft.get_msg_type();
        let term = Term(message.raft.term);
        if let Some(number) = message.fortification {
            self.fortifications.insert(peer, (term, number));
        }
        if kind == MsgTimeoutNow {
            self.give_up(region, store);
        }
        let elects =
            matches!(kind, MsgRequestVote | MsgRequestPreVote | MsgRequestVoteResponse | MsgRequestPreVoteResponse);
        let Some((given_in, number)) = self.fortifications.get(&peer).filter(|_| elects && !message.raft.reject) else {
            return Ok(());
        };
        let is_relied_on = matches!(self.leaders.get(&region), Some((led, Some(_))) if led == given_in && *led < term);
        let end = self.promises.get(&(store, *number)).copied().unwrap_or_default();
        ensure(NAME, !is_relied_on || now >= end, || {
            format!(
                "region {region}: store {store} sent {kind:?}, and its fortification of term {given_in} holds until {end}"
            )
        })
    }
}

impl Checker for Supports {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, _: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::Promised { number, lasts } => {
                _ = self.promises.insert((store, *number), observation.at + *lasts * 9 / 10)
            }
            Event::Sent { message } => return self.on_sent(store, observation.at, message),
            Event::RegionChanged { view } if view.role == Role::Leader => {
                let newest = self.leaders.entry(view.descriptor.id).or_default();
                if view.term > newest.0 {
                    *newest = (view.term, Some(store));
                }
            }
            Event::RegionChanged { view } => self.give_up(view.descriptor.id, store),
            Event::RegionGone { region } => self.give_up(*region, store),
            Event::Crashed { .. } | Event::Stopped | Event::Failed { .. } => {
                self.leaders.values_mut().for_each(|(_, leader)| _ = leader.take_if(|leader| *leader == store));
            }
            _ => {}
        }
        Ok(())
    }
}
