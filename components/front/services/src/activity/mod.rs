//! What a server's clients do: their slow requests, and samples of their load.
//!
//! Invariants:
//! - A port reports each request once, also when its client has gone. It reports no wait by design.
//! - The request of another store may be slow, but is no client's load.
//! - A quick request has no allocation of its own. Only a sample takes a lock.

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

/// How a request counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// As a client's load at the main port.
    Main,
    /// The same at the etcd port.
    Etcd,
    /// As no load: it is a step of another request.
    Inner,
}

/// What a port tells about a request.
pub(crate) struct Report<'a> {
    pub(crate) kind: &'static str,
    pub(crate) access: &'a Access,
    pub(crate) source: Source,
    /// The request's first key.
    pub(crate) key: &'a [u8],
    /// Those of the request and its answer.
    pub(crate) bytes: usize,
    /// The key at which it has met a lock, a newer write or a failed compare.
    pub(crate) conflict: Option<&'a [u8]>,
}

impl Activity {
    /// With a threshold of zero, no request is slow.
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

    /// The log, for the store's inner requests.
    pub fn slow_log(&self) -> Arc<SlowLog> {
        Arc::clone(&self.log)
    }

    /// The last slow requests.
    pub fn slow(&self) -> overview::activity::Slow {
        overview::activity::Slow { threshold_ms: self.threshold_ms, requests: self.recent.all(), missing: Vec::new() }
    }

    /// The samples.
    pub fn sampler(&self) -> &Sampler {
        &self.sampler
    }

    /// Takes a request that has ended. Only a slow one needs its `details`.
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

    /// Takes an answer of a watch, by its first key.
    pub(crate) fn report_events(&self, access: &Access, source: Source, key: &[u8], bytes: usize) {
        let cost = Cost { bytes: bytes as u64, is_event: true, ..Cost::default() };
        self.sampler.note(access, key, source == Source::Etcd, cost);
    }

    #[cold]
    fn tell(&self, report: &Report<'_>, total: Duration, details: Slow<'_>) {
        let (kind, key) = match report.source {
            // The key as the inner requests have it.
            Source::Etcd => (format!("etcd_{}", report.kind), [ETCD_KEYS, report.key].concat()),
            Source::Main | Source::Inner => (report.kind.to_owned(), report.key.to_vec()),
        };
        let client = report.access.client().to_string();
        self.log.tell(&Slow { kind: &kind, client: &client, key: &key, bytes: report.bytes, total, ..details });
    }

    /// Begins a request that is a future.
    #[inline]
    pub(crate) fn begin<'a>(&'a self, report: Report<'a>) -> Running<'a> {
        Running { activity: self, waits: Waits::new(&self.log), report, has_ended: false }
    }
}

/// Reports its request at the end, or when it is dropped.
pub(crate) struct Running<'a> {
    activity: &'a Activity,
    waits: Waits<'a>,
    report: Report<'a>,
    has_ended: bool,
}

impl<'a> Running<'a> {
    /// Awaits a step of the request, and notes its phases.
    pub(crate) fn follow<F: Future + Unpin>(&mut self, mut step: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.waits.poll(&mut step, context))
    }

    /// Notes that the request's compare of this key has failed.
    pub(crate) fn lose_at(&mut self, key: &'a [u8]) {
        self.report.conflict = Some(key);
    }

    /// Reports the request, and gives its time.
    pub(crate) fn end(&mut self, answer_bytes: usize, error: Option<&dyn Display>) -> Duration {
        assert!(!self.has_ended, "a request is reported once");
        self.has_ended = true;
        self.report.bytes += answer_bytes;
        // An obstacle may also be a record of a lease, which no client knows.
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
