//! Watches of raw keys, in real and in simulated clusters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use raftyard::testing::{Node, Profile, Scenario};
use raftyard::{Bytes, ColumnFamily, Config, Error, KeyRange, LocalNetwork, Notice, Store, StoreId};
use testkit::wait::until;

const MEMBERS: [StoreId; 3] = [StoreId(1), StoreId(2), StoreId(3)];
const MINUTE: Duration = Duration::from_secs(60);

type Pairs = BTreeMap<Bytes, Bytes>;

fn changed(key: &'static str, value: Option<&'static str>) -> Notice {
    Notice::Changed { key: key.into(), value: value.map(Bytes::from) }
}

/// Runs a program at a member of a simulated cluster with two regions.
fn simulate(program: impl AsyncFnOnce(Node) -> Result<(), Error> + 'static) {
    let play = |cluster: &mut raftyard::testing::Cluster<'_, '_>| {
        cluster.serve()?;
        cluster.on(StoreId(2), |node| async move { program(node).await })
    };
    Scenario::new(1).split_keys(["m"]).run(play).unwrap();
}

#[test]
fn each_kind_of_write_gives_a_notice() {
    simulate(async |node| {
        let raw = node.store().raw();
        let mut watch = raw.watch("b".."y");
        assert_eq!(watch.try_next().await?, Some(Notice::Rescan(KeyRange::new("b", "y"))));
        raw.put("a", "outside").await?;
        raw.family(ColumnFamily::Lock).put("c", "another family").await?;
        raw.put("c", "1").await?;
        assert_eq!(watch.try_next().await?, Some(changed("c", Some("1"))));
        raw.batch().if_absent("x").put("x", "2").commit().await?;
        raw.put("x", "3").await?;
        assert_eq!(watch.try_next().await?, Some(changed("x", Some("3"))));
        raw.delete_range("a".."d").await?;
        while watch.try_next().await? != Some(Notice::Rescan(KeyRange::new("b", "d"))) {}
        raw.delete("e").await?;
        while watch.try_next().await? != Some(changed("e", None)) {}
        raw.watch("y".."b").try_next().await.unwrap_err();
        Ok(())
    });
}

#[test]
fn unread_keys_beyond_the_bound_become_one_rescan() {
    simulate(async |node| {
        let raw = node.store().raw();
        let mut watch = raw.watch(..);
        watch.try_next().await?;
        let key = |number: u32| format!("b{number:03}{}", "k".repeat(4000));
        for first in [0, 300] {
            (first..first + 300).fold(raw.batch(), |batch, number| batch.put(key(number), "v")).commit().await?;
        }
        let Some(Notice::Rescan(range)) = watch.try_next().await? else { panic!("the keys are too many for a list") };
        assert!(range.contains(key(299).as_bytes()) && !range.contains(b"a") && !range.contains(b"c"));
        Ok(())
    });
}

#[test]
fn a_watch_without_a_leader_ends_with_an_error() {
    let play = |cluster: &mut raftyard::testing::Cluster<'_, '_>| {
        cluster.serve()?;
        let mut watch = cluster.on(StoreId(1), |node| async move {
            let mut watch = node.store().raw().watch(..);
            watch.try_next().await.map(|_| watch)
        })?;
        cluster.cut_off(StoreId(1), MINUTE)?;
        let ended = cluster.on(StoreId(1), |_| async move { Ok::<_, Error>(watch.try_next().await) })?;
        assert!(matches!(ended, Err(Error::TimedOut { .. })), "{ended:?}");
        Ok(())
    };
    Scenario::new(1).run(play).unwrap();
}

#[test]
fn a_store_refuses_a_watch_before_polls_take_all_its_calls() {
    let program = |node: Node| async move {
        let raw = node.store().raw();
        let mut watches: Vec<_> = (0..3072).map(|_| raw.watch(..)).collect();
        futures::future::try_join_all(watches.iter_mut().map(|watch| watch.try_next())).await?;
        let refused = raw.watch(..).try_next().await;
        assert!(matches!(refused, Err(Error::TimedOut { .. })), "{refused:?}");
        Ok::<_, Error>(())
    };
    let play = |cluster: &mut raftyard::testing::Cluster<'_, '_>| {
        cluster.serve()?;
        cluster.on(StoreId(1), program)
    };
    Scenario::new(1).stores(1).timeout(Duration::from_secs(1)).run(play).unwrap();
}

/// Keeps a copy of all keys, until the watch ends.
async fn follow(store: &Store, copy: &RefCell<Pairs>) -> Result<(), Error> {
    let mut watch = store.raw().watch(..);
    while let Some(notice) = watch.try_next().await? {
        match notice {
            Notice::Changed { key, value: Some(value) } => drop(copy.borrow_mut().insert(key, value)),
            Notice::Changed { key, value: None } => drop(copy.borrow_mut().remove(&key)),
            Notice::Rescan(range) => {
                let pairs: Pairs = store.raw().scan(range.clone()).stream().try_collect().await?;
                copy.borrow_mut().retain(|key, _| !range.contains(key));
                copy.borrow_mut().extend(pairs);
            }
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn a_program_keeps_its_copies_right_through_faults() {
    let copies: Rc<[RefCell<Pairs>; 3]> = Rc::default();
    let writes = Rc::new(std::cell::Cell::new(true));
    let play = |cluster: &mut raftyard::testing::Cluster<'_, '_>| {
        let kept = Rc::clone(&copies);
        cluster.everywhere(move |node| {
            let kept = Rc::clone(&kept);
            async move {
                while follow(node.store(), &kept[node.id().0 as usize - 1]).await.is_err() {
                    node.sleep(Duration::from_millis(100)).await;
                }
            }
        });
        let goes_on = Rc::clone(&writes);
        cluster.everywhere(move |node| {
            let goes_on = Rc::clone(&goes_on);
            async move {
                while goes_on.get() {
                    let _ = node.store().raw().put([node.random() as u8], node.random().to_be_bytes()).await;
                    node.sleep(Duration::from_millis(50)).await;
                }
            }
        });
        cluster.disturb(Profile::Crash, 5000)?;
        writes.set(false);
        cluster.heal();
        cluster.serve()?;
        cluster.run_for(Duration::from_secs(3))?;
        let scan = |node: Node| node.store().raw().scan(..).stream().try_collect::<Pairs>();
        let data = cluster.on(StoreId(1), scan)?;
        assert!(!data.is_empty());
        cluster.run_until("all copies equal the data", MINUTE, || copies.iter().all(|copy| *copy.borrow() == data))
    };
    Scenario::new(3).split_keys(["m"]).timeout(Duration::from_secs(2)).run(play).unwrap();
}

#[test]
fn a_thread_hears_of_an_expiry_and_of_the_end_of_its_store() {
    let data = tempfile::tempdir().unwrap();
    let network = Arc::new(LocalNetwork::new());
    let config = |id: StoreId| Config::new(id, data.path().join(id.to_string()), network.clone()).members(MEMBERS);
    let stores = MEMBERS.map(|id| Store::open(config(id).expiry().timeout(MINUTE).first_start(true)).unwrap());
    let mut notices = stores[0].raw().watch(..).wait();
    assert_eq!(notices.next().unwrap().unwrap(), Notice::Rescan(KeyRange::all()));
    until("TTL is on", || stores[1].raw().put_for("session", "open", Duration::from_secs(1)).wait());
    // On a busy machine the leader may change, and the key then goes within a rescan.
    let is_gone = |notice: Notice| match notice {
        Notice::Rescan(_) => stores[0].raw().get("session").wait().unwrap().is_none(),
        notice => notice == changed("session", None),
    };
    assert!(notices.any(|notice| is_gone(notice.unwrap())));
    drop(stores);
    assert!(notices.last().unwrap().is_err());
}
