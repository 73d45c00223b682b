//! What every [`Database`] must do. The suite has no clock and no runtime: it waits by watches.

use std::time::Duration;

use futures::future::try_join_all;
use raftyard::watch::{Change, Start, Watch};
use raftyard::{Database, Error, ErrorKind, Table, Ttl, TxnError};
use serde::{Deserialize, Serialize};

pub const SECOND: Duration = Duration::from_secs(1);
/// The clusters have a border here.
pub const BORDER: &str = "m";

pub async fn run(db: Database) -> Result<(), Error> {
    db.ready(60 * SECOND).await?;
    keys(&db).await?;
    transactions(&db).await?;
    tables(&db).await?;
    expiry(&db).await?;
    locks(&db).await?;
    queue(&db).await?;
    db.close().await;
    Ok(())
}

async fn keys(db: &Database) -> Result<(), Error> {
    db.put("a", "1").await?;
    db.put("n", "2").await?;
    assert_eq!(db.get_many(["n", "b", "a"]).await?, [Some("2".into()), None, Some("1".into())]);
    assert_eq!(db.range("a"..="n").count().await?, 2);
    assert_eq!(db.range("a"..="n").limit(1).count().await?, 1);
    assert_eq!((db.ttl("a").await?, db.ttl("b").await?), (Ttl::Forever, Ttl::Absent));
    let before = db.stale_snapshot(Duration::ZERO).await?;
    db.delete_range("a"..="n").await?;
    assert_eq!((db.get("n").await?, before.range("a"..="n").count().await?), (None, 2));
    // Too large for the shared stream.
    let large = vec![7; 1 << 17];
    db.put("n", &large).await?;
    assert_eq!(db.get("n").await?.unwrap(), large);
    Ok(db.delete("n").await?)
}

async fn transactions(db: &Database) -> Result<(), Error> {
    let [first, second] = [db.begin(Default::default()).await?, db.begin(Default::default()).await?];
    for (txn, key) in [(&first, "a"), (&second, "n")] {
        assert_eq!(txn.range("a"..="n").count().await?, 0);
        txn.put(key, "on call");
    }
    first.commit().await?;
    let skew = Error::from(second.commit().await.unwrap_err());
    assert!(skew.kind() == ErrorKind::Conflict && skew.is_retryable(), "{skew}");
    let left = db.transact(async |txn| {
        txn.put("n", "own");
        txn.delete_range("a"..="n").await?;
        txn.range("a"..="n").count().await
    });
    assert_eq!((left.await?, db.get("a").await?), (0, None));
    let backwards = db.watch("b".."a", Start::Now, Default::default()).await.unwrap_err();
    assert_eq!((backwards.code(), ErrorKind::Invalid), {
        let error = Error::from(backwards);
        (error.code(), error.kind())
    });
    Ok(())
}

async fn tables(db: &Database) -> Result<(), Error> {
    #[derive(Serialize, Deserialize)]
    struct User {
        name: String,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct GrownUser {
        name: String,
        mail: Option<String>,
    }
    const USERS: Table<(String, u64), User> = Table::json("users");
    const GROWN: Table<(String, u64), GrownUser> = Table::json("users");
    let insert = || {
        db.transact(async |txn| {
            USERS.insert(&txn, ("shop", 7), User { name: "Ann".into() });
            Ok(())
        })
    };
    insert().await?;
    let twice = insert().await.unwrap_err();
    assert!(twice.to_string().starts_with(r#"key users("shop", 7) exists"#) && !twice.is_retryable(), "{twice}");
    let ann = GrownUser { name: "Ann".into(), mail: None };
    assert_eq!(GROWN.get_many(db, [("shop", 8), ("shop", 7)]).await?, [None, Some(ann)]);
    db.delete_range(USERS).await?;
    assert_eq!(db.range(GROWN).count().await?, 0);
    Ok(())
}

pub async fn next_delete<K, V>(watch: &mut Watch<K, V>) -> Result<Change<K, V>, TxnError> {
    loop {
        if let Some(delete) = watch.next().await.unwrap()?.changes.into_iter().find(|change| change.value.is_none()) {
            return Ok(delete);
        }
    }
}

async fn expiry(db: &Database) -> Result<(), Error> {
    const HITS: Table<(), u64> = Table::json("hits");
    let mut rows = db.watch(HITS, Start::Now, Default::default()).await?;
    let mut index = db.watch("x".., Start::Now, Default::default()).await?;
    db.transact(async |txn| {
        HITS.put_for(&txn, (), 0, SECOND).await?;
        txn.put_for("x", "", SECOND).await
    })
    .await?;
    assert_eq!(next_delete(&mut rows).await?.commit, next_delete(&mut index).await?.commit);

    let lease = db.lease(600 * SECOND).await?;
    db.transact(async |txn| {
        HITS.put_leased(&txn, (), 0, &lease).await?;
        txn.put_leased("x", "", &lease).await
    })
    .await?;
    try_join_all((0..4).map(|_| {
        db.transact(async |txn| {
            HITS.add(&txn, (), 1);
            Ok(())
        })
    }))
    .await?;
    db.put("x", "").await?;
    assert!(matches!(db.ttl(HITS.key(())).await?, Ttl::Left(left) if left > 500 * SECOND));
    assert_eq!((HITS.get(db, ()).await?, db.ttl("x").await?), (Some(4), Ttl::Forever));
    assert!(db.leases().list(None, 9).await?.contains(&lease.id()));
    assert!(db.leases().get(&lease)?.revoke().await?);
    assert_eq!((HITS.get(db, ()).await?, db.get("x").await?), (None, Some("".into())));
    Ok(())
}

async fn locks(db: &Database) -> Result<(), Error> {
    let first = db.lock("report", 60 * SECOND).await?;
    let token = first.token();
    assert!(db.try_lock("report", 60 * SECOND).await?.is_none());
    drop(first);
    let second = db.lock("report", 60 * SECOND).await?;
    assert!(second.token() > token);
    assert!(matches!(db.transact(async |txn| txn.guard(token).await).await, Err(TxnError::LeaseEnded { .. })));
    second.release().await?;
    Ok(())
}

async fn queue(db: &Database) -> Result<(), Error> {
    const JOBS: Table<u64, String> = Table::new("jobs");
    let queue = db.consumer(JOBS)?;
    let lease = db.lease(600 * SECOND).await?;
    db.transact(async |txn| {
        JOBS.put(&txn, 1, "tea");
        Ok(())
    })
    .await?;
    queue.take(async |txn, id, _| JOBS.reserve(&txn, id, &lease).await).await?;
    let again = queue.take(async |txn, id, job| {
        JOBS.delete(&txn, id);
        Ok(job)
    });
    assert_eq!(futures::try_join!(again, lease.revoke())?.0, "tea");
    Ok(())
}
