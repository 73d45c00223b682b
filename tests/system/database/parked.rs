//! A program may stop polling any future or stream of a connection, and keep it. Its other calls go on.

use std::sync::atomic::{AtomicUsize, Ordering};

use client::admin::{AdminClient, Watch};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use raftyard::watch::{Hold, Start};
use raftyard::{Database, Error, KeyRange, connect};
use testkit::park::ends_within;
use tokio::time::timeout;

use super::connections::shape;
use super::suite::SECOND;
use crate::support::{Cluster, ClusterShape, run};

type Call = fn(Database, String) -> LocalBoxFuture<'static, Result<(), Error>>;

/// Each call gets a key of its own, because a resting transaction rightly keeps its locks.
macro_rules! calls {
    (|$db:ident, $key:ident| $($call:expr),+ $(,)?) => {
        [$((stringify!($call), (|$db: Database, $key: String| {
            async move {
                let _may_be_unused = &$key;
                let _answer = $call;
                Ok(())
            }
            .boxed_local()
        }) as Call)),+]
    };
}

fn only(key: &str) -> KeyRange {
    KeyRange::prefix(format!("{key}/"))
}

/// Calls in both regions, at the coordinator, and for a lease.
async fn other_calls(db: &Database) -> Result<(), Error> {
    db.get_many(["a", "z"]).await?;
    db.transact(async |txn| {
        txn.put("a", "1");
        txn.add("z", 1);
        Ok(())
    })
    .await?;
    db.lease(60 * SECOND).await?.revoke().await?;
    Ok(())
}

#[test]
fn each_call_may_rest_after_each_poll() {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let minute = || 60 * SECOND;
    let calls = calls!(
        |db, key| db.ready(60 * SECOND).await?,
        db.get(&key).await?,
        db.get_many([&key, "b"]).await?,
        db.ttl(&key).await?,
        db.put(&key, "1").await?,
        db.put(&key, vec![7; 1 << 17]).await?,
        db.put_for(&key, "1", 60 * SECOND).await?,
        db.add(&key, 1).await?,
        db.delete(&key).await?,
        db.delete_range(only(&key)).await?,
        db.range("l".."n").stream().next().await.transpose()?,
        db.range("l".."n").reverse().all().await?,
        db.range("l".."n").count().await?,
        db.stale_snapshot(SECOND).await?.get(&key).await?,
        db.transact(async |txn| {
            txn.get_for_update(&key).await?;
            txn.range(only(&key)).first().await?;
            txn.put(format!("b{key}"), "in the other region");
            Ok(())
        })
        .await?,
        db.watch(only(&key), Start::Snapshot, Default::default()).await?.next().await.transpose()?,
        db.set_hold(Hold::new(&key).lasting(60 * SECOND), db.stale_snapshot(SECOND).await?.timestamp()).await?,
        db.remove_hold(&key).await?,
        db.lease(60 * SECOND).await?.keep().await?,
        db.leases().list(None, 9).await?,
        db.lock(&key, 60 * SECOND).await?.release().await?,
        db.try_lock(&key, 60 * SECOND).await?,
        db.election(&key)?.campaign("me", 60 * SECOND).await?,
        db.election(&key)?.observe().changed().await?,
        {
            db.put(format!("{key}/job"), "1").await?;
            let queue = db.consumer(only(&key))?;
            let take = queue.take(async |txn, job, _| {
                txn.delete(job);
                Ok(())
            });
            take.await?
        },
        db.close().await,
    );
    run(async {
        let cluster = Cluster::start(ClusterShape { stores: 1, ..shape() }).await;
        for (name, call) in calls {
            for polls in 1.. {
                // A connection that knows no region yet.
                let db = connect(cluster.endpoints()).await.unwrap();
                let mut outcome = Ok(());
                let key = format!("p{}", NEXT.fetch_add(1, Ordering::Relaxed));
                let mut parked = Box::pin(async { outcome = call(db.clone(), key).await });
                if ends_within(polls, parked.as_mut()).await {
                    drop(parked);
                    outcome.unwrap_or_else(|error| panic!("{name}: {error}"));
                    break;
                }
                let others = timeout(minute(), other_calls(&db)).await;
                assert!(matches!(others, Ok(Ok(()))), "{name} rests after {polls} polls: {others:?}");
            }
        }

        // The question runs in a task of its own. On a busy machine, that task may end within the caller's first poll.
        for _ in 0..10 {
            let watch = Watch::new(&AdminClient::new(cluster.endpoints(), minute()), Vec::new);
            let mut parked = Box::pin(watch.overview());
            if !ends_within(1, parked.as_mut()).await {
                timeout(minute(), watch.overview()).await.expect("a resting question for health delays no other one");
                return;
            }
        }
        panic!("no question for health has rested");
    });
}
