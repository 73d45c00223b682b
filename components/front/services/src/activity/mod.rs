//! Records what a server's clients do: a log of slow requests, and samples of the load.
//!
//! Metrics show that a server is busy, but not which client or which key is the cause. For example, one application
//! polls a large prefix. Each port reports every finished request here, with its caller, first key, size and duration.
//! `ctl top` then names the application and the prefix from the samples, and the slow log shows where a slow request
//! spent its time.
//!
//! Invariants:
//! - A port reports each request once, even if its client has gone. It does not report a request that is meant to wait,
//!   such as the long poll of a watch.
//! - A request from another store can appear in the slow log, but does not count as a client's load.
//! - A quick request causes no allocation here. Only a request that becomes a sample locks a mutex.

mod slow;
mod top;

use std::fmt::Display;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use layer::slow::{Slow, SlowLog, Waits};
use rights::ETCD_KEYS;
use runtime::clock::Clock;
use slog::Logger;

use self::slow::Recent;
use self::top::Cost;
pub use self::top::Sampler;
use crate::access::Access;

/// The slow log and the samples of one server.
pub struct Activity {
    threshold_ms: u64,
    log: Arc<SlowLog>,
    recent: Arc<Recent>,
    sampler: Sampler,
}

/// Where a request comes from, which decides whether it counts as load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client's request at the main port.
    Main,
    /// A client's request at the etcd port.
    Etcd,
    /// A request that a store sends as a step of a client's request. It does not count as load.
    Inner,
}

/// What a port tells about a request.
pub(crate) struct Report<'a> {
    pub(crate) kind: &'static str,
    pub(crate) access: &'a Access,
    pub(crate) source: Source,
    /// The request's first key.
    pub(crate) key: &'a [u8],
    /// The size of the request and its answer together.
    pub(crate) bytes: usize,
    /// The key at which the request has met a lock, a newer write or a failed compare.
    pub(crate) conflict: Option<&'a [u8]>,
}

impl Activity {
    /// Creates the slow log and the sampler. A request is slow from `threshold_ms` on. With zero, no request is slow.
    pub fn new(threshold_ms: u64, clock: Arc<dyn Clock>, logger: Logger) -> Arc<Self> {
        let recent = Arc::<Recent>::default();
        let kept = Arc::clone(&recent);
        let write = txn::slow_lines(logger);
        let sink = move |slow: &Slow<'_>, now| {
            kept.add(slow);
            write(slow, now);
        };
        let log = Arc::new(SlowLog::new(Duration::from_millis(threshold_ms), move || clock.now(), sink));
        Arc::new(Self { threshold_ms, log, recent, sampler: Sampler::default() })
    }

    /// Returns the slow log, so that the store can report its internal requests too.
    pub fn slow_log(&self) -> Arc<SlowLog> {
        Arc::clone(&self.log)
    }

    /// Returns the most recent slow requests.
    pub fn slow(&self) -> overview::activity::Slow {
        overview::activity::Slow { threshold_ms: self.threshold_ms, requests: self.recent.all(), missing: Vec::new() }
    }

    /// Returns the sampler of the load.
    pub fn sampler(&self) -> &Sampler {
        &self.sampler
    }

    /// Records a request that has ended. `details` is called only if the request was slow.
    #[inline]
    pub(crate) fn report<'a>(&self, report: &Report<'_>, time: Duration, details: impl FnOnce() -> Slow<'a>) {
        if report.source != Source::Inner {
            let is_conflict = report.conflict.is_some();
            let cost = Cost { bytes: report.bytes as u64, time, is_conflict, is_event: false };
            let key = report.conflict.unwrap_or(report.key);
            self.sampler.note(report.access, key, report.source == Source::Etcd, cost);
        }
        if self.log.is_slow(time) {
            self.tell(report, time, details());
        }
    }

    /// Records an answer of a watch as load, under the key of its first event.
    pub(crate) fn report_events(&self, access: &Access, source: Source, key: &[u8], bytes: usize) {
        let cost = Cost { bytes: bytes as u64, is_event: true, ..Cost::default() };
        self.sampler.note(access, key, source == Source::Etcd, cost);
    }

    #[cold]
    fn tell(&self, report: &Report<'_>, total: Duration, details: Slow<'_>) {
        let (kind, key) = match report.source {
            // Log the key with the prefix under which it is stored, as the internal requests for it do.
            Source::Etcd => (format!("etcd_{}", report.kind), [ETCD_KEYS, report.key].concat()),
            Source::Main | Source::Inner => (report.kind.to_owned(), report.key.to_vec()),
        };
        let client = report.access.client().to_string();
        self.log.tell(&Slow { kind: &kind, client: &client, key: &key, bytes: report.bytes, total, ..details });
    }

    /// Starts to measure a request that runs as a future.
    #[inline]
    pub(crate) fn begin<'a>(&'a self, report: Report<'a>) -> Running<'a> {
        Running { activity: self, waits: Waits::new(&self.log), report, has_ended: false }
    }
}

/// A request that is being measured. It is reported by `end`, or when it is dropped.
pub(crate) struct Running<'a> {
    activity: &'a Activity,
    waits: Waits<'a>,
    report: Report<'a>,
    has_ended: bool,
}

impl<'a> Running<'a> {
    /// Awaits a step of the request, and records in which phases the step waits.
    pub(crate) fn follow<F: Future + Unpin>(&mut self, mut step: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.waits.poll(&mut step, context))
    }

    /// Notes that the request's compare of this key has failed.
    pub(crate) fn lose_at(&mut self, key: &'a [u8]) {
        self.report.conflict = Some(key);
    }

    /// Reports the request, and returns its duration.
    pub(crate) fn end(&mut self, answer_bytes: usize, error: Option<&dyn Display>) -> Duration {
        assert!(!self.has_ended, "a request is reported once");
        self.has_ended = true;
        self.report.bytes += answer_bytes;
        // The key that has blocked the request may be an internal record of an etcd lease, which no client knows.
        // Report the request's own key then.
        let obstacle = self.waits.obstacle().map(|stored| stored.strip_prefix(ETCD_KEYS).unwrap_or(self.report.key));
        let report = Report { conflict: self.report.conflict.or(obstacle), ..self.report };
        let total = self.waits.elapsed();
        self.activity.report(&report, total, || {
            let details = self.waits.end(total);
            Slow { error: error.map(ToString::to_string).or(details.error), ..details }
        });
        total
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.end(0, None);
        }
    }
}
