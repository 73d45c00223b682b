//! LEASES: how late a key lease ends, as a watch of its key sees it.
//!
//! The time runs from the grant's call, so it includes the grant, the reaper's revoke, and the way of the delete to the
//! watch.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use embed::watch::{Start, WatchOptions};
use embed::{Config, LocalNetwork, Store};
use futures::executor::block_on;
use futures::future::try_join;
use types::{KeyRange, StoreId};

use super::turns::directory;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;

const TTL: Duration = Duration::from_secs(2);
/// The leases of a turn. They are granted one after the other.
const LEASES: u64 = 500;

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns: Result<Vec<_>, _> = (0..options.rounds).map(|_| turn(options)).collect();
    let turns = turns.map_err(|error| error.to_string())?;
    let at = |percent: usize| Spread::of(turns.iter().map(|late| late[(late.len() - 1) * percent / 100]));
    report.add("LEASES", "lateness of a lease's end in s, p99", at(99), Goal::AtMost(0.5));
    report.add("", "its median", at(50), Goal::None);
    report.add("", "its least value", at(0), Goal::AtLeast(0.0));
    Ok(())
}

/// The lateness of each lease in seconds, the smallest first.
fn turn(options: &Options) -> Result<Vec<f64>, Box<dyn Error>> {
    let directory = directory(options)?;
    let network = Arc::new(LocalNetwork::new());
    let members = (1..=REPLICAS as u64).map(StoreId);
    let open = |id: StoreId| {
        let config = Config::new(id, directory.path().join(id.to_string()), network.clone()).members(members.clone());
        Store::open(config.transactions().leases("leases/").timeout(Duration::from_secs(60)).first_start(true))
    };
    let stores = members.clone().map(open).collect::<Result<Vec<_>, _>>()?;
    let count = options.size.unwrap_or(LEASES).max(1);
    let mut watch = stores[1].watch(KeyRange::prefix("keys/"), Start::Now, WatchOptions::default()).wait()?;
    let grant = async {
        let mut ends = BTreeMap::new();
        for number in 0..count {
            let key = &Bytes::from(format!("keys/{number}"));
            ends.insert(key.clone(), Instant::now() + TTL);
            let lease = &stores[0].lease(TTL).await?;
            stores[0].transact(|txn| async move { txn.put_leased(key, [7; 256], lease).await }).await?;
        }
        Ok::<_, Box<dyn Error>>(ends)
    };
    let follow = async {
        let deadline = Instant::now() + Duration::from_secs(300);
        let mut deletes = Vec::new();
        while deletes.len() < count as usize {
            let batch = watch.next().await.filter(|_| Instant::now() < deadline).ok_or("some leases do not end")??;
            let deleted = batch.changes.into_iter().filter(|change| change.value.is_none());
            deletes.extend(deleted.map(|change| (change.key, Instant::now())));
        }
        Ok(deletes)
    };
    let (ends, deletes) = block_on(try_join(grant, follow))?;
    let late = |(key, at): &(Bytes, Instant)| (*at - ends[key]).as_secs_f64() - (ends[key] - *at).as_secs_f64();
    let mut lateness: Vec<f64> = deletes.iter().map(late).collect();
    lateness.sort_by(f64::total_cmp);
    Ok(lateness)
}
