//! What a request demands, and its keys as people read them.

use std::fmt;

use types::KeyRange;
use types::range::ReadableKey;

/// A text shows at most so many bytes of a key.
const SHOWN_BYTES: usize = 128;

/// Stored keys. Those of the etcd port begin with [`ETCD_KEYS`](crate::ETCD_KEYS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys<'a> {
    /// One key.
    One(&'a [u8]),
    /// From a start to an end. An empty end is open.
    Range(&'a [u8], &'a [u8]),
}

impl Keys<'_> {
    /// All keys of the cluster.
    pub const ALL: Self = Self::Range(&[], &[]);
}

impl<'a> From<&'a KeyRange> for Keys<'a> {
    fn from(range: &'a KeyRange) -> Self {
        Self::Range(&range.start, &range.end)
    }
}

/// What a request, or a part of it, demands of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// Any caller may make it.
    Nothing,
    /// Any user.
    User,
    /// Any user without a read-only mark.
    Writer,
    /// The right to read all of these keys.
    Read(Keys<'a>),
    /// The right to write all of these keys.
    Write(Keys<'a>),
    /// The role [`MONITOR`](crate::MONITOR).
    Monitor,
    /// That role, and the right to read all keys.
    MonitorKeys,
    /// The role [`HOLD`](crate::HOLD).
    Hold,
    /// The role [`ROOT`](crate::ROOT).
    Root,
}

impl fmt::Display for Keys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::One(key) => write!(f, "the key {}", Shown(key)),
            Self::Range([], []) => f.write_str("all keys"),
            Self::Range(start, end) if end.strip_suffix(&[0]) == Some(start) => Self::One(start).fmt(f),
            Self::Range(start, end) if KeyRange::prefix(start).end == end => write!(f, "the prefix {}", Shown(start)),
            Self::Range(start, []) => write!(f, "all keys from {}", Shown(start)),
            Self::Range(start, end) => write!(f, "the range from {} to {}", Shown(start), Shown(end)),
        }
    }
}

pub(crate) struct Shown<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, rest) = self.0.split_at(self.0.len().min(SHOWN_BYTES));
        write!(f, "{}{}", ReadableKey(shown), if rest.is_empty() { "" } else { "…" })
    }
}
