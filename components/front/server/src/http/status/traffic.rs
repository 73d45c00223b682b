//! Rates and latencies of the last hour. Each store keeps its own, and any process gathers them for its page.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use client::admin::{AskError, Watch};
use observe::metrics::Refusal;
use observe::metrics::etcd::{EtcdCall, EtcdFailure, EtcdMetrics};
use observe::metrics::server::RequestType;
use observe::{Label, ServerMetrics};
use prometheus::core::Metric;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::history::{History, STEP};

/// The calls of a curve, at the main port and at the etcd port.
type Calls = (&'static [RequestType], &'static [EtcdCall]);

const READS: Calls = {
    use RequestType::*;
    (&[RawGet, RawBatchGet, RawScan, RawBatchScan, KvGet, KvBatchGet, KvScan], &[EtcdCall::Range])
};

/// Without pessimistic locks, whose time is a wait for other transactions.
const WRITES: Calls = {
    use RequestType::*;
    (
        &[RawPut, RawBatchPut, RawDelete, RawBatchDelete, RawDeleteRange, RawCompareAndSwap, KvPrewrite, KvCommit],
        &[EtcdCall::Put, EtcdCall::DeleteRange, EtcdCall::Txn],
    )
};

/// The requests that a store has answered in one step.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Point {
    reads: f64,
    writes: f64,
    errors: f64,
    read_p99_ms: Option<f64>,
    write_p99_ms: Option<f64>,
}

pub(super) async fn record(history: Arc<History<Point>>, metrics: Arc<ServerMetrics>, etcd: Option<EtcdMetrics>) {
    let durations = |calls| Durations::of(&metrics, etcd.as_ref(), calls);
    let totals = || (Instant::now(), durations(READS), durations(WRITES), errors(&metrics, etcd.as_ref()));
    let mut last = totals();
    let measure = || {
        let (then, reads, writes, errors) = std::mem::replace(&mut last, totals());
        let passed = last.0 - then;
        let reads = last.1.since(&reads);
        let writes = last.2.since(&writes);
        std::future::ready(Some(Point {
            reads: rate(reads.of_clients(), passed),
            writes: rate(writes.of_clients(), passed),
            errors: rate(last.3 - errors, passed),
            read_p99_ms: reads.p99_ms(),
            write_p99_ms: writes.p99_ms(),
        }))
    };
    history.record(measure).await;
}

pub(super) async fn own(State(history): State<Arc<History<Point>>>) -> Json<Value> {
    Json(json!({ "step_seconds": STEP.as_secs(), "points": history.values() }))
}

pub(super) async fn of_stores(State(watch): State<Arc<Watch>>) -> Json<Value> {
    let gathered = watch.ask_stores("/traffic").await;
    let answers = gathered.answers.into_iter().map(|(store, answer)| client::admin::signed(store, answer));
    let missing = gathered.failed.iter().map(|(store, error)| {
        let cause = if let AskError::Stranger { .. } = error { "its version keeps none".into() } else { error.cause() };
        json!({ "store_id": store.0, "cause": cause })
    });
    let mut answer = json!({ "missing": missing.collect::<Value>() });
    answer["stores"] = answers.collect();
    Json(answer)
}

/// A histogram of several types of requests.
#[derive(Default)]
struct Durations {
    count: u64,
    /// A part of the count. The store that a client has called counts its request.
    from_stores: u64,
    /// Ascending seconds, each with the requests that took no longer.
    buckets: Vec<(f64, u64)>,
}

impl Durations {
    fn of(metrics: &ServerMetrics, etcd: Option<&EtcdMetrics>, (types, calls): Calls) -> Self {
        let mut sum =
            Self { from_stores: types.iter().map(|kind| metrics.from_stores[*kind].get()).sum(), ..Self::default() };
        let of_etcd = calls.iter().filter_map(|call| Some(&etcd?.request_duration[*call]));
        for metric in types.iter().map(|kind| &metrics.request_duration[*kind]).chain(of_etcd).map(Metric::metric) {
            let histogram = metric.get_histogram();
            sum.count += histogram.get_sample_count();
            sum.buckets.resize(histogram.get_bucket().len(), (0.0, 0));
            for (sum, bucket) in sum.buckets.iter_mut().zip(histogram.get_bucket()) {
                *sum = (bucket.upper_bound(), sum.1 + bucket.cumulative_count());
            }
        }
        sum
    }

    fn since(&self, earlier: &Self) -> Self {
        let buckets = self.buckets.iter().zip(&earlier.buckets).map(|(now, then)| (now.0, now.1 - then.1));
        Self {
            count: self.count - earlier.count,
            from_stores: self.from_stores - earlier.from_stores,
            buckets: buckets.collect(),
        }
    }

    fn of_clients(&self) -> u64 {
        self.count.saturating_sub(self.from_stores)
    }

    /// Interpolated within its bucket, as Prometheus does. Beyond the last bucket it is that bucket's bound.
    fn p99_ms(&self) -> Option<f64> {
        let rank = (self.count > 0).then_some(self.count as f64 * 0.99)?;
        let (mut seconds, mut quicker) = (0.0, 0.0);
        for (bound, count) in self.buckets.iter().map(|(bound, count)| (*bound, *count as f64)) {
            if count >= rank {
                seconds += (bound - seconds) * (rank - quicker) / (count - quicker);
                break;
            }
            (seconds, quicker) = (bound, count);
        }
        Some(rounded(seconds * 1000.0))
    }
}

/// All requests that were refused, or have failed.
fn errors(metrics: &ServerMetrics, etcd: Option<&EtcdMetrics>) -> u64 {
    let of_etcd = EtcdFailure::ALL.iter().filter_map(|why| Some(etcd?.failures[*why].get()));
    let refused = Refusal::ALL.iter().map(|why| metrics.region_errors[*why].get());
    refused.chain(RequestType::ALL.iter().map(|kind| metrics.failures[*kind].get())).chain(of_etcd).sum()
}

fn rate(count: u64, passed: Duration) -> f64 {
    rounded(count as f64 / passed.as_secs_f64().max(1.0))
}

fn rounded(figure: f64) -> f64 {
    (figure * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_has_its_own_rate_and_percentile() {
        let metrics = ServerMetrics::new(&observe::Registry::new(), 1.into());
        let step = |requests: &[(RequestType, usize, f64)]| {
            let before = Durations::of(&metrics, None, READS);
            for (kind, count, seconds) in requests {
                (0..*count).for_each(|_| metrics.request_duration[*kind].observe(*seconds));
            }
            let reads = Durations::of(&metrics, None, READS).since(&before);
            (rate(reads.of_clients(), Duration::from_secs(10)), reads.p99_ms())
        };
        assert_eq!(step(&[(RequestType::RawGet, 5, 100.0)]), (0.5, Some(16_777.22)));
        assert_eq!(step(&[(RequestType::RawGet, 98, 0.0001), (RequestType::KvScan, 2, 0.003)]), (10.0, Some(3.07)));
        assert_eq!(step(&[(RequestType::RawPut, 5, 0.1)]), (0.0, None));
    }

    #[test]
    fn a_read_counts_where_its_client_has_entered() {
        let registry = observe::Registry::new();
        let (metrics, etcd) = (ServerMetrics::new(&registry, 1.into()), EtcdMetrics::new(&registry, 1.into()));
        (0..3).for_each(|_| etcd.request_duration[EtcdCall::Range].observe(0.1));
        metrics.request_duration[RequestType::KvGet].observe(0.1);
        metrics.from_stores[RequestType::KvGet].inc();
        assert_eq!([READS, WRITES].map(|calls| Durations::of(&metrics, Some(&etcd), calls).of_clients()), [3, 0]);
    }
}
