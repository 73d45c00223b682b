//! Lets the faults strike that hit some machines of a site. No code here ends a fault.

use std::collections::{BTreeMap, BTreeSet};

use types::seed::Rng;

use super::clients::{Clients, PREFIXES};
use super::machine::State;
use super::probe::Sight;
use super::site::{Fate, Site};
use super::words::{Fault, Victim};

/// Each site has its own.
pub struct Striker {
    /// The place of the machine that has led the coordinator before the first fault.
    coordinator: usize,
    /// The places of all earlier victims.
    struck: BTreeSet<usize>,
    /// The places of the machines that have lost their whole disk.
    lost_disks: BTreeSet<usize>,
    /// For each of the application's regions, the places of the machines whose copy has lasting damage.
    damaged: BTreeMap<usize, BTreeSet<usize>>,
    /// For each of these regions, the places of the machines that had a copy when the probe saw the region last.
    holders: BTreeMap<usize, BTreeSet<usize>>,
    tables_hit: usize,
    /// Whether the faults have left some keys without any whole copy at this site.
    pub has_destroyed_last_copy: bool,
    rng: Rng,
}

impl Striker {
    /// Notes the roles in the whole cluster.
    pub async fn aim(site: &Site, rng: Rng) -> Self {
        Self {
            coordinator: site.place_of(site.coordinator_says("leader").await).expect("the probe has seen each store"),
            struck: BTreeSet::new(),
            lost_disks: BTreeSet::new(),
            damaged: BTreeMap::new(),
            holders: BTreeMap::new(),
            tables_hit: 0,
            has_destroyed_last_copy: false,
            rng,
        }
    }

    fn places(&self, victim: Victim, zones: &[Option<char>]) -> Vec<usize> {
        let servers = zones.len();
        let after_coordinator = |step: usize| (self.coordinator + step) % servers;
        let spared = (1..servers).map(after_coordinator).find(|place| !self.struck.contains(place));
        match victim {
            Victim::Coordinator => vec![self.coordinator],
            Victim::Follower => vec![spared.unwrap_or(after_coordinator(1))],
            Victim::Lone | Victim::Typed => vec![0],
            Victim::Zone => (0..servers).filter(|place| zones[*place] == zones[servers - 1]).collect(),
            Victim::Majority => (0..servers.div_ceil(2)).map(after_coordinator).collect(),
            Victim::All => (0..servers).collect(),
        }
    }

    pub async fn strike(&mut self, fault: Fault, victim: Victim, site: &mut Site, clients: &Clients, sight: &Sight) {
        let mut victims = self.places(victim, &site.zones);
        self.struck.extend(&victims);
        victims.retain(|place| site.machines[*place].is_in_use() && !site.is_lost());
        let names = Vec::from_iter(victims.iter().map(|place| site.machines[*place].name()));
        site.clock.tell(format_args!("FAULT {} at {}", fault.word(), names.join(", ")));
        match fault {
            Fault::FilledByClients => clients.flood().await,
            Fault::CutLink => self.cut(site, &victims),
            _ => {
                for place in victims {
                    self.strike_machine(fault, place, site, clients).await;
                }
            }
        }
        if site.in_use().next().is_none() {
            site.lose(Fate::Dead);
        }
        // The probe sees no region while all servers are down.
        let seen = |region: usize| Some((region, sight.machines_with(PREFIXES[region])?.clone()));
        self.holders.extend((0..PREFIXES.len()).filter_map(seen));
        self.has_destroyed_last_copy |= self.holders.iter().any(|(region, places)| {
            let is_ruined = |place: &usize| {
                self.lost_disks.contains(place) || self.damaged.get(region).is_some_and(|all| all.contains(place))
            };
            places.iter().all(is_ruined)
        });
    }

    fn cut(&mut self, site: &Site, victims: &[usize]) {
        let mut others = Vec::from_iter((0..site.machines.len()).filter(|place| !victims.contains(place)));
        if self.rng.one_in(2) {
            others.retain(|place| site.machines[*place].is_in_use());
            others.truncate(1);
        }
        site.clock.tell(format_args!(
            "the links to the machines {:?} are cut",
            Vec::from_iter(others.iter().map(|it| it + 1))
        ));
        for victim in victims {
            others.iter().for_each(|other| site.set_cut(*victim, *other, true));
        }
    }

    async fn strike_machine(&mut self, fault: Fault, place: usize, site: &mut Site, clients: &Clients) {
        let machine = &mut site.machines[place];
        match fault {
            Fault::Dead => {
                machine.die();
                self.lost_disks.insert(place);
            }
            Fault::Stopped if machine.state == State::Running => {
                machine.process.stop().await;
                machine.state = State::Off;
            }
            Fault::Stopped => machine.halt(State::Off),
            Fault::Frozen if machine.state == State::Running => {
                machine.process.pause();
                machine.state = State::Frozen;
            }
            Fault::Frozen => {}
            Fault::EmptiedDisk => {
                machine.crash();
                machine.empty_disk();
                self.lost_disks.insert(place);
            }
            Fault::FilledByFile => machine.disk.fill(),
            Fault::MissingLog => {
                machine.crash();
                machine.hide(machine.disk.data_dir().join("log"));
            }
            Fault::MissingCertificate => {
                machine.crash();
                machine.hide(machine.certificate.clone().expect("such a plan has TLS"));
            }
            Fault::FlippedBit | Fault::BadSector | Fault::WrongRead => {
                self.hit_table(fault, place, site, clients).await
            }
            Fault::CutLink | Fault::FilledByClients => unreachable!("{fault:?} hits no single machine"),
        }
    }

    /// Successive hits take different regions, as far as the machine has them.
    async fn hit_table(&mut self, fault: Fault, place: usize, site: &mut Site, clients: &Clients) {
        let machine = &mut site.machines[place];
        let mut regions = (self.tables_hit..).take(PREFIXES.len()).map(|turn| turn % PREFIXES.len());
        let nth = (self.tables_hit / PREFIXES.len()) as u64;
        let found = regions.find_map(|region| Some((region, machine.disk.find(&clients.landmark(region, nth))?)));
        let Some((region, byte)) = found else {
            return site.clock.tell(format_args!("{} has no table with documents", machine.name()));
        };
        self.tables_hit += 1;
        machine.disk.spoil(byte, fault);
        if fault != Fault::WrongRead {
            self.damaged.entry(region).or_default().insert(place);
        }
        // Without a compaction, a client's read or the scrub meets the place first.
        let is_compacted = fault == Fault::WrongRead || self.rng.one_in(2);
        site.clock
            .tell(format_args!("the table has keys of {}; a compaction follows: {is_compacted}", PREFIXES[region]));
        if is_compacted && machine.state == State::Running {
            // The compaction is meant to fail.
            let _ = site.http.post(&machine.process.status_address, "/compact", "{}".to_owned()).await;
        }
    }
}
