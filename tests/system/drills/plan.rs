//! What happens in a drill, as one line. A seed gives the line, and the line can be played again:
//!
//! ```text
//! seed=17 servers=abcc paused isolation flipped-bit@lone dead@follower
//! ```
//!
//! Here four servers stand in the zones a, b, c and c. The schedulers are paused, and then the isolation level is set.
//! A bit flips at a zone's only store, and then the machine of another store dies. A server without a zone is a `-`.

use std::fmt;
use std::str::FromStr;

use types::seed::Rng;

use super::words::{Fault, Feature, Victim};

/// One server, servers without zones, even zones and uneven zones.
const LAYOUTS: [&str; 8] = ["-", "---", "---", "----", "-----", "abc", "abcc", "abbcc"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// It decides the details, such as the time between two faults.
    pub seed: u64,
    /// The zone of each server.
    pub zones: Vec<Option<char>>,
    /// In the order in which they are turned on.
    pub features: Vec<Feature>,
    pub faults: Vec<(Fault, Victim)>,
}

impl Fault {
    /// Whether the fault hits a table of the state engine.
    pub fn needs_table(self) -> bool {
        matches!(self, Self::FlippedBit | Self::BadSector | Self::WrongRead)
    }

    /// Whether there is anything to learn from the fault at a cluster of one server.
    fn fits_one_server(self) -> bool {
        !matches!(self, Self::Dead | Self::CutLink | Self::EmptiedDisk)
    }

    fn victims(self, has_zones: bool) -> Vec<Victim> {
        if self == Self::FilledByClients {
            return vec![Victim::All];
        }
        let mut victims = vec![Victim::Coordinator, Victim::Follower];
        if has_zones {
            victims.push(Victim::Lone);
        }
        match self {
            Self::Dead | Self::CutLink => victims.extend(has_zones.then_some(Victim::Zone)),
            Self::EmptiedDisk | Self::Frozen => {}
            _ => victims.push(Victim::All),
        }
        victims
    }
}

/// Each fault alone, and each pair of faults. A fault also pairs with itself.
fn combinations() -> Vec<Vec<Fault>> {
    let mut all = Vec::new();
    for (place, first) in Fault::ALL.iter().enumerate() {
        all.push(vec![*first]);
        all.extend(Fault::ALL[place..].iter().map(|second| vec![*first, *second]));
    }
    all
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

fn shuffle<T>(rng: &mut Rng, all: &mut [T]) {
    (1..all.len()).for_each(|last| all.swap(last, rng.below(last as u64 + 1) as usize));
}

fn zones(layout: &str) -> Vec<Option<char>> {
    layout.chars().map(|zone| (zone != '-').then_some(zone)).collect()
}

impl Plan {
    /// Successive seeds step through all combinations of faults. All else is drawn.
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut combinations = combinations();
        let mut faults = combinations.swap_remove((seed % combinations.len() as u64) as usize);
        shuffle(&mut rng, &mut faults);
        let layouts = if faults.iter().all(|fault| fault.fits_one_server()) { &LAYOUTS[..] } else { &LAYOUTS[1..] };
        let mut plan = Self { seed, zones: zones(pick(&mut rng, layouts)), features: Vec::new(), faults: Vec::new() };
        for fault in faults {
            let victim = if plan.is_single() { Victim::All } else { pick(&mut rng, &fault.victims(plan.has_zones())) };
            plan.faults.push((fault, victim));
        }
        let mut features = Feature::ALL.to_vec();
        features.retain(|feature| !Feature::TENANTS.contains(feature) && rng.one_in(2) && plan.allows(*feature));
        shuffle(&mut rng, &mut features);
        let tenant = pick(&mut rng, &Feature::TENANTS);
        features.extend((rng.one_in(3) && plan.allows(tenant)).then_some(tenant));
        Self { features, ..plan }
    }

    fn allows(&self, feature: Feature) -> bool {
        match feature {
            Feature::Isolation | Feature::DroppedLabels => self.has_zones(),
            Feature::Evicted => !self.is_single(),
            // The copy of a whole disk would take longer than a drill.
            Feature::SlowSnapshots => !self.is_single() && !self.has_fault(Fault::FilledByClients),
            Feature::Young => !self.faults.iter().any(|(fault, _)| fault.needs_table()),
            // The junk of a full disk goes only with a Compact.
            Feature::TidyTenant | Feature::AskingTenant | Feature::IdleTenant => {
                !self.has_fault(Fault::FilledByClients)
            }
            Feature::Paused | Feature::Late | Feature::AnyRemedy => true,
        }
    }

    pub fn is_single(&self) -> bool {
        self.zones.len() == 1
    }

    pub fn has_zones(&self) -> bool {
        self.zones[0].is_some()
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn has_fault(&self, wanted: Fault) -> bool {
        self.faults.iter().any(|(fault, _)| *fault == wanted)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let layout = String::from_iter(self.zones.iter().map(|zone| zone.unwrap_or('-')));
        write!(f, "seed={} servers={layout}", self.seed)?;
        self.features.iter().try_for_each(|feature| write!(f, " {}", feature.word()))?;
        self.faults.iter().try_for_each(|(fault, victim)| write!(f, " {}@{}", fault.word(), victim.word()))
    }
}

impl FromStr for Plan {
    type Err = String;

    /// Takes a plan's line, or a seed.
    fn from_str(line: &str) -> Result<Self, String> {
        if let Ok(seed) = line.parse() {
            return Ok(Self::draw(seed));
        }
        let mut plan = Self { seed: 0, zones: zones("---"), features: Vec::new(), faults: Vec::new() };
        for word in line.split_whitespace() {
            if let Some(seed) = word.strip_prefix("seed=") {
                plan.seed = seed.parse().map_err(|error| format!("{word}: {error}"))?;
            } else if let Some(layout) = word.strip_prefix("servers=") {
                if !LAYOUTS.contains(&layout) {
                    return Err(format!("{layout:?} is none of {LAYOUTS:?}"));
                }
                plan.zones = zones(layout);
            } else if let Some((fault, victim)) = word.split_once('@') {
                plan.faults.push((fault.parse()?, victim.parse()?));
            } else {
                plan.features.push(word.parse()?);
            }
        }
        Ok(plan)
    }
}

#[test]
fn each_plan_is_read_back_from_its_line() {
    for plan in (0..2000).map(Plan::draw) {
        assert_eq!(plan.to_string().parse(), Ok(plan));
    }
    assert!("servers=--- dead@nobody".parse::<Plan>().unwrap_err().contains("coordinator, follower"));
}

#[test]
fn successive_seeds_meet_each_pair_of_faults() {
    let plans = Vec::from_iter((1000..).take(combinations().len()).map(Plan::draw));
    for one in Fault::ALL {
        for other in Fault::ALL {
            assert!(plans.iter().any(|plan| plan.has_fault(*one) && plan.has_fault(*other)), "{one:?} and {other:?}");
        }
    }
}
