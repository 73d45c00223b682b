//! Two services on raw batches stay right under faults and splits: the job queue of the guide, and rows with an index.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::TryStreamExt;
use raftyard::testing::{Cluster, Node, Profile, Scenario};
use raftyard::{Bytes, Error, RawKv, StoreId};

use crate::jobs;

/// Repeats a step at all stores, with and without faults, while regions split and move. Gives the pairs at the end.
fn play(
    scenario: &Scenario,
    step: impl AsyncFn(&Node) -> Result<(), Error> + 'static,
) -> Result<BTreeMap<Bytes, Bytes>, String> {
    let (step, is_over, mut pairs) = (Rc::new(step), Rc::new(Cell::new(false)), BTreeMap::new());
    let failed = Rc::new(RefCell::new(Ok(())));
    let shared = (step, Rc::clone(&is_over), Rc::clone(&failed));
    let play = |cluster: &mut Cluster<'_, '_>| {
        cluster.everywhere(move |node| {
            let (step, is_over, failed) = shared.clone();
            async move {
                while !is_over.get() {
                    if let Err(error @ Error::AcrossRegions { .. }) = step(&node).await {
                        *failed.borrow_mut() = Err(error.to_string());
                    }
                    node.sleep(Duration::from_millis(node.random() % 200)).await;
                }
            }
        });
        cluster.let_regions_move();
        cluster.disturb(Profile::Calm, 6_000)?;
        cluster.disturb(Profile::Everything, 10_000)?;
        is_over.set(true);
        cluster.heal();
        cluster.serve()?;
        // The last steps end.
        cluster.run_for(Duration::from_secs(10))?;
        pairs = cluster.on(cluster.living()[0], |node| node.store().raw().scan(..).stream().try_collect())?;
        failed.replace(Ok(()))
    };
    scenario.clone().timeout(Duration::from_secs(2)).run(play).map_err(|failure| failure.to_string())?;
    Ok(pairs)
}

#[test]
fn a_paused_worker_does_not_overwrite_its_successor() {
    let story = async |node: Node| {
        let kv = node.store().raw();
        assert_eq!(jobs::serve(&kv, "add tea boil water", 0).await?, "added: true");
        let paused = jobs::take(&kv, 0).await?.unwrap();
        assert_eq!(jobs::serve(&kv, "work", 29).await?, "no job");
        assert_eq!(jobs::serve(&kv, "work", 30).await?, "tea finished: true");
        assert!(!jobs::finish(&kv, &paused, b"late").await?);
        assert_eq!(jobs::serve(&kv, "show tea", 31).await?, "done: BOIL WATER");
        assert!(!jobs::add(&kv, "tea", "again").await?);
        Ok::<_, Error>(())
    };
    Scenario::new(1).run(|cluster| cluster.on(StoreId(2), story)).unwrap();
}

#[test]
fn each_job_gets_one_result_under_faults() {
    #[derive(Default)]
    struct Seen {
        now: u64,
        added: Vec<String>,
        finished: Vec<(String, [u8; 8])>,
        taken_over: usize,
    }
    for scenario in [Scenario::new(1), Scenario::new(2), Scenario::new(3).stores(4).replicas(3)] {
        let seen = Rc::<RefCell<Seen>>::default();
        let notes = Rc::clone(&seen);
        let step = async move |node: &Node| {
            let (kv, name, result) =
                (node.store().raw(), format!("{:05}", notes.borrow().now), node.random().to_be_bytes());
            if jobs::add(&kv, &name, "work").await? {
                notes.borrow_mut().added.push(name);
            }
            // A lease lasts for two steps of other workers.
            notes.borrow_mut().now += 15;
            let now = notes.borrow().now;
            let Some(job) = jobs::take(&kv, now).await? else { return Ok(()) };
            node.sleep(Duration::from_millis(node.random() % 200)).await;
            match jobs::finish(&kv, &job, &result).await? {
                true => notes.borrow_mut().finished.push((job.name, result)),
                false => notes.borrow_mut().taken_over += 1,
            }
            Ok(())
        };
        let (pairs, seen) = (play(&scenario.keep_together("jobs/"), step).unwrap(), seen.take());
        let value = |part: &str, name: &str| pairs.get(format!("jobs/{part}/{name}").as_bytes());
        println!("{} jobs finished, {} taken over", seen.finished.len(), seen.taken_over);
        assert!(!seen.finished.is_empty() && seen.taken_over > 0);
        for (name, result) in &seen.finished {
            assert_eq!((&value("done", name).unwrap()[..], value("lease", name)), (&result[..], None), "{name}");
        }
        for name in &seen.added {
            assert_ne!(value("open", name).is_some(), value("done", name).is_some(), "{name}");
        }
    }
}

/// Gives a user an address that no other user of the shop has. The row and its entry in the index name each other.
async fn set_email(kv: &RawKv, shop: u64, user: u64, email: u64) -> Result<(), Error> {
    let (row, entry) = (format!("shop/{shop}/user/{user}"), format!("shop/{shop}/email/{email}"));
    let old = kv.get(&row).await?;
    let batch = kv.batch().if_still(&row, old.as_ref()).if_absent(&entry).put(&row, &entry).put(&entry, &row);
    old.iter().fold(batch, |batch, old| batch.delete(old)).commit().await
}

#[test]
fn a_row_and_its_index_stay_together_under_faults() {
    let step = async |node: &Node| {
        set_email(&node.store().raw(), node.random() % 3, node.random() % 4, node.random() % 8).await
    };
    // The same seed with and without the rule.
    let is_parted = |seed: &u64| play(&Scenario::new(*seed), step).is_err_and(|error| error.contains("lie in regions"));
    let seed = (0..20).find(is_parted).expect("without a rule, a split parts a row from its index");
    for scenario in [Scenario::new(seed), Scenario::new(seed).stores(4).replicas(3)] {
        let pairs = play(&scenario.keep_each_together("shop/", b'/'), step).unwrap();
        assert!(pairs.len() >= 12, "{pairs:?}");
        assert!(pairs.iter().all(|(key, other)| pairs.get(other) == Some(key)), "{pairs:?}");
    }
}
