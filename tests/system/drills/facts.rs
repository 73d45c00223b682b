//! What a person at the machines can tell about a remedy: whether its condition is true, and whether it is possible.

use super::advice::{Act, Condition, Problem, Remedy};
use super::clients::Clients;
use super::machine::State;
use super::probe::Sight;
use super::site::Site;

/// The facts for the remedies of one problem.
pub struct Facts<'a> {
    pub site: &'a Site,
    pub clients: &'a Clients,
    pub sight: &'a Sight,
    pub problem: &'a Problem,
}

impl Facts<'_> {
    pub fn allow(&self, remedy: &Remedy) -> bool {
        let holds = match remedy.condition {
            None => true,
            Some(Condition::LostForGood) => self.subjects(&remedy.act).iter().all(|store| self.is_lost(*store)),
            Some(Condition::NotWanted) => matches!(remedy.act, Act::DeleteKeys { .. }) || self.clients.has_junk(""),
            Some(Condition::PrimaryLost) => false,
        };
        holds && self.is_possible(&remedy.act)
    }

    /// The stores that an act's condition speaks of.
    fn subjects(&self, act: &Act) -> Vec<u64> {
        let named = match act {
            Act::Run { args } => args.iter().flat_map(|arg| arg.split(',')).filter_map(|id| id.parse().ok()).collect(),
            Act::ReplaceDisk { store } | Act::Stop { store } => Vec::from_iter(*store),
            _ => Vec::new(),
        };
        if named.is_empty() { self.problem.store_ids.clone() } else { named }
    }

    /// A store is lost for good with its machine or its data. So is one that a bad disk keeps from serving.
    fn is_lost(&self, store: u64) -> bool {
        let Some(place) = self.site.place_of(store) else { return false };
        let machine = &self.site.machines[place];
        let is_broken = machine.disk.has_spoiled_table() && !self.sight.open.contains(&place);
        machine.state == State::Dead || machine.store != Some(store) || is_broken
    }

    fn is_possible(&self, act: &Act) -> bool {
        let machines = &self.site.machines;
        let mut targets = targets(self.site, self.problem, act).into_iter().map(|place| &machines[place]);
        match act {
            Act::Start { .. } => targets.any(|machine| machine.state != State::Running),
            Act::Stop { .. } | Act::ReplaceDisk { .. } => targets.next().is_some(),
            Act::FreeSpace { .. } => targets.any(|machine| machine.disk.has_foreign_file()),
            Act::RestoreFiles { path } => machines.iter().any(|machine| machine.misses(path)),
            Act::RepairLink { stores } => !cuts_of(self.site, stores).is_empty(),
            Act::AddServer { .. } => machines.iter().any(|machine| machine.state == State::Spare),
            Act::DeleteKeys { prefix, .. } => self.clients.has_junk(prefix),
            Act::Run { .. } | Act::Wait { .. } => true,
            Act::Inspect { .. } => false,
        }
    }
}

/// The places of the living machines that an act is about. Without a store it is about the server that has asked for
/// it, or else about all servers.
pub fn targets(site: &Site, problem: &Problem, act: &Act) -> Vec<usize> {
    let (Act::Start { store } | Act::Stop { store } | Act::ReplaceDisk { store } | Act::FreeSpace { store }) = act
    else {
        return Vec::new();
    };
    let is_meant = |place: &usize| match (store, problem.place) {
        (_, Some(asker)) => *place == asker,
        (Some(store), None) => site.machines[*place].store == Some(*store),
        (None, None) => true,
    };
    (0..site.machines.len()).filter(|place| site.machines[*place].is_in_use()).filter(is_meant).collect()
}

/// The broken links among these stores. For one store all its links count, and for no store all links.
pub fn cuts_of(site: &Site, stores: &[u64]) -> Vec<(usize, usize)> {
    let places = Vec::from_iter(stores.iter().filter_map(|store| site.place_of(*store)));
    let ends = |(one, other): &(usize, usize)| places.iter().filter(|place| [one, other].contains(place)).count();
    site.cuts().filter(|cut| ends(cut) >= stores.len().min(2)).collect()
}
