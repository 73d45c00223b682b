//! Gets, lists in pages, and counts.

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;

use super::objects::{self, BATCH};
use super::{Cluster, Layout, Turns, words};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::sample::Sample;
use crate::sides::etcd_client::EtcdClient;
use crate::sides::region_and_number;

const OBJECTS: u64 = 10_000;
const VALUE_BYTES: usize = 1024;

pub fn gets(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| read(cluster, Getter::<false>, 64, options))?;
    turns.report("gets/s", Sample::rate, Goal::AtLeast(1.0), report);
    Ok(())
}

pub fn serializable_gets(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take_with(Layout::LocalReads, options, |cluster| read(cluster, Getter::<true>, 64, options))?;
    turns.report("serializable gets/s", Sample::rate, Goal::AtLeast(0.9), report);
    Ok(())
}

pub fn lists(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| read(cluster, Lister, 3, options))?;
    turns.report("lists/s of 10,000 keys in pages", Sample::rate, Goal::AtLeast(1.1), report);
    Ok(())
}

pub fn counts(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| read(cluster, Counter, 3, options))?;
    turns.report("counts/s of 10,000 keys", Sample::rate, Goal::AtLeast(0.5), report);
    Ok(())
}

fn read<C: Client>(
    cluster: &Cluster,
    reader: fn(EtcdClient) -> C,
    readers: usize,
    options: &Options,
) -> Result<Sample, String> {
    for first in (0..OBJECTS).step_by(BATCH as usize) {
        let put = objects::put(&cluster.clients[0], first..first + BATCH, VALUE_BYTES);
        cluster.runtime.block_on(put).map_err(words)?;
    }
    let load = Load { writers: readers, regions: 1, value_bytes: 0, rate: None };
    let readers = Vec::from_iter(cluster.spread().take(readers).map(reader));
    clients::run(&cluster.runtime, &readers, cluster.processes(), load, options)
}

#[derive(Clone)]
struct Getter<const IS_SERIALIZABLE: bool>(EtcdClient);

impl<const IS_SERIALIZABLE: bool> Client for Getter<IS_SERIALIZABLE> {
    async fn request(&self, drawn: Bytes, _: Bytes) -> bool {
        let (_, number) = region_and_number(&drawn);
        let request = RangeRequest {
            key: objects::key(number % OBJECTS),
            serializable: IS_SERIALIZABLE,
            ..RangeRequest::default()
        };
        self.0.range(request).await.is_ok_and(|answer| answer.kvs.len() == 1)
    }
}

#[derive(Clone)]
struct Lister(EtcdClient);

impl Client for Lister {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        objects::list(&self.0, |_| {}).await == Ok(OBJECTS)
    }
}

#[derive(Clone)]
struct Counter(EtcdClient);

impl Client for Counter {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        let request = RangeRequest {
            key: objects::key(0),
            range_end: objects::key(OBJECTS),
            limit: 1,
            ..RangeRequest::default()
        };
        self.0.range(request).await.is_ok_and(|answer| answer.count == OBJECTS as i64)
    }
}
