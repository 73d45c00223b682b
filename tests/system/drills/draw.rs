//! Makes a plan from a seed. Successive seeds step through each fault alone and each pair of faults. All else is drawn.

use types::seed::Rng;

use super::plan::{Event, LAYOUTS, Plan, zones};
use super::words::{Fault, Feature, Side, Victim};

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
