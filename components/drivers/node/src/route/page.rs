//! A part of a scan that says whether more follows.

use routes::RangeWalk;
use types::KeyRange;

use super::routing::invalid;
use crate::error::Error;
use crate::serve::request::Pair;

/// The first pairs of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The pairs, in the order of the scan.
    pub pairs: Vec<Pair>,
    /// The range of the next page; `None` when the scan is complete.
    pub rest: Option<KeyRange>,
}

impl ScanPage {
    /// How many pairs to read for a page. One more than the limit shows whether more follows.
    pub(super) fn to_read(limit: usize) -> Result<usize, Error> {
        if limit == 0 {
            Err(invalid("a page of 0 pairs never gets on: ask for 1 or more"))
        } else {
            Ok(limit.saturating_add(1))
        }
    }

    /// The first page of a walk, from the pairs that were read among the `visible` keys.
    pub(super) fn new(mut walk: RangeWalk, visible: &KeyRange, mut pairs: Vec<Pair>, limit: usize) -> Self {
        let has_more = pairs.len() > limit;
        pairs.truncate(limit);
        walk.advance(visible, pairs.last().filter(|_| has_more).map(|(key, _)| key));
        Self { pairs, rest: walk.rest().cloned() }
    }
}
