//! Constraints on the labels of a store, in the form that pd-server has.

use crate::table::StoreState;

/// How a constraint tests a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelOp {
    /// The store has the label, with one of the values.
    In,
    /// The store lacks the label, or has it with another value.
    NotIn,
    /// The store has the label.
    Exists,
    /// The store lacks the label.
    NotExists,
}

impl LabelOp {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::In, Self::NotIn, Self::Exists, Self::NotExists];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::NotIn => "notIn",
            Self::Exists => "exists",
            Self::NotExists => "notExists",
        }
    }

    /// The test of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.name() == name)
    }
}

/// A test of one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelConstraint {
    /// The label's name.
    pub key: String,
    /// The test.
    pub op: LabelOp,
    /// The values for `In` and `NotIn`. Upper and lower case are alike, as they are for locations.
    pub values: Vec<String>,
}

impl LabelConstraint {
    /// Whether a store passes the test. A label with an empty value counts as absent.
    pub(super) fn holds_for(&self, store: &StoreState) -> bool {
        let label = store.label(&self.key);
        let is_listed = || self.values.iter().any(|value| value.eq_ignore_ascii_case(label));
        match self.op {
            LabelOp::In => is_listed(),
            LabelOp::NotIn => !is_listed(),
            LabelOp::Exists => !label.is_empty(),
            LabelOp::NotExists => label.is_empty(),
        }
    }

    /// Why the constraint makes no sense; `None` if it is well formed.
    pub(super) fn defect(&self) -> Option<&'static str> {
        let takes_values = matches!(self.op, LabelOp::In | LabelOp::NotIn);
        let checks = [
            (self.key.is_empty(), "give each constraint the key of a label"),
            (takes_values && self.values.is_empty(), "give \"in\" and \"notIn\" at least one value"),
            (!takes_values && !self.values.is_empty(), "give \"exists\" and \"notExists\" no values"),
            (self.values.iter().any(String::is_empty), "a value is empty: use \"notExists\" for a missing label"),
            // With "notIn" or "notExists", such a constraint would exclude no store, and look as if it did.
            (
                self.values.iter().chain([&self.key]).any(|text| text.trim() != text),
                "remove the spaces around a key or value",
            ),
        ];
        checks.into_iter().find_map(|(is_so, reason)| is_so.then_some(reason))
    }

    /// Its size, with one byte for each text, so that empty texts are not free.
    pub(super) fn bytes(&self) -> usize {
        self.values.iter().chain([&self.key]).map(|text| text.len() + 1).sum()
    }
}
