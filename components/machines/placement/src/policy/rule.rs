//! Rules for key ranges: how many replicas, and on which stores (B8).

use bytes::Bytes;
use types::KeyRange;

use super::label::LabelConstraint;
use crate::config::MAX_REPLICAS;
use crate::table::StoreState;

/// Most rules of a cluster.
pub const MAX_RULES: usize = 256;
/// Most bytes of a rule's keys and texts together.
pub const MAX_RULE_BYTES: usize = 4 << 10;
/// Most bytes of a rule's id.
const MAX_ID_BYTES: usize = 64;

/// Why rules are refused. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// There are more than [`MAX_RULES`].
    #[error("{rules} rules are more than {MAX_RULES}: join the rules of neighbouring ranges")]
    TooMany {
        /// Their number.
        rules: usize,
    },
    /// A rule makes no sense.
    #[error("rule {id:?} is not valid: {reason}")]
    Invalid {
        /// The beginning of its id.
        id: String,
        /// The defect, and the way out.
        reason: String,
    },
    /// Two rules have a key in common.
    #[error("the ranges of rules {first:?} and {second:?} overlap: a key can have only one rule")]
    Overlap {
        /// The rule that begins first.
        first: String,
        /// The other rule.
        second: String,
    },
    /// The stores of the cluster cannot keep a rule.
    #[error("rule {id:?} cannot be kept: {reason}")]
    Unsatisfiable {
        /// Its id.
        id: String,
        /// The shortage, and the way out.
        reason: String,
    },
}

/// Where the regions of a key range lie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Its name: letters, digits, `-`, `_` and `.`.
    pub id: String,
    /// Its keys. Regions are split at both ends.
    pub range: KeyRange,
    /// The number of voters of each region.
    pub replicas: usize,
    /// Each replica's store passes all of these.
    pub constraints: Vec<LabelConstraint>,
    /// The leader's store passes all of these too.
    pub leader_constraints: Vec<LabelConstraint>,
}

impl Rule {
    /// Whether a replica may stay on a store.
    pub(crate) fn fits(&self, store: &StoreState) -> bool {
        self.constraints.iter().all(|constraint| constraint.holds_for(store))
    }

    /// Whether the leader may stay on a store.
    pub(crate) fn fits_leader(&self, store: &StoreState) -> bool {
        self.fits(store) && self.fits_coordinator(store)
    }

    /// Whether a store passes the leader's own constraints. The coordinator has no keys, so no others bind it (B13).
    pub(crate) fn fits_coordinator(&self, store: &StoreState) -> bool {
        self.leader_constraints.iter().all(|constraint| constraint.holds_for(store))
    }

    /// Whether a store may get a new replica. An exclusive store gets one only if the constraints name its exclusive
    /// labels.
    pub(crate) fn admits(&self, store: &StoreState) -> bool {
        let is_named = |key: &str| self.constraints.iter().any(|constraint| constraint.key == key);
        self.fits(store) && store.exclusive_labels().all(is_named)
    }

    fn validate(&self) -> Result<(), RuleError> {
        let constraints = || self.constraints.iter().chain(&self.leader_constraints);
        let texts: usize = constraints().map(LabelConstraint::bytes).sum();
        let bytes = texts + self.id.len() + self.range.start.len() + self.range.end.len();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let begins_well = self.id.starts_with(|first: char| first.is_ascii_alphanumeric());
        let reason = if !begins_well || self.id.len() > MAX_ID_BYTES || !self.id.bytes().all(is_plain) {
            format!("give an id of 1 to {MAX_ID_BYTES} letters, digits, '-', '_' and '.', with a letter or digit first")
        } else if bytes > MAX_RULE_BYTES {
            format!("its keys and labels have {bytes} bytes: give at most {MAX_RULE_BYTES}")
        } else if self.range.is_empty() {
            "its range holds no key: give an end behind the start, or no end".to_owned()
        } else if !(1..=MAX_REPLICAS).contains(&self.replicas) {
            format!("give 1 to {MAX_REPLICAS} replicas, not {}", self.replicas)
        } else if let Some(defect) = constraints().find_map(LabelConstraint::defect) {
            defect.to_owned()
        } else {
            return Ok(());
        };
        Err(RuleError::Invalid { id: self.id.chars().take(MAX_ID_BYTES).collect(), reason })
    }
}

/// Rules with different ids and without a key in common, ordered by their first keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(Vec<Rule>);

impl Rules {
    /// Checks the rules, each by itself and against the others.
    ///
    /// # Errors
    /// `TooMany`, `Invalid` and `Overlap`.
    pub fn new(mut rules: Vec<Rule>) -> Result<Self, RuleError> {
        if rules.len() > MAX_RULES {
            return Err(RuleError::TooMany { rules: rules.len() });
        }
        for (at, rule) in rules.iter().enumerate() {
            rule.validate()?;
            if rules[..at].iter().any(|earlier| earlier.id == rule.id) {
                let reason = "two rules have this id: give each its own".to_owned();
                return Err(RuleError::Invalid { id: rule.id.clone(), reason });
            }
        }
        rules.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        match rules.windows(2).find(|pair| pair[0].range.overlaps(&pair[1].range)) {
            Some(pair) => Err(RuleError::Overlap { first: pair[0].id.clone(), second: pair[1].id.clone() }),
            None => Ok(Self(rules)),
        }
    }

    /// The rules, by their first keys.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Rule> {
        self.0.iter()
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rule that has all keys of a range. A range across a rule's border has none.
    pub fn of(&self, range: &KeyRange) -> Option<&Rule> {
        self.overlapping(range).next().filter(|rule| rule.range.encloses(range))
    }

    /// Whether a rule's border lies inside of a range.
    pub(crate) fn cut(&self, range: &KeyRange) -> bool {
        self.overlapping(range).next().is_some_and(|rule| !rule.range.encloses(range))
    }

    /// The rules' borders inside of a range, strictly ascending.
    pub(crate) fn borders_in(&self, range: &KeyRange) -> Vec<Bytes> {
        let borders = self.overlapping(range).flat_map(|rule| [&rule.range.start, &rule.range.end]);
        let mut inside: Vec<Bytes> =
            borders.filter(|key| **key > range.start && range.is_below_end(key)).cloned().collect();
        inside.dedup();
        inside
    }

    /// Whether two neighbours are under one rule, or both under none.
    pub(crate) fn may_merge(&self, left: &KeyRange, right: &KeyRange) -> bool {
        let id = |range| self.of(range).map(|rule| &rule.id);
        !self.cut(left) && !self.cut(right) && id(left) == id(right)
    }

    fn overlapping<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a Rule> {
        let first = self.0.partition_point(|rule| !rule.range.is_below_end(&range.start));
        self.0[first..].iter().take_while(move |rule| range.is_below_end(&rule.range.start))
    }
}
