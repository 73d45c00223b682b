//! What a power cut leaves of a log's unsynced end: pages reach a disk in any order, so that whole writes can lie
//! behind one of which a part is missing.

use std::collections::VecDeque;

use crate::LogOp;

/// A write without a sync, as it is kept until one covers it.
#[derive(Clone, Debug)]
pub(super) struct UnsyncedWrite {
    pub(super) ops: Vec<LogOp>,
    /// Bytes that the write added to the log.
    pub(super) bytes: u64,
}

/// The end of a log that was not opened since the power went. The next opening cuts it off (D15).
#[derive(Clone, Debug, Default)]
pub(super) struct Tail {
    /// How much is left of the write that is not whole; zero when there is none.
    part_bytes: u64,
    /// The writes behind it, the oldest first.
    behind: VecDeque<UnsyncedWrite>,
}

impl Tail {
    /// Half of the first of some writes is missing.
    pub(super) fn of(mut writes: VecDeque<UnsyncedWrite>) -> Self {
        let part_bytes = writes.pop_front().map_or(0, |first| first.bytes.div_ceil(2));
        Self { part_bytes, behind: writes }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.part_bytes + self.behind.iter().map(|write| write.bytes).sum::<u64>()
    }

    pub(super) fn is_nothing(&self) -> bool {
        self.part_bytes == 0
    }

    /// Cuts off the newest thing that is there. The gap goes last: as long as it is there, an opening knows that it
    /// must cut.
    pub(super) fn cut(&mut self) {
        if self.behind.pop_back().is_none() {
            self.part_bytes = 0;
        }
    }

    /// The operations behind the gap, for a planted bug.
    pub(super) fn into_behind(self) -> impl Iterator<Item = LogOp> {
        self.behind.into_iter().flat_map(|write| write.ops)
    }
}
