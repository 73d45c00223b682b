//! The background tasks of an etcd gateway's watches. They run only while the gateway has watches.
//!
//! A *span* is a key range that the gateway reads for all its watch streams. One task, the *keeper*, chooses the spans
//! so that they cover the *watched range* of each stream, which encloses the keys of all its watchers (E18). For each
//! span, a *reader* task runs a change feed (a watch of the crate `txn`), and appends the events to the span's buffer,
//! its *ring*. The *hub* is the state that these tasks share with the streams.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use layer::unless;
use txn::watch::{Stall, Start, WatchError, WatchOptions};
use types::KeyRange;

use super::hub::Hub;
use super::ring::Assembly;
use super::spans::{NewSpan, SpanId, cut};
use crate::context::{Context, SpanBounds};
use crate::{records, revision};

/// The pause after a reader has failed.
const PAUSE: Duration = Duration::from_millis(250);
/// How often the keeper drops unused spans, expired pages in the cache of old events, and the requests for such pages
/// from watchers that have ended.
const UPKEEP_PERIOD: Duration = Duration::from_secs(1);
/// The most time for looking up the borders of regions. The borders only save work, so the keeper can do without them.
const WIDEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the keeper. Each round computes the spans from the watched ranges, and starts a reader for each new span.
pub async fn keep(hub: Arc<Hub>) {
    let Context { config, metrics, .. } = &*hub.context;
    let SpanBounds { most, period } = config.spans;
    let host = hub.context.host();
    let mut shrunk = host.now();
    loop {
        let now = host.now();
        let shrinks = now.since(shrunk) >= period;
        if shrinks {
            shrunk = now;
        }
        let (wake_up, woken) = oneshot::channel();
        let (mut ranges, watched_ranges) = hub.survey(shrinks, wake_up);
        ranges.extend(widen(&hub.context, watched_ranges).await);
        let Some(new) = hub.replace(cut(ranges, most)) else { return };
        let is_changed = !new.is_empty();
        for NewSpan { id, keys, ended } in new {
            host.spawn(unless(ended, read(Arc::clone(&hub), id, keys)).map(drop));
        }
        hub.pages.expire();
        hub.queue.lock().prune();
        metrics.watch_delay.set(hub.delay().0.as_secs() as i64);
        // After a change, run the next round at once. A stream that began to watch a range during this round has sent
        // no wake-up if a span covered the range then, and this round may have replaced that span.
        if !is_changed {
            host.before(now + UPKEEP_PERIOD.min(period), woken).await;
        }
    }
}

/// Widens each watched range to the borders of its regions. A later watch of nearby keys, such as that of the next
/// waiter for an etcd lock, then finds a span that is already being read.
async fn widen(context: &Context, mut watched_ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    let deadline = context.host().now() + WIDEN_TIMEOUT;
    watched_ranges.sort_by(|one, other| one.start.cmp(&other.start));
    let mut widened = Vec::<KeyRange>::new();
    for watched_range in watched_ranges {
        if !widened.last().is_some_and(|last| last.encloses(&watched_range)) {
            let regions = context
                .host()
                .before(deadline, context.client().regions_of(records::stored_range(&watched_range)))
                .await;
            widened.push(regions.and_then(Result::ok).map_or(watched_range, |stored| records::clients_part(&stored)));
        }
    }
    widened
}

/// Runs the reader of a span, and restarts it after each failure.
async fn read(hub: Arc<Hub>, id: SpanId, keys: KeyRange) {
    // Each new reader begins at the present. The streams are then behind the new ring, and fetch the events in between
    // from the stores.
    while let Err(failure) = follow(&hub, id, &keys).await {
        hub.fail(id, failure);
        hub.context.host().sleep(PAUSE).await;
    }
}

async fn follow(hub: &Hub, id: SpanId, keys: &KeyRange) -> Result<(), WatchError> {
    let config = &hub.context.config;
    let options = WatchOptions::default().previous(true);
    let mut watch =
        hub.context.client().watch(config.cluster, records::stored_range(keys), Start::Now, options).await?;
    hub.open(id, revision::of(watch.start()), watch.handle());
    let mut assembly = Assembly::new(config.max_revision_bytes(), true);
    while let Some(batch) = watch.next().await.transpose()? {
        // A wait for a transaction's lock does not count as a lost leader, which would end the streams that require a
        // leader. Their clients would move to another server, which would wait for the same lock (E6).
        let is_heard = matches!(batch.stall, None | Some(Stall::Lock { .. }));
        hub.publish(id, assembly.take(batch), is_heard)?;
    }
    Ok(())
}
