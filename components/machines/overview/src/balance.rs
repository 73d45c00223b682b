//! What the coordinator tells of its schedulers, of the stores' scores, and of its rules. The default stands for a
//! coordinator that tells none of this: an earlier release, or TiKV's `pd-server`.

use serde::{Deserialize, Serialize};
use types::{KeyRange, StoreId};

use crate::answers::{HexBytes, Store};

/// The schedulers, the stores as the schedulers see them, and the rules.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Balance {
    /// All schedulers.
    pub schedulers: Vec<SchedulerNow>,
    /// All stores except tombstones.
    pub stores: Vec<StoreBalance>,
    /// All rules, by key.
    pub rules: Vec<Rule>,
    /// How many regions have a rule that no store fits (B8).
    pub unfit_regions: u64,
    /// For how long the schedulers have waited for reports (C11).
    pub waiting_seconds: Option<u64>,
    /// Present while the coordinator stands against the rule for all keys (B13).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misplaced_coordinator: Option<MisplacedCoordinator>,
}

/// A coordinator on a store that does not pass the leader constraints.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct MisplacedCoordinator {
    /// That store.
    pub store_id: u64,
    /// Whether a voter that passes them is up, or on its way.
    pub will_move: bool,
}

impl Balance {
    /// A store.
    pub fn store(&self, store: StoreId) -> Option<&StoreBalance> {
        self.stores.iter().find(|known| known.id == store.0)
    }

    /// The scheduler that takes the leaders from evicted stores.
    pub fn evictor(&self) -> Option<&SchedulerNow> {
        self.schedulers.iter().find(|scheduler| scheduler.name == "evict")
    }

    /// The rule that has all keys of a range.
    pub fn rule_of(&self, range: &KeyRange) -> Option<&Rule> {
        let begun = self.rules.partition_point(|rule| rule.start_key.0 <= range.start);
        self.rules[..begun].last().filter(|rule| rule.range().encloses(range))
    }

    /// Why evicted stores keep leaders, as the end of a sentence.
    pub fn eviction_obstacle(&self) -> String {
        let evictor = self.evictor();
        let known = match evictor.map(|evictor| evictor.state.as_str()) {
            Some("paused") => "the scheduler evict is paused, until `raftyard ctl scheduler resume evict`",
            Some("halted") => "the setting schedule.halt-scheduling stops all schedulers",
            Some("waiting for reports") => "the schedulers wait for the reports of regions",
            _ => "`raftyard ctl operator history` shows how the transfers ended",
        };
        evictor.and_then(|evictor| evictor.refusal.as_deref()).unwrap_or(known).to_owned()
    }
}

/// What a scheduler does.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SchedulerNow {
    /// "load", "fill", "leaders", "slow" or "evict".
    pub name: String,
    /// "working", "resting", "paused", "halted" or "waiting for reports".
    pub state: String,
    /// Its operators under way.
    pub running: u64,
    /// The operators that it has begun since the coordinator began to lead.
    pub begun: u64,
    /// Its best refused move, in words (B9).
    pub refusal: Option<String>,
    /// Whether it has a pause. The state may name another reason first.
    pub is_paused: bool,
    /// The rest of the pause; none for a pause without an end.
    pub pause_left_seconds: Option<u64>,
}

impl SchedulerNow {
    /// Whether a command or a setting keeps the scheduler from working.
    pub fn is_stopped(&self) -> bool {
        self.is_paused || self.state == "halted"
    }
}

/// A store as the schedulers see it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreBalance {
    /// Its id.
    pub id: u64,
    /// Up, Disconnected, Down or Offline.
    pub state: String,
    /// The regions that have a peer there, by their reports.
    pub regions: u64,
    /// The regions that it leads, by their reports.
    pub leaders: u64,
    /// Its scores.
    pub scores: Scores,
    /// "normal", "recovering", "slow" or "overloaded" (B7).
    pub slowness: String,
    /// Whether it is to lead no region.
    pub is_evicted: bool,
    /// For an evicted store: the regions that would have no quorum of healthy voters without it.
    pub needed_by: Option<u64>,
    /// Whether it gives replicas away for lack of space (B5).
    pub is_shedding: bool,
}

/// The scores of a store. Running operators count as finished (B4).
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Scores {
    /// Weighted requests a second, of hot regions.
    pub load: f64,
    /// The regions' share of the disk.
    pub fill: f64,
    /// Leaders.
    pub leaders: f64,
}

/// Where the replicas of a range of keys belong (B8).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Rule {
    /// Its name.
    pub id: String,
    /// The first key.
    pub start_key: HexBytes,
    /// The key behind the last one; empty for no end.
    pub end_key: HexBytes,
    /// The number of replicas.
    pub replicas: usize,
    /// The store of each replica meets all of these.
    pub label_constraints: Vec<Constraint>,
    /// The store of the leader meets these too.
    pub leader_constraints: Vec<Constraint>,
}

impl Rule {
    /// Its keys.
    pub fn range(&self) -> KeyRange {
        KeyRange::new(self.start_key.0.clone(), self.end_key.0.clone())
    }
}

/// A condition on a label of a store, in PD's form.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a constraint: an object with key, op and values")]
pub struct Constraint {
    /// The label.
    pub key: String,
    /// The test.
    pub op: Op,
    /// The values of `in` and `notIn`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

impl Constraint {
    /// Whether a store passes the test.
    pub(crate) fn is_met_by(&self, store: &Store) -> bool {
        self.allows(store.store.label(&self.key))
    }

    /// Whether a value of the label passes the test. `None` stands for a missing label.
    pub(crate) fn allows(&self, value: Option<&str>) -> bool {
        let is_listed = value.is_some_and(|value| self.values.iter().any(|listed| listed.eq_ignore_ascii_case(value)));
        match self.op {
            Op::In => is_listed,
            Op::NotIn => !is_listed,
            Op::Exists => value.is_some(),
            Op::NotExists => value.is_none(),
        }
    }
}

/// The test of a constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    /// The label has one of the values.
    In,
    /// The label is missing, or has none of the values.
    NotIn,
    /// The store has the label.
    Exists,
    /// The store lacks the label.
    NotExists,
}
