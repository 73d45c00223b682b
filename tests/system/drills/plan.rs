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

/// Defines an enum whose variants are words of a plan.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<Self, String> {
                let known = || Vec::from_iter(Self::ALL.iter().map(|known| known.word())).join(", ");
                let found = Self::ALL.iter().find(|known| known.word() == word);
                found.copied().ok_or_else(|| format!("{word:?} is none of {}", known()))
            }
        }
    };
}

words! {
    /// What is special about the cluster or its operator.
    Feature {
        /// No two replicas of a region may share a zone.
        Isolation = "isolation",
        /// All schedulers are paused.
        Paused = "paused",
        /// One store may lead no region.
        Evicted = "evicted",
        /// The copy of one region takes longer than the timeout of an operator's step.
        SlowSnapshots = "slow-snapshots",
        /// The servers were started again without their labels, which the cluster remembers.
        DroppedLabels = "dropped-labels",
        /// The cluster has so few keys that no store has flushed them.
        Young = "young",
        /// The operator comes only when the coordinator has given the silent stores up.
        Late = "late",
        /// The operator takes any remedy that is possible, and not the first one.
        AnyRemedy = "any-remedy",
        /// A tenant fills its quota. It follows its error, and deletes its keys.
        TidyTenant = "tidy-tenant",
        /// The same, but the tenant has root run the command of the error.
        AskingTenant = "asking-tenant",
        /// The same, but the tenant does nothing, and the operator follows health.
        IdleTenant = "idle-tenant",
    }
}

impl Feature {
    /// A plan has at most one of these.
    pub const TENANTS: [Self; 3] = [Self::TidyTenant, Self::AskingTenant, Self::IdleTenant];
}

words! {
    /// What goes wrong. It lasts until the operator ends it.
    Fault {
        /// The machine is gone for good, with its disk.
        Dead = "dead",
        /// Someone has stopped the service.
        Stopped = "stopped",
        /// The process stands still, with open sockets.
        Frozen = "frozen",
        /// All packets are lost between the victims and one other server, or all others.
        CutLink = "cut-link",
        /// The server comes back with an empty disk.
        EmptiedDisk = "emptied-disk",
        FlippedBit = "flipped-bit",
        /// Each read of one place in a table fails with EIO.
        BadSector = "bad-sector",
        /// A compaction reads one bit wrongly, a single time. All files stay whole.
        WrongRead = "wrong-read",
        /// Clients write until the cluster refuses their writes.
        FilledByClients = "filled-by-clients",
        /// Another program's file takes nearly all of the disk.
        FilledByFile = "filled-by-file",
        /// The server crashes, and comes back without the disk of its folder `log`.
        MissingLog = "missing-log",
        /// The server crashes, and comes back without its certificate. The cluster of such a plan has TLS.
        MissingCertificate = "missing-certificate",
    }
}

words! {
    /// Whom a fault hits, by the role before the first fault.
    Victim {
        /// The server that leads the coordinator.
        Coordinator = "coordinator",
        /// Another server. If possible, it is one that the earlier fault has spared.
        Follower = "follower",
        /// The first server, which is the only one of its zone.
        Lone = "lone",
        /// The last server, and all others of its zone.
        Zone = "zone",
        All = "all",
    }
}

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
