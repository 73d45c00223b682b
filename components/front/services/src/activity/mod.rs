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
    pub(crate) is_conflict: bool,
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
            let cost = Cost { bytes: report.bytes as u64, time, is_conflict: report.is_conflict };
            self.sampler.note(report.access, report.key, report.source == Source::Etcd, cost);
        }
        if self.log.is_slow(time) {
            self.tell(report, time, details());
        }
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

impl Running<'_> {
    /// Awaits a step of the request, and notes its phases.
    pub(crate) fn follow<F: Future + Unpin>(&mut self, mut step: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.waits.poll(&mut step, context))
    }

    /// Reports the request, and gives its time.
    pub(crate) fn end(&mut self, answer_bytes: usize, error: Option<&dyn Display>) -> Duration {
        self.has_ended = true;
        self.report.bytes += answer_bytes;
        self.report.is_conflict = self.waits.has_obstacle();
        let total = self.waits.elapsed();
        self.activity.report(&self.report, total, || {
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
