//! Tracks the watch streams of a server: limits their number, and records for the status and the metrics which of them
//! are stalled or lag behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use observe::ServerMetrics;
use overview::watches::{StalledWatch, Watches};
use parking_lot::Mutex;
use rights::{Share, Shares};
use tonic::Status;
use types::frozen_words::held;

use crate::access::Access;

/// The status lists at most this many stalled streams.
const MAX_SHOWN: usize = 10;

/// The time since when a watch has made no progress, and the reason.
type Stall = (Instant, String);

/// The streams of one server. Cheap to clone.
#[derive(Clone)]
pub struct Streams(Arc<Mutex<List>>, Shares);

#[derive(Default)]
struct List {
    last_number: u64,
    stalled: BTreeMap<u64, Stall>,
    /// The lag of each stream in seconds, with the stream's number. The lag is the age of the last timestamp that the
    /// stream has delivered.
    lags: BTreeSet<(u64, u64)>,
}

impl List {
    fn lag_seconds(&self) -> u64 {
        self.lags.last().map_or(0, |(seconds, _)| *seconds)
    }
}

/// A stream's entry in the list. Dropping it removes the stream.
pub(super) struct Place {
    streams: Streams,
    _share: Share,
    number: u64,
    stalled_since: Option<Instant>,
    lag_seconds: u64,
    metrics: Arc<ServerMetrics>,
}

impl Streams {
    pub(super) fn new(most: usize) -> Self {
        Self(Arc::default(), Shares::new(held::WATCHES, most))
    }

    /// Adds a new stream to the list.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` when the server's limit is reached, or the user has used up its share of that limit.
    pub(super) fn enter(&self, access: &Access, metrics: &Arc<ServerMetrics>) -> Result<Place, Status> {
        let share = access.take(&self.1, 1).map_err(|denial| {
            metrics.refused_watches.inc();
            let most = self.1.most();
            let full = format!("this server has {most} watches: watch at another server, or raise txn.max-watches");
            Status::resource_exhausted(denial.sentence(full))
        })?;
        let mut list = self.0.lock();
        list.last_number += 1;
        let number = list.last_number;
        list.lags.insert((0, number));
        metrics.watches.inc();
        Ok(Place {
            streams: self.clone(),
            _share: share,
            number,
            stalled_since: None,
            lag_seconds: 0,
            metrics: Arc::clone(metrics),
        })
    }

    /// Returns the status of the streams, or `None` if there is no stream.
    pub fn status(&self) -> Option<Watches> {
        let list = self.0.lock();
        let mut stalls: Vec<&Stall> = list.stalled.values().collect();
        stalls.sort();
        let shown =
            |(since, reason): &Stall| StalledWatch { seconds: since.elapsed().as_secs(), reason: reason.clone() };
        let stalled = stalls.into_iter().take(MAX_SHOWN).map(shown).collect();
        let streams = list.lags.len() as u64;
        (streams > 0).then_some(Watches { streams, stalled, lag_seconds: list.lag_seconds() })
    }
}

impl Place {
    /// Records the stream's lag.
    pub(super) fn note_lag(&mut self, lag: Duration) {
        let mut list = self.streams.0.lock();
        list.lags.remove(&(self.lag_seconds, self.number));
        self.lag_seconds = lag.as_secs();
        list.lags.insert((self.lag_seconds, self.number));
        self.metrics.watch_lag.set(list.lag_seconds() as i64);
    }

    /// Records why the watch is stalled. `None` means that it makes progress.
    pub(super) fn note(&mut self, stall: Option<String>) {
        if stall.is_none() && self.stalled_since.is_none() {
            return;
        }
        self.stalled_since = stall.is_some().then(|| self.stalled_since.unwrap_or_else(Instant::now));
        let stalled = &mut self.streams.0.lock().stalled;
        match self.stalled_since.zip(stall) {
            Some(stall) => stalled.insert(self.number, stall),
            None => stalled.remove(&self.number),
        };
        self.metrics.stalled_watches.set(stalled.len() as i64);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.note(None);
        self.note_lag(Duration::ZERO);
        self.streams.0.lock().lags.remove(&(0, self.number));
        self.metrics.watches.dec();
    }
}
