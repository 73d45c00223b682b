//! Makes a plan from a seed. Successive seeds step through each fault alone and each pair of faults. All else is drawn.

use types::seed::Rng;

use super::plan::{Event, LAYOUTS, Plan, zones};
use super::words::{Duty, Fault, Feature, ServiceFault, Side, SiteFault, Task, Victim};

/// A family of faults for two sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    LostSite(Side),
    CutSites,
    RemovedHold,
    LostRoute,
    LostReplicator,
    LateCertificate(Duty),
    DeadTypedServer,
    StandbyWithoutQuorum,
    /// Most servers of one site die, so that it needs a recovery.
    DeadMajority,
    StandbyMachine,
    StandbyDisk,
    PrimaryMachine,
}

const TROUBLES: [Trouble; 14] = [
    Trouble::LostSite(Side::East),
    Trouble::LostSite(Side::West),
    Trouble::CutSites,
    Trouble::RemovedHold,
    Trouble::LostRoute,
    Trouble::LostReplicator,
    Trouble::LateCertificate(Duty::Replicator),
    Trouble::LateCertificate(Duty::Backup),
    Trouble::DeadTypedServer,
    Trouble::StandbyWithoutQuorum,
    Trouble::DeadMajority,
    Trouble::StandbyMachine,
    Trouble::StandbyDisk,
    Trouble::PrimaryMachine,
];

impl Trouble {
    fn event(self, rng: &mut Rng) -> Event {
        let at = |rng: &mut Rng, side, is_meant: fn(&Fault) -> bool| {
            let fault = pick(rng, &Vec::from_iter(Fault::ALL.iter().copied().filter(is_meant)));
            Event::Machines(fault, side, pick(rng, &victims(fault, false)))
        };
        match self {
            Self::LostSite(side) => Event::Site(pick(rng, &[SiteFault::Dead, SiteFault::Dark]), side),
            Self::CutSites => Event::Site(SiteFault::CutLink, Side::West),
            Self::RemovedHold => Event::Site(SiteFault::RemovedHold, Side::East),
            Self::LostRoute => Event::Service(ServiceFault::LostRoute, Duty::Replicator),
            Self::LostReplicator => {
                let fault = pick(rng, &[ServiceFault::Dead, ServiceFault::Stopped, ServiceFault::Frozen]);
                Event::Service(fault, Duty::Replicator)
            }
            Self::LateCertificate(duty) => Event::Service(ServiceFault::MissingCertificate, duty),
            Self::DeadTypedServer => Event::Machines(Fault::Dead, Side::East, Victim::Typed),
            Self::StandbyWithoutQuorum => {
                Event::Machines(pick(rng, &[Fault::Stopped, Fault::Frozen]), Side::West, Victim::Majority)
            }
            Self::DeadMajority => Event::Machines(Fault::Dead, pick(rng, Side::ALL), Victim::Majority),
            Self::StandbyMachine => at(rng, Side::West, |fault| !hits_disk(*fault)),
            // Clients write only at the primary.
            Self::StandbyDisk => at(rng, Side::West, |fault| hits_disk(*fault) && *fault != Fault::FilledByClients),
            Self::PrimaryMachine => at(rng, Side::East, |_| true),
        }
    }
}

fn hits_disk(fault: Fault) -> bool {
    fault.needs_table() || matches!(fault, Fault::FilledByClients | Fault::FilledByFile)
}

/// Whether there is anything to learn from the fault at a cluster of one server.
fn fits_one_server(fault: Fault) -> bool {
    !matches!(fault, Fault::Dead | Fault::CutLink | Fault::EmptiedDisk)
}

fn victims(fault: Fault, has_zones: bool) -> Vec<Victim> {
    if fault == Fault::FilledByClients {
        return vec![Victim::All];
    }
    let mut victims = vec![Victim::Coordinator, Victim::Follower];
    if has_zones {
        victims.push(Victim::Lone);
    }
    match fault {
        Fault::Dead | Fault::CutLink => victims.extend(has_zones.then_some(Victim::Zone)),
        Fault::EmptiedDisk | Fault::Frozen => {}
        _ => victims.push(Victim::All),
    }
    victims
}

/// Each one alone, and each pair. Each one also pairs with itself.
fn combinations<T: Copy>(each: &[T]) -> Vec<Vec<T>> {
    let mut all = Vec::new();
    for (place, first) in each.iter().enumerate() {
        all.push(vec![*first]);
        all.extend(each[place..].iter().map(|second| vec![*first, *second]));
    }
    all
}

/// Their order is mixed, so that a short series meets all troubles too.
fn combinations_of_troubles() -> Vec<Vec<Trouble>> {
    let mut all = combinations(&TROUBLES);
    all.retain(|troubles| !matches!(troubles[..], [Trouble::LostSite(_), Trouble::LostSite(_)]));
    shuffle(&mut Rng::new(0), &mut all);
    all
}

/// The combination of a seed, in a drawn order.
fn step<T>(seed: u64, rng: &mut Rng, mut combinations: Vec<Vec<T>>) -> Vec<T> {
    let mut combination = combinations.swap_remove((seed % combinations.len() as u64) as usize);
    shuffle(rng, &mut combination);
    combination
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

fn shuffle<T>(rng: &mut Rng, all: &mut [T]) {
    (1..all.len()).for_each(|last| all.swap(last, rng.below(last as u64 + 1) as usize));
}

pub fn one_site(seed: u64) -> Plan {
    let mut rng = Rng::new(seed);
    let faults = step(seed, &mut rng, combinations(Fault::ALL));
    let layouts = if faults.iter().all(|fault| fits_one_server(*fault)) { &LAYOUTS[..] } else { &LAYOUTS[1..] };
    let mut plan = Plan { seed, east: zones(pick(&mut rng, layouts)), ..Plan::default() };
    for fault in faults {
        let victim = if plan.is_single() { Victim::All } else { pick(&mut rng, &victims(fault, plan.has_zones())) };
        plan.events.push(Event::Machines(fault, Side::East, victim));
    }
    plan.features = local_features(&plan, &mut rng, 2);
    shuffle(&mut rng, &mut plan.features);
    add_tenant(&mut plan, &mut rng, 3);
    plan
}

/// Each server costs CPU time, so a site has only one, unless its faults need three.
pub fn two_sites(seed: u64) -> Plan {
    let mut rng = Rng::new(seed);
    let troubles = step(seed, &mut rng, combinations_of_troubles());
    let mut events = Vec::from_iter(troubles.iter().map(|trouble| trouble.event(&mut rng)));
    let [east, west] = [(Side::East, &["---", "abc"][..]), (Side::West, &["---"])].map(|(side, layouts)| {
        let needs_three = |event: &Event| match *event {
            Event::Machines(fault, at, _) => at == side && (!fits_one_server(fault) || fault.needs_table()),
            _ => false,
        };
        zones(if events.iter().any(needs_three) || rng.one_in(5) { pick(&mut rng, layouts) } else { "-" })
    });
    if rng.one_in(3) {
        events.insert(rng.below(events.len() as u64 + 1) as usize, Event::Task(pick(&mut rng, Task::ALL)));
    }
    let mut plan = Plan { seed, east, west, features: Vec::new(), events };
    plan.features = local_features(&plan, &mut rng, 3);
    let needs_backup = troubles.contains(&Trouble::LateCertificate(Duty::Backup));
    for feature in Feature::OF_TWO_SITES {
        if feature == Feature::Standby || (feature == Feature::LogBackup && needs_backup) || rng.one_in(2) {
            plan.features.push(feature);
        }
    }
    shuffle(&mut rng, &mut plan.features);
    add_tenant(&mut plan, &mut rng, 6);
    plan
}

/// The features that need no second site. Each is in one of `rarity` plans.
fn local_features(plan: &Plan, rng: &mut Rng, rarity: u64) -> Vec<Feature> {
    let mut features = Feature::ALL.to_vec();
    features.retain(|feature| !Feature::TENANTS.contains(feature) && !Feature::OF_TWO_SITES.contains(feature));
    features.retain(|feature| rng.one_in(rarity) && allows(plan, *feature));
    features
}

fn add_tenant(plan: &mut Plan, rng: &mut Rng, rarity: u64) {
    let tenant = pick(rng, &Feature::TENANTS);
    // The junk of a full disk goes only with a Compact.
    if rng.one_in(rarity) && !plan.has_fault(Fault::FilledByClients) {
        plan.features.push(tenant);
    }
}

fn allows(plan: &Plan, feature: Feature) -> bool {
    match feature {
        Feature::Isolation | Feature::DroppedLabels => plan.has_zones(),
        Feature::Evicted => !plan.is_single(),
        // The copy of a whole disk would take longer than a drill.
        Feature::SlowSnapshots => !plan.is_single() && !plan.has_fault(Fault::FilledByClients),
        Feature::Young => !Fault::ALL.iter().any(|fault| fault.needs_table() && plan.has_fault(*fault)),
        _ => true,
    }
}

#[test]
fn successive_seeds_meet_each_pair_of_faults() {
    let plans = Vec::from_iter((1000..).take(combinations(Fault::ALL).len()).map(one_site));
    for one in Fault::ALL {
        for other in Fault::ALL {
            assert!(plans.iter().any(|plan| plan.has_fault(*one) && plan.has_fault(*other)), "{one:?} and {other:?}");
        }
    }
}

#[test]
fn any_sixty_successive_seeds_meet_each_trouble_of_two_sites() {
    let all = combinations_of_troubles();
    for first in 0..all.len() {
        let met = Vec::from_iter(all.iter().cycle().skip(first).take(60).flatten());
        assert!(TROUBLES.iter().all(|trouble| met.contains(&trouble)), "from the seed {first} on");
    }
}
