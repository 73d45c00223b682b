//! The record of one region.

use std::sync::Arc;

use bytes::Bytes;
use types::{Instant, Peer, RegionDescriptor};

use super::report::RegionReport;

/// The table's record of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionInfo {
    /// The last report. Before the first report it has only the descriptor, and zeros.
    ///
    /// Its load is the last one that was measured, with the loads of the regions that have merged into this one since.
    /// Its sample is the last one that was measured for these keys.
    pub report: RegionReport,
    /// When the last report came; `None` before the first one.
    pub heard: Option<Instant>,
    /// When the region was split last; at the earliest, when its first report came.
    pub(super) split: Instant,
}

impl RegionInfo {
    /// A region that no leader has reported yet.
    pub(super) fn unreported(descriptor: RegionDescriptor) -> Self {
        let report = RegionReport { descriptor: Arc::new(descriptor), ..RegionReport::default() };
        Self { report, heard: None, split: Instant::ORIGIN }
    }

    /// The region.
    pub fn descriptor(&self) -> &RegionDescriptor {
        &self.report.descriptor
    }

    /// The region's first key.
    pub fn start(&self) -> &Bytes {
        &self.descriptor().range.start
    }

    /// The last report; `None` before the first one.
    pub fn reported(&self) -> Option<&RegionReport> {
        self.heard.map(|_| &self.report)
    }

    /// The leader; `None` before the first report.
    pub fn leader(&self) -> Option<Peer> {
        self.reported().map(|report| report.leader)
    }
}
