//! The sites of a drill, and what the people there know about their roles.

use std::ops::{Index, IndexMut};
use std::rc::Rc;

use super::clock::Clock;
use super::equipment::Equipment;
use super::network::Host;
use super::plan::Plan;
use super::service::Service;
use super::site::Site;
use super::words::Side;

pub struct World {
    pub clock: Clock,
    /// East, and then west if the plan has set it up.
    pub sites: Vec<Site>,
    /// The site that the clients use. It was the only primary when the probe saw one last.
    pub primary: Side,
    /// The site whose data are given up. It must become a standby by the manual's steps after a failover.
    pub outdated: Option<Side>,
    pub equipment: Rc<Equipment>,
}

impl World {
    /// Founds the first site.
    pub async fn found(plan: &Plan, equipment: Equipment) -> Self {
        let equipment = Rc::new(equipment);
        let sites = vec![Site::found(plan, Side::East, Rc::clone(&equipment)).await];
        Self { clock: equipment.clock, sites, primary: Side::East, outdated: None, equipment }
    }

    /// The sites that are not lost.
    pub fn present(&self) -> impl Iterator<Item = &Site> + Clone {
        self.sites.iter().filter(|site| !site.is_lost())
    }

    /// The other site, also if it is lost.
    pub fn partner(&self, side: Side) -> Option<&Site> {
        self.sites.get(side.other() as usize)
    }

    /// The site that should follow the primary, unless it is lost.
    pub fn standby(&self) -> Option<&Site> {
        self.partner(self.primary).filter(|site| !site.is_lost())
    }

    /// Does the work of all supervisors. Returns the name and the last line of each process that has just failed.
    pub fn supervise(&mut self) -> Vec<(String, String)> {
        let mut failed = Vec::new();
        for site in &mut self.sites {
            for machine in &mut site.machines {
                failed.extend(machine.supervise().map(|line| (machine.name().to_owned(), line)));
            }
            for service in &mut site.services {
                failed.extend(service.supervise().map(|line| (service.name.clone(), line)));
            }
        }
        failed
    }

    /// Each pair of a host in the east and a host in the west.
    pub fn links_between_sites(&self) -> impl Iterator<Item = (&Host, &Host)> {
        let west = || self.partner(Side::East).into_iter().flat_map(Site::hosts);
        self[Side::East].hosts().flat_map(move |one| west().map(move |other| (one, other)))
    }

    pub fn set_sites_cut(&self, is_cut: bool) {
        self.links_between_sites().for_each(|(one, other)| one.set_cut(other, is_cut));
    }

    /// Runs `raftyard ctl --json` at a site. Its output is the error if the command fails.
    pub async fn command(&mut self, side: Side, words: &[&str]) -> Result<String, String> {
        let said = self[side].ctl(&[&["--json"], words].concat()).await?;
        if words[0] == "standby" {
            self.forget_complaints();
        }
        Ok(said)
    }

    /// A command of `ctl standby` has changed what the services have complained of. Health names one that is missing.
    pub fn forget_complaints(&mut self) {
        self.sites.iter_mut().flat_map(|site| &mut site.services).for_each(Service::forget_last_line);
    }
}

impl Index<Side> for World {
    type Output = Site;

    fn index(&self, side: Side) -> &Site {
        &self.sites[side as usize]
    }
}

impl IndexMut<Side> for World {
    fn index_mut(&mut self, side: Side) -> &mut Site {
        &mut self.sites[side as usize]
    }
}
