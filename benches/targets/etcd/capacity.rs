//! More keys than etcd takes: both sides are filled, and ours is read back.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tonic::Code;

use super::objects::{self, BATCH};
use super::{Cluster, Layout, words};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::etcd_client::EtcdClient;

const OBJECTS: u64 = 1_000_000;
const VALUE_BYTES: usize = 10_000;
/// A server may be busy for a moment, and etcd's clients then send a put again.
const TRIES: usize = 10;
const PAUSE: Duration = Duration::from_millis(500);

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let Some(objects) = options.size.or(options.large.then_some(OBJECTS)) else {
        report.skipped("ETCD", "10 GB of keys", "needs --large, and 45 GB of disk");
        return Ok(());
    };
    let mut add = |what: &str, figure: f64| report.add("ETCD", what, Spread::of([figure]), Goal::None);

    let (taken, outcome) = fill(&Cluster::etcd(options)?, objects);
    println!("  etcd: {}", outcome.err().unwrap_or_else(|| "no refusal".to_owned()));
    add("GB that etcd takes with its default quota", gigabytes(taken));

    let ours = Cluster::ours(Layout::Default, options)?;
    let began = Instant::now();
    let (taken, outcome) = fill(&ours, objects);
    outcome?;
    add("GB that we take", gigabytes(taken));
    add("MB/s of these puts", gigabytes(taken) * 1e3 / began.elapsed().as_secs_f64());

    let began = Instant::now();
    let mut number = 0;
    let mut wrong = 0;
    let listed = ours.runtime.block_on(objects::list(&ours.clients[0], |pair| {
        wrong += u64::from(pair.key != objects::key(number) || pair.value != objects::value(number, VALUE_BYTES));
        number += 1;
    }))?;
    if listed != objects || wrong > 0 {
        return Err(format!("a list has {listed} of {objects} keys, and {wrong} wrong pairs"));
    }
    add("MB/s of one list of all, each pair compared", gigabytes(listed) * 1e3 / began.elapsed().as_secs_f64());
    add("regions", ours.regions()? as f64);
    Ok(())
}

fn gigabytes(objects: u64) -> f64 {
    objects as f64 * VALUE_BYTES as f64 / 1e9
}

/// Puts objects until the first refusal. Gives the number of those that were acknowledged.
fn fill(cluster: &Cluster, objects: u64) -> (u64, Result<(), String>) {
    let [next, taken] = [0, 0].map(AtomicU64::new);
    let write = async |client: &EtcdClient| {
        loop {
            let first = next.fetch_add(BATCH, Ordering::Relaxed);
            if first >= objects {
                return Ok(());
            }
            let numbers = first..objects.min(first + BATCH);
            for tries in 1.. {
                match objects::put(client, numbers.clone(), VALUE_BYTES).await {
                    Ok(()) => break,
                    Err(status) if status.code() == Code::Unavailable && tries < TRIES => {
                        println!("  a put is sent again: {}", status.message());
                        tokio::time::sleep(PAUSE).await;
                    }
                    Err(status) => return Err(words(status)),
                }
            }
            taken.fetch_add(numbers.end - first, Ordering::Relaxed);
        }
    };
    let outcome = cluster.runtime.block_on(try_join_all(cluster.clients.iter().map(&write)));
    (taken.into_inner(), outcome.map(drop))
}
