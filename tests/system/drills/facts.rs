//! What a person at the machines can tell about a remedy: whether its condition is true, and whether it is possible.

use super::advice::{Act, Condition, Problem, Remedy};
use super::clients::Clients;
use super::machine::State;
use super::probe::Role;
use super::service::Service;
use super::site::Site;
use super::survey::View;
use super::words::{Duty, Side};
use super::world::World;

/// The facts for the remedies of one problem.
pub struct Facts<'a> {
    pub world: &'a World,
    pub clients: &'a Clients,
    pub view: &'a View,
    pub problem: &'a Problem,
}

impl Facts<'_> {
    /// Returns the site at which the remedy is carried out, if its condition is true and it is possible.
    pub fn allow(&self, Remedy { act, condition }: &Remedy) -> Option<Side> {
        let site = match act {
            Act::RunAt { cluster, .. } => self.world.present().find(|site| site.cluster == *cluster)?,
            _ => &self.world[self.problem.side],
        };
        let holds = match condition {
            // A drill has at most one standby.
            None | Some(Condition::NoTakeover) => true,
            Some(Condition::LostForGood) if gives_up_standby(act) || act.words().first() == Some(&"standby") => {
                self.is_partner_lost(site)
            }
            Some(Condition::LostForGood) => self.subjects(act).iter().all(|store| self.is_lost(site, *store)),
            Some(Condition::NotWanted) => self.is_not_wanted(site, act),
            Some(Condition::PrimaryLost) => self.may_take_over(site),
        };
        (holds && self.is_possible(site, act)).then_some(site.side)
    }

    fn is_partner_lost(&self, site: &Site) -> bool {
        self.world.partner(site.side).is_some_and(Site::is_lost)
    }

    /// No other cluster is the primary. A site whose data are given up takes over only if it is the last one.
    fn may_take_over(&self, site: &Site) -> bool {
        let is_partner_standby = self.view[site.side.other()].role == Some(Role::Standby);
        self.is_partner_lost(site) || (is_partner_standby && self.world.outdated != Some(site.side))
    }

    /// The operator wants the standby, the log backups and the rights. After a recovery, either site's data may go.
    fn is_not_wanted(&self, site: &Site, act: &Act) -> bool {
        match act.words()[..] {
            _ if gives_up_standby(act) => self.is_partner_lost(site),
            ["hold", "remove", name] if name.starts_with("backup") => false,
            ["auth", "disable", ..] => !self.clients.has_rights(),
            ["standby", "create", ..] => self.view[site.side.other()].role == Some(Role::Primary),
            ["standby", "fence", ..] => site.is_recovered && !self.is_partner_lost(site),
            _ => matches!(act, Act::DeleteKeys { .. }) || self.clients.has_junk(""),
        }
    }

    /// The stores that an act's condition speaks of.
    fn subjects(&self, act: &Act) -> Vec<u64> {
        let named = match act {
            Act::Run { args } | Act::RunAt { args, .. } => {
                args.iter().flat_map(|arg| arg.split(',')).filter_map(|id| id.parse().ok()).collect()
            }
            Act::ReplaceDisk { store } | Act::Stop { store } => Vec::from_iter(*store),
            _ => Vec::new(),
        };
        if named.is_empty() { self.problem.store_ids.clone() } else { named }
    }

    /// A store is lost for good with its machine or its data. So is one that a bad disk keeps from serving.
    fn is_lost(&self, site: &Site, store: u64) -> bool {
        let Some(place) = site.place_of(store) else { return false };
        let machine = &site.machines[place];
        let is_broken = machine.disk.has_spoiled_table() && !self.view[site.side].open.contains(&place);
        machine.state == State::Dead || machine.store != Some(store) || is_broken
    }

    fn is_possible(&self, site: &Site, act: &Act) -> bool {
        let machines = &site.machines;
        let mut targets = targets(site, self.problem, act).into_iter().map(|place| &machines[place]);
        match act {
            Act::Start { .. } => targets.any(|machine| machine.state != State::Running),
            Act::Stop { .. } | Act::ReplaceDisk { .. } => targets.next().is_some(),
            Act::FreeSpace { .. } => targets.any(|machine| machine.disk.has_foreign_file()),
            Act::RestoreFiles { path } => {
                machines.iter().any(|it| it.misses(path)) || site.services.iter().any(|it| it.misses(path))
            }
            Act::RepairLink { stores } => !cuts_of(site, stores).is_empty(),
            Act::AddServer { .. } => machines.iter().any(|machine| machine.state == State::Spare),
            Act::DeleteKeys { prefix, .. } => self.clients.has_junk(prefix),
            Act::StartReplicator => !idle_replicators(site).is_empty(),
            Act::RepairSiteLink => self.is_site_link_broken(),
            _ if act.words() == ["standby", "switchover"] => self.reaches_partner(site),
            Act::Run { .. } | Act::RunAt { .. } | Act::Wait { .. } => true,
            Act::Inspect { .. } => false,
        }
    }

    /// Nobody tries a switchover while the other site is known to be down, or out of reach.
    fn reaches_partner(&self, site: &Site) -> bool {
        !self.is_partner_lost(site) && self.view[site.side.other()].role.is_some() && !self.is_site_link_broken()
    }

    /// There is nothing to repair while a running replicator of the standby reaches the primary. So the operator does
    /// not hide a spare that fails to take over.
    fn is_site_link_broken(&self) -> bool {
        let (primary, Some(standby)) = (&self.world[self.world.primary], self.world.standby()) else { return false };
        let has_route = |replicator: &Service| !primary.hosts().any(|host| host.is_cut_from(&replicator.host));
        let mut running = standby.services_for(Duty::Replicator).filter(|it| it.state == State::Running);
        !running.any(has_route) && self.world.links_between_sites().any(|(one, other)| one.is_cut_from(other))
    }
}

fn gives_up_standby(act: &Act) -> bool {
    matches!(act.words()[..], ["hold", "remove", name] if name.starts_with("standby/"))
}

/// The places of the replicators that a person would start: those that stand still, or a new one if all are dead.
pub fn idle_replicators(site: &Site) -> Vec<usize> {
    let replicators = || site.services.iter().enumerate().filter(|(_, service)| service.duty == Duty::Replicator);
    let in_state = |states: &[State]| {
        Vec::from_iter(replicators().filter(|(_, service)| states.contains(&service.state)).map(|(place, _)| place))
    };
    if replicators().any(|(_, service)| service.is_in_use()) {
        in_state(&[State::Off, State::Frozen])
    } else {
        in_state(&[State::Spare]).into_iter().take(1).collect()
    }
}

/// The places of the living machines that an act is about. Without a store it is about the server that has asked for
/// it, or else about all servers.
pub fn targets(site: &Site, problem: &Problem, act: &Act) -> Vec<usize> {
    let (Act::Start { store } | Act::Stop { store } | Act::ReplaceDisk { store } | Act::FreeSpace { store }) = act
    else {
        return Vec::new();
    };
    let is_meant = |place: &usize| match (store, problem.place()) {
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
