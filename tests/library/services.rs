//! A service on raw batches stays right under faults and splits: rows with an index.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::TryStreamExt;
use raftyard::testing::{Cluster, Node, Profile, Scenario};
use raftyard::{Bytes, Error, RawKv};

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
    let mut parted = None;
    for seed in 0..20 {
        if play(&Scenario::new(seed), step).is_err_and(|error| error.contains("lie in regions")) {
            parted = Some(seed);
            break;
        }
    }
    let seed = parted.expect("without a rule, a split parts a row from its index");
    for scenario in [Scenario::new(seed), Scenario::new(seed).stores(4).replicas(3)] {
        let pairs = play(&scenario.keep_each_together("shop/", b'/'), step).unwrap();
        assert!(pairs.len() >= 12, "{pairs:?}");
        assert!(pairs.iter().all(|(key, other)| pairs.get(other) == Some(key)), "{pairs:?}");
    }
}
