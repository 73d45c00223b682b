//! Our own clients as users (J12 to J14).

use client::{PdClient, PdConfig, PdError};
use proto::kvrpcpb::{BatchRollbackRequest, Context, Mutation, PrewriteRequest};
use proto::tikvpb::tikv_client::TikvClient;
use raftyard::watch::Start;
use raftyard::{ConnectOptions, Database, ErrorKind, KeyRange, Ttl, TxnError, connect_with};
use rights::Right::{Read, ReadWrite};
use rights::{Change, DENIED, HOLD, Scope};

use super::{Guarded, STORE, prefix, transactional};
use crate::database::suite::{self, SECOND, next_delete};
use crate::support::run;
use crate::support::wait::until;

pub(super) async fn connect(guarded: &Guarded, name: &str, space: Option<&str>) -> Result<Database, TxnError> {
    let security = guarded.security(name);
    let lease_space = space.map(str::to_owned);
    let options = ConnectOptions { security, lease_space, timeout: 60 * SECOND, ..Default::default() };
    connect_with([guarded.address(0)], options).await
}

#[track_caller]
fn assert_denied<T>(outcome: Result<T, TxnError>, part: &str) {
    let error = outcome.map(drop).unwrap_err();
    let text = error.to_string();
    assert!(error.kind() == ErrorKind::Denied && text.starts_with(DENIED) && text.contains(part), "{error:?}");
}

#[test]
fn a_database_works_within_its_rights_and_is_denied_beyond() {
    run(async {
        // The suite counts the keys of a range that encloses those of the etcd port.
        let guarded = Guarded::start_placed(transactional(1), |mut process, _| {
            process.unset("ETCD__ADDR");
            process
        })
        .await;
        let space = |name: &str| (ReadWrite, Scope::Leases(name.to_owned()));
        guarded.user_with("wide", &[(ReadWrite, Scope::All), space("default")]).await;
        guarded.user_with("shop", &[(ReadWrite, prefix("shop/")), (Read, prefix("tax/")), space("shop")]).await;
        guarded.user_with("saver", &[(Read, prefix("shop/"))]).await;
        let wide = connect(&guarded, "wide", None).await.unwrap();
        let shop = connect(&guarded, "shop", Some("shop")).await.unwrap();
        let locks = [wide.lock("one", 600 * SECOND).await.unwrap(), shop.lock("one", 600 * SECOND).await.unwrap()];

        guarded.enable().await;
        for (lock, (name, space)) in locks.into_iter().zip([("wide", "default"), ("shop", "shop")]) {
            let later = connect(&guarded, name, Some(space)).await.unwrap();
            assert!(later.try_lock("one", 600 * SECOND).await.unwrap().is_none(), "{space}");
            lock.lease().keep_alive().await.unwrap();
            assert!(lock.release().await.unwrap());
        }
        let (whole, narrow) = tokio::join!(suite::run(wide), within_a_prefix(&shop));
        whole.unwrap();
        narrow.unwrap();
        a_watch_passes_a_foreign_transaction(&guarded, &shop).await;
        backups(&guarded, &shop).await;
        strangers(&guarded).await;
        beyond(&guarded, &shop).await.unwrap();
    });
}

async fn within_a_prefix(db: &Database) -> Result<(), TxnError> {
    db.ready(60 * SECOND).await?;
    let mut watch = db.watch(KeyRange::prefix("shop/short"), Start::Snapshot, Default::default()).await?;
    db.put_for("shop/short", "v", SECOND).await?;
    let lease = db.lease(600 * SECOND).await?;
    db.transact(async |txn| {
        txn.get("tax/rate").await?;
        txn.put("shop/jobs/1", "tea");
        txn.put_leased("shop/leased", "v", &lease).await
    })
    .await?;
    assert!(matches!(db.ttl("shop/leased").await?, Ttl::Left(_)));
    db.consumer(KeyRange::prefix("shop/jobs/"))?.take(async |txn, key, _| txn.reserve(key, &lease).await).await?;
    assert!(lease.revoke().await?);
    let stale = db.stale_snapshot(std::time::Duration::ZERO).await?;
    assert_eq!(stale.get_many(["shop/jobs/1", "shop/leased"]).await?, [Some("tea".into()), None]);
    next_delete(&mut watch).await?;
    db.delete_range(KeyRange::prefix("shop/")).await
}

/// J10.
async fn a_watch_passes_a_foreign_transaction(guarded: &Guarded, db: &Database) {
    let client = db.client().unwrap();
    let mut watch = db.watch(KeyRange::prefix("tax/"), Start::Now, Default::default()).await.unwrap();
    let region = guarded.cluster.route(b"tax/").await.0.descriptor;
    let context = Context { region_id: region.id.0, region_epoch: Some(region.epoch.into()), ..Default::default() };
    let keys = ["tax/a", "tax/b"].map(bytes::Bytes::from);
    let start_version = client.timestamp().await.unwrap().0;
    let prewrite = PrewriteRequest {
        context: Some(context.clone()),
        mutations: keys.clone().map(|key| Mutation { key, value: "v".into(), ..Default::default() }).into(),
        primary_lock: keys[0].clone(),
        start_version,
        min_commit_ts: start_version + 1,
        lock_ttl: 3_600_000,
        ..Default::default()
    };
    let root = || TikvClient::new(guarded.channel(STORE, guarded.address(0)));
    let locked = root().kv_prewrite(prewrite).await.unwrap().into_inner();
    assert!(locked.errors.is_empty() && locked.region_error.is_none(), "{locked:?}");

    let later = client.timestamp().await.unwrap();
    watch.handle().want(later);
    let passes = async { while watch.next().await.unwrap().unwrap().resolved < Some(later) {} };
    tokio::time::timeout(60 * SECOND, passes).await.expect("the store pushes the transaction");
    let rollback =
        BatchRollbackRequest { context: Some(context), keys: keys.into(), start_version, ..Default::default() };
    root().kv_batch_rollback(rollback).await.unwrap();
}

async fn backups(guarded: &Guarded, db: &Database) {
    let [all, part, log] = ["all", "part", "log"].map(|name| guarded.dir.path().join(name).display().to_string());
    db.put_for("shop/short", "v", SECOND).await.unwrap();
    guarded.ctl(STORE, &["backup", "create", &all]).unwrap();
    guarded.ctl(STORE, &["backup", "restore", &all, "--replace", "--yes"]).unwrap();

    guarded.ctl("saver", &["backup", "create", &part, "--prefix", "shop/"]).unwrap();
    assert!(guarded.ctl("saver", &["export"]).unwrap_err().contains(DENIED));
    let follow = || guarded.ctl("saver", &["backup", "follow", &log, "--once", "--prefix", "shop/"]);
    assert!(follow().unwrap_err().contains(HOLD));
    guarded.change(Change::GrantRole { user: "saver".to_owned(), role: HOLD.to_owned() }).await;
    follow().unwrap();

    let is_gone = async || match db.get("shop/short").await {
        Ok(None) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("the restored key expires", is_gone).await;
}

async fn strangers(guarded: &Guarded) {
    assert_denied(connect(guarded, "nobody", None).await, "has no user");
    let unknown = connect(guarded, "shop", Some("shoe")).await.unwrap_err();
    assert!(unknown.kind() == ErrorKind::Invalid && unknown.to_string().contains("--leases"), "{unknown}");

    let security = guarded.security("nobody");
    let base = PdConfig::new([guarded.address(0)]);
    let of_store = PdConfig { security, retries_denials: true, request_timeout: SECOND / 10, ..base };
    assert!(matches!(PdClient::connect(of_store, observe::discard_logger()).await, Err(PdError::Unreachable { .. })));
}

async fn beyond(guarded: &Guarded, db: &Database) -> Result<(), TxnError> {
    assert_denied(db.get("other").await, "may not read");
    assert_denied(db.range("shop/"..).count().await, "may not read");
    assert_denied(db.put("tax/rate", "0").await, "may not write");
    assert_denied(db.put_for("tax/rate", "0", SECOND).await, "may not write");

    let without_space = connect(guarded, "shop", None).await?;
    without_space.add("shop/hits", 1).await?;
    assert_eq!(without_space.ttl("shop/hits").await?, Ttl::Forever);
    assert_denied(without_space.lock("one", SECOND).await, "--leases");

    let mut watch = db.watch(KeyRange::prefix("tax/"), Start::Now, Default::default()).await?;
    watch.next().await.unwrap()?;
    guarded.revoke("shop", prefix("tax/")).await;
    assert_denied(next_delete(&mut watch).await, "may not read");
    assert!(watch.next().await.is_none());

    // Its stream of timestamps is open.
    guarded.change(Change::DeleteUser { user: "shop".to_owned() }).await;
    assert_denied(db.ready(60 * SECOND).await, "has no user");
    Ok(())
}
