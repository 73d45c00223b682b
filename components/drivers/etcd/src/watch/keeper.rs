//! The tasks of a hub: one chooses the spans (E18), and one reads each span. They run while the front has watches.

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
/// How often old pages and spans go, and the fetches of watchers that have left.
const UPKEEP_PERIOD: Duration = Duration::from_secs(1);
/// The search for the borders of regions takes at most so long. Borders only save work.
const WIDEN_TIMEOUT: Duration = Duration::from_secs(1);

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
        let (bell, rung) = oneshot::channel();
        let (mut ranges, wishes) = hub.survey(shrinks, bell);
        ranges.extend(widen(&hub.context, wishes).await);
        let Some(new) = hub.replace(cut(ranges, most)) else { return };
        let is_changed = !new.is_empty();
        for NewSpan { id, keys, ended } in new {
            host.spawn(unless(ended, read(Arc::clone(&hub), id, keys)).map(drop));
        }
        hub.pages.expire();
        hub.queue.lock().prune();
        metrics.watch_delay.set(hub.delay().0.as_secs() as i64);
        // A wish that has come meanwhile may have counted on a span that is replaced now.
        if !is_changed {
            host.before(now + UPKEEP_PERIOD.min(period), rung).await;
        }
    }
}

/// Moves the bounds out to the borders of regions. The next watch there, as of a lock's next waiter, then finds a ring.
async fn widen(context: &Context, mut wishes: Vec<KeyRange>) -> Vec<KeyRange> {
    let deadline = context.host().now() + WIDEN_TIMEOUT;
    wishes.sort_by(|one, other| one.start.cmp(&other.start));
    let mut widened = Vec::<KeyRange>::new();
    for wish in wishes {
        if !widened.last().is_some_and(|last| last.encloses(&wish)) {
            let regions =
                context.host().before(deadline, context.client().regions_of(records::stored_range(&wish))).await;
            widened.push(regions.and_then(Result::ok).map_or(wish, |stored| records::clients_part(&stored)));
        }
    }
    widened
}

async fn read(hub: Arc<Hub>, id: SpanId, keys: KeyRange) {
    // Each new reader begins at the present. The streams then are behind the ring, and fetch the events in between.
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
        // E6: a long lock is no lost leader. Another server would wait for it too.
        let is_heard = matches!(batch.stall, None | Some(Stall::Lock { .. }));
        hub.publish(id, assembly.take(batch), is_heard)?;
    }
    Ok(())
}
