//! R10: linearizable reads at the leader against plain reads of the same RocksDB.
//!
//! All keys exist and are in the cache. So the engine is as fast as it can be, and the store's own work weighs most.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use runtime::spawn::{Spawner, ThreadSpawner};
use types::ColumnFamily;
use types::seed::Rng;

use super::turns::directory;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::cluster::Cluster;
use crate::sides::key;

const REGIONS: usize = 16;
const VALUE_BYTES: usize = 256;
/// Keys of each region, and threads that read them.
const KEYS: u64 = 8192;
const THREADS: u64 = 2;

fn all_keys() -> impl Iterator<Item = (usize, Bytes)> {
    (0..KEYS).flat_map(|number| (0..REGIONS).map(move |region| (region, key(region, number))))
}

fn value() -> Bytes {
    Bytes::from(vec![b'v'; VALUE_BYTES])
}

/// Measures the reads of embedded stores.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let directory = directory(options)?;
    let cluster = Cluster::open(directory.path(), REGIONS)?;
    let puts = stream::iter(all_keys()).map(|(region, key)| cluster.leader(region).put(key, value()));
    futures::executor::block_on(puts.buffer_unordered(256).try_collect::<()>()).map_err(|error| error.to_string())?;
    cluster.flush()?;
    let (mut ratios, mut rates) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        let ours = rate(&cluster, options, |store, key| store.get(key).wait().ok()?)?;
        let raw = rate(&cluster, options, |store, key| {
            store.handle().engines().state.get(ColumnFamily::Default.into(), &key).ok()?
        })?;
        println!("  round {round}: {ours:.0} reads/s, raw {raw:.0}");
        ratios.push(ours / raw);
        rates.push(ours);
    }
    report.add("R10", "linearizable reads/s ÷ raw, 2 threads", Spread::of(ratios), Goal::AtLeast(0.7));
    report.add("", "our reads/s", Spread::of(rates), Goal::None);
    Ok(())
}

/// Reads a second, of keys drawn at random, each at the store that leads its region.
fn rate(
    cluster: &Arc<Cluster>,
    options: &Options,
    get: fn(&embed::Store, Bytes) -> Option<Bytes>,
) -> Result<f64, String> {
    const BETWEEN_LOOKS: u64 = 256;
    let (sender, rates) = channel();
    for thread in 0..THREADS {
        let (cluster, sender, times) = (Arc::clone(cluster), sender.clone(), [options.warm_up, options.measured]);
        let work = move || {
            let mut rng = Rng::new(thread);
            let [_, measured] = times.map(|time| {
                let (began, mut reads) = (Instant::now(), 0);
                while began.elapsed() < time {
                    for _ in 0..BETWEEN_LOOKS {
                        let region = rng.below(REGIONS as u64) as usize;
                        get(cluster.leader(region), key(region, rng.below(KEYS)))?;
                    }
                    reads += BETWEEN_LOOKS;
                }
                Some(reads as f64 / began.elapsed().as_secs_f64())
            });
            drop(cluster);
            // The receiver is gone only after another thread has failed.
            let _ = sender.send(measured);
        };
        drop(ThreadSpawner.spawn(&format!("readers-{thread}"), Box::new(work)).map_err(|error| error.to_string())?);
    }
    drop(sender);
    rates.iter().sum::<Option<f64>>().ok_or_else(|| "a read failed, or found no value".to_owned())
}
