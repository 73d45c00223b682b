//! What happens in a drill, as one line. A seed gives the line, and the line can be played again:
//!
//! ```text
//! seed=17 servers=abcc paused isolation flipped-bit@lone dead@follower
//! ```
//!
//! Here four servers stand in the zones a, b, c and c. The schedulers are paused, and then the isolation level is set.
//! A bit flips at a zone's only store, and then the machine of another store dies. A server without a zone is a `-`.
//!
//! ```text
//! seed=18 servers=- west=--- standby rights stopped@west:follower killed-switchover dead@east
//! ```
//!
//! Here the first site, east, gets a standby of three servers in the west. Rights then come on in the east. A server in
//! the west is stopped, a switchover is killed half way, and the whole east dies.

use std::fmt;
use std::str::FromStr;

use super::draw;
use super::words::{Duty, Fault, Feature, ServiceFault, Side, SiteFault, Task, Victim};

/// One server, servers without zones, even zones and uneven zones.
pub const LAYOUTS: [&str; 8] = ["-", "---", "---", "----", "-----", "abc", "abcc", "abbcc"];

/// A seed with this ending gives a plan of two sites.
const TWO_SITES: &str = "+standby";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Machines(Fault, Side, Victim),
    Site(SiteFault, Side),
    Service(ServiceFault, Duty),
    Task(Task),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// It decides the details, such as the time between two faults.
    pub seed: u64,
    /// The zone of each server of the first site.
    pub east: Vec<Option<char>>,
    /// The same for the second site. It is empty without the feature `standby`.
    pub west: Vec<Option<char>>,
    /// In the order in which they are turned on.
    pub features: Vec<Feature>,
    pub events: Vec<Event>,
}

pub fn zones(layout: &str) -> Vec<Option<char>> {
    layout.chars().map(|zone| (zone != '-').then_some(zone)).collect()
}

impl Plan {
    /// The word from which a drawn plan is drawn again.
    pub fn name(&self) -> String {
        format!("{}{}", self.seed, if self.has(Feature::Standby) { TWO_SITES } else { "" })
    }

    /// Whether the first site has only one server.
    pub fn is_single(&self) -> bool {
        self.east.len() == 1
    }

    /// Whether the first site has zones.
    pub fn has_zones(&self) -> bool {
        self.east[0].is_some()
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn has_fault(&self, wanted: Fault) -> bool {
        self.events.iter().any(|event| matches!(event, Event::Machines(fault, ..) if *fault == wanted))
    }

    pub fn has_tls(&self) -> bool {
        let hits_service = |event: &Event| matches!(event, Event::Service(ServiceFault::MissingCertificate, _));
        self.has(Feature::Rights) || self.has_fault(Fault::MissingCertificate) || self.events.iter().any(hits_service)
    }
}

impl Event {
    /// The feature without which the event has no victim.
    fn needs(self) -> Option<Feature> {
        match self {
            Self::Machines(_, Side::East, _) => None,
            Self::Service(_, Duty::Backup) => Some(Feature::LogBackup),
            _ => Some(Feature::Standby),
        }
    }

    fn parse(fault: &str, victim: &str) -> Result<Self, String> {
        Ok(if let Ok(side) = victim.parse() {
            Self::Site(fault.parse()?, side)
        } else if let Ok(duty) = victim.parse() {
            Self::Service(fault.parse()?, duty)
        } else {
            let (side, victim) = victim.split_once(':').unwrap_or((Side::East.word(), victim));
            Self::Machines(fault.parse()?, side.parse()?, victim.parse()?)
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Machines(fault, Side::East, victim) => write!(f, "{}@{}", fault.word(), victim.word()),
            Self::Machines(fault, side, victim) => write!(f, "{}@{}:{}", fault.word(), side.word(), victim.word()),
            Self::Site(fault, side) => write!(f, "{}@{}", fault.word(), side.word()),
            Self::Service(fault, duty) => write!(f, "{}@{}", fault.word(), duty.word()),
            Self::Task(task) => f.write_str(task.word()),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let layout = |zones: &[Option<char>]| String::from_iter(zones.iter().map(|zone| zone.unwrap_or('-')));
        write!(f, "seed={} servers={}", self.seed, layout(&self.east))?;
        if !self.west.is_empty() {
            write!(f, " west={}", layout(&self.west))?;
        }
        self.features.iter().try_for_each(|feature| write!(f, " {}", feature.word()))?;
        self.events.iter().try_for_each(|event| write!(f, " {event}"))
    }
}

fn parse_layout(layout: &str) -> Result<Vec<Option<char>>, String> {
    LAYOUTS.contains(&layout).then(|| zones(layout)).ok_or_else(|| format!("{layout:?} is none of {LAYOUTS:?}"))
}

impl FromStr for Plan {
    type Err = String;

    /// Takes a plan's line, or its [name](Plan::name).
    fn from_str(line: &str) -> Result<Self, String> {
        if let Ok(seed) = line.parse() {
            return Ok(draw::one_site(seed));
        } else if let Some(Ok(seed)) = line.strip_suffix(TWO_SITES).map(str::parse) {
            return Ok(draw::two_sites(seed));
        }
        let mut plan = Self { east: zones("---"), ..Self::default() };
        for word in line.split_whitespace() {
            if let Some(seed) = word.strip_prefix("seed=") {
                plan.seed = seed.parse().map_err(|error| format!("{word}: {error}"))?;
            } else if let Some(layout) = word.strip_prefix("servers=") {
                plan.east = parse_layout(layout)?;
            } else if let Some(layout) = word.strip_prefix("west=") {
                plan.west = parse_layout(layout)?;
            } else if let Some((fault, victim)) = word.split_once('@') {
                plan.events.push(Event::parse(fault, victim)?);
            } else if let Ok(task) = word.parse() {
                plan.events.push(Event::Task(task));
            } else {
                plan.features.push(word.parse()?);
            }
        }
        if plan.has(Feature::Standby) == plan.west.is_empty() {
            return Err("a second site needs both `west=` and the feature `standby`".to_owned());
        }
        match plan.events.iter().find_map(|event| Some((event, event.needs().filter(|it| !plan.has(*it))?))) {
            Some((event, feature)) => Err(format!("{event} needs the feature `{}`", feature.word())),
            None => Ok(plan),
        }
    }
}

#[test]
fn each_plan_is_read_back_from_its_line_and_from_its_name() {
    for plan in (0..2000).flat_map(|seed| [draw::one_site(seed), draw::two_sites(seed)]) {
        assert_eq!(plan.name().parse().as_ref(), Ok(&plan));
        assert_eq!(plan.to_string().parse(), Ok(plan));
    }
}

#[test]
fn a_wrong_line_is_explained() {
    let error = |line: &str| line.parse::<Plan>().unwrap_err();
    assert!(error("servers=--- dead@nobody").contains("coordinator, follower"));
    assert!(error("servers=--- dead@replicator").contains("needs the feature `standby`"));
    assert!(error("west=- dead@east").contains("needs both"));
}
