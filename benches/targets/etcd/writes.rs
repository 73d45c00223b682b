//! Puts, and the updates of kube-apiserver under watches.
//!
//! Puts and Txns overwrite the keys of an aged cluster. In a new cluster most keys are new, and filters answer the
//! reads of their old versions.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use types::KeyRange;

use super::{Cluster, Layout, Turns, words};
use crate::harness::clients::{self, Client};
use crate::harness::load::{Keys, Load, TIMEOUT};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::sample::Sample;
use crate::harness::wait;
use crate::sides::etcd_client::{self, EtcdClient};
use crate::sides::{key, region_and_number};

const PUTS: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };
/// An aged cluster has so many keys in each "region" of that load, and each key has so many versions.
const AGED_KEYS: u64 = 100_000 / PUTS.regions as u64;
const VERSIONS: u64 = 10;
/// kube-apiserver has one watch for each resource, such as pods.
const WATCHERS: usize = 100;
/// The "regions" of this load are the resources.
const UPDATES: Load = Load { writers: 64, regions: WATCHERS, value_bytes: 1024, rate: None };

pub(super) fn puts(layout: Layout, options: &Options, report: &mut Report) -> Result<(), String> {
    overwrite(layout, 1, options)?.report("puts/s", Sample::rate, Goal::AtLeast(2.1), report);
    Ok(())
}

pub fn hot_puts(options: &Options, report: &mut Report) -> Result<(), String> {
    let turn = |cluster: &Cluster| {
        let writers = Vec::from_iter(cluster.clients.iter().cloned().map(HotWriter));
        clients::run(&cluster.runtime, &writers, cluster.processes(), PUTS, options)
    };
    Turns::take(options, turn)?.report("puts/s of one key", Sample::rate, Goal::AtLeast(1.1), report);
    Ok(())
}

#[derive(Clone)]
struct HotWriter(EtcdClient);

impl Client for HotWriter {
    async fn request(&self, _: Bytes, value: Bytes) -> bool {
        self.0.request("hot".into(), value).await
    }
}

pub(super) fn transactions(layout: Layout, options: &Options, report: &mut Report) -> Result<(), String> {
    overwrite(layout, 5, options)?.report("Txns/s of five keys", Sample::rate, Goal::AtLeast(1.7), report);
    Ok(())
}

/// Ages each cluster, and then measures calls that put so many of its keys.
fn overwrite(layout: Layout, keys: usize, options: &Options) -> Result<Turns, String> {
    Turns::take_with(layout, options, |cluster| {
        age(cluster, options.size.unwrap_or(VERSIONS))?;
        let writers = Vec::from_iter(cluster.clients.iter().cloned().map(|client| Overwriter { client, keys }));
        clients::run(&cluster.runtime, &writers, cluster.processes(), PUTS, options)
    })
}

/// Gives each key so many versions. Each client has its own keys, and one Txn stays within one of our regions.
fn age(cluster: &Cluster, versions: u64) -> Result<(), String> {
    const BATCH: u64 = 125;
    let write = async |(writer, client): (usize, &EtcdClient)| {
        let mut values = Keys::new(PUTS, writer);
        let batches = (0..PUTS.regions).flat_map(|region| (0..AGED_KEYS / BATCH).map(move |batch| (region, batch)));
        let own = batches.skip(writer).step_by(cluster.clients.len());
        for (region, batch) in std::iter::repeat_n(own, versions as usize).flatten() {
            let numbers = batch * BATCH..(batch + 1) * BATCH;
            client.put_all(Vec::from_iter(numbers.map(|number| (key(region, number), values.next().value)))).await?;
        }
        Ok(())
    };
    cluster.runtime.block_on(try_join_all(cluster.clients.iter().enumerate().map(&write))).map(drop).map_err(words)
}

/// Puts keys of an aged cluster. Five keys lie in all quarters of the key space.
#[derive(Clone)]
struct Overwriter {
    client: EtcdClient,
    keys: usize,
}

impl Client for Overwriter {
    async fn request(&self, drawn: Bytes, value: Bytes) -> bool {
        let (first, number) = region_and_number(&drawn);
        let key = |nth: usize| key((first + 3 * nth) % PUTS.regions, number % AGED_KEYS);
        if self.keys == 1 {
            return self.client.put(key(0), value).await.is_ok();
        }
        self.client.put_all(Vec::from_iter((0..self.keys).map(|nth| (key(nth), value.clone())))).await.is_ok()
    }
}

/// Each watcher has a resource of its own.
pub fn updates(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| update(cluster, resource, 1, options))?;
    turns.report("compare-and-puts/s, 100 watchers of a prefix each", Sample::rate, Goal::AtLeast(1.1), report);
    Ok(())
}

/// Each watcher sees each update.
pub fn fan_out(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| update(cluster, |_| "/registry/".to_owned(), WATCHERS, options))?;
    turns.report("compare-and-puts/s, 100 watchers of all keys", Sample::rate, Goal::AtLeast(0.7), report);
    Ok(())
}

fn resource(number: usize) -> String {
    format!("/registry/resource-{number:03}/")
}

/// A turn fails unless each update reaches `audience` watchers.
fn update(
    cluster: &Cluster,
    prefix: fn(usize) -> String,
    audience: usize,
    options: &Options,
) -> Result<Sample, String> {
    let events = Arc::new(AtomicU64::new(0));
    for (watcher, client) in cluster.spread().take(WATCHERS).enumerate() {
        let watch =
            cluster.runtime.block_on(etcd_client::watch(&client, KeyRange::prefix(prefix(watcher)))).map_err(words)?;
        let events = Arc::clone(&events);
        cluster.runtime.spawn(watch.for_each(move |found| {
            events.fetch_add(found.len() as u64, Ordering::Relaxed);
            std::future::ready(())
        }));
    }
    let updates = Arc::new(AtomicU64::new(0));
    let writers = cluster.spread().take(UPDATES.writers).enumerate().map(|(number, client)| Updater {
        client,
        number,
        revisions: (0..UPDATES.regions).map(|_| AtomicI64::new(0)).collect(),
        updates: Arc::clone(&updates),
    });
    let sample = clients::run(&cluster.runtime, &Vec::from_iter(writers), cluster.processes(), UPDATES, options)?;
    let expected = updates.load(Ordering::Relaxed) * audience as u64;
    let late = expected.saturating_sub(events.load(Ordering::Relaxed));
    wait::until("an event for each update", TIMEOUT, || events.load(Ordering::Relaxed) >= expected)?;
    let seen = events.load(Ordering::Relaxed);
    if seen != expected || sample.failures > 0 {
        return Err(format!("{} updates have failed, and {seen} events came in place of {expected}", sample.failures));
    }
    println!("  {expected} events; {late} of them came after the last update");
    Ok(sample)
}

/// A writer with one object of each resource.
#[derive(Clone)]
struct Updater {
    client: EtcdClient,
    number: usize,
    revisions: Arc<[AtomicI64]>,
    updates: Arc<AtomicU64>,
}

impl Client for Updater {
    async fn request(&self, drawn: Bytes, value: Bytes) -> bool {
        let (at, _) = region_and_number(&drawn);
        let key = Bytes::from(format!("{}default/object-{}", resource(at), self.number));
        let before = self.revisions[at].load(Ordering::Relaxed);
        let Some(revision) = etcd_client::compare_and_put(&self.client, key, before, value).await else { return false };
        self.revisions[at].store(revision, Ordering::Relaxed);
        self.updates.fetch_add(1, Ordering::Relaxed);
        true
    }
}
