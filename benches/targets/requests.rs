//! The requests of a client like client-go, and a turn with one kind of them on a fresh cluster of processes.

use std::path::Path;

use bytes::Bytes;
use tokio::runtime::Runtime;
use types::Timestamp;

use super::turns::directory;
use crate::harness::clients::{self, Client};
use crate::harness::fill::{AFTER_FILL, READ_KEYS, fill};
use crate::harness::load::{Keys, Load};
use crate::harness::options::Options;
use crate::harness::sample::Sample;
use crate::sides::batched::Batched;
use crate::sides::service::{Launch, Service};
use crate::sides::{key, region_and_number, written};

/// The keys of a scan.
pub const SCAN_KEYS: u32 = 50;
/// The keys of a batch put. With values of 256 B these are the 16 KiB at which client-go cuts the keys of a region into
/// requests.
const BATCH_KEYS: u64 = 60;
/// The keys of a pessimistic transaction.
const LOCKED_KEYS: u64 = 5;
/// Updates go to so many keys in each region.
const UPDATED_KEYS: u64 = 256;
/// An odd factor. Its multiples scatter consecutive numbers, and repeat none below a power of two.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// What each request of a turn does. Only an update writes a key that exists.
#[derive(Clone, Copy, Debug)]
pub enum Work {
    /// A raw put.
    RawPut,
    /// A raw put of scattered keys of one region.
    RawBatchPut,
    /// A raw get.
    RawGet,
    /// A raw scan.
    RawScan,
    /// A transaction of one key, committed in one phase.
    OnePhase,
    /// The same in two phases.
    TwoPhases,
    /// A transaction that rewrites a key in one phase.
    Update,
    /// A pessimistic transaction in one region, committed in one phase.
    LocksInOneRegion,
    /// A pessimistic transaction with a region for each key, committed in two phases.
    LocksInManyRegions,
    /// A transactional get of the newest version.
    GetNewest,
    /// A transactional get at a new timestamp.
    GetFresh,
    /// A transactional get at a timestamp that the client has already.
    GetKnown,
    /// The same as a stale read at a follower.
    GetStale,
}

impl Work {
    /// Whether the work needs a raw cluster.
    pub fn is_raw(self) -> bool {
        matches!(self, Self::RawPut | Self::RawBatchPut | Self::RawGet | Self::RawScan)
    }

    /// The usual size of a value. A transactional one is short enough to stand in its lock and in its version.
    pub fn value_bytes(self) -> usize {
        if self.is_raw() { 256 } else { 200 }
    }

    /// Whether the work needs a fill.
    pub fn reads(self) -> bool {
        matches!(
            self,
            Self::RawGet | Self::RawScan | Self::GetNewest | Self::GetFresh | Self::GetKnown | Self::GetStale
        )
    }
}

/// A client that does one kind of work.
#[derive(Clone)]
pub struct Worker {
    /// Its connections.
    pub client: Batched,
    /// Its work.
    pub work: Work,
    /// The regions of the cluster.
    pub regions: usize,
}

impl Client for Worker {
    async fn request(&self, drawn: Bytes, value: Bytes) -> bool {
        let client = &self.client;
        let (region, number) = region_and_number(&drawn);
        let existing = || key(region, number % READ_KEYS);
        let new = |region, at: u64| key(region, number.wrapping_add(at.wrapping_mul(SCATTER)));
        let several = |count| (0..count).map(|at| new(region, at)).collect::<Vec<_>>();
        match self.work {
            Work::RawPut => client.raw_put(drawn, value).await,
            Work::RawBatchPut => {
                let pairs: Vec<_> = several(BATCH_KEYS).into_iter().map(|key| (key, value.clone())).collect();
                client.raw_batch_put(&pairs).await
            }
            Work::RawGet => client.raw_get(existing()).await,
            Work::RawScan => client.raw_scan(existing(), SCAN_KEYS).await,
            Work::OnePhase => client.put(drawn, value).await,
            Work::TwoPhases => client.put_in_two_phases(vec![vec![(drawn, value)]]).await.is_some(),
            Work::Update => client.put(key(region, number % UPDATED_KEYS), value).await,
            Work::LocksInOneRegion => client.put_pessimistically(&[several(LOCKED_KEYS)], &value).await.is_some(),
            Work::LocksInManyRegions => {
                let group = |at| vec![new((region + at as usize) % self.regions, at)];
                client.put_pessimistically(&(0..LOCKED_KEYS).map(group).collect::<Vec<_>>(), &value).await.is_some()
            }
            Work::GetNewest => client.get(existing(), Timestamp::MAX).await,
            Work::GetKnown | Work::GetStale => match client.known_timestamp().await {
                Some(at) if matches!(self.work, Work::GetStale) => client.stale_get(existing(), at).await,
                Some(at) => client.get(existing(), at).await,
                None => false,
            },
            Work::GetFresh => match client.timestamp().await {
                Some(now) => client.get(existing(), now).await,
                None => false,
            },
        }
    }
}

/// One turn of a build.
///
/// # Errors
/// When the cluster does not start, or a request fails.
pub fn turn(program: &Path, work: Work, load: Load, options: &Options) -> Result<Sample, String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let launch = Launch { is_transactional: !work.is_raw(), ..Launch::raw(program, load.regions) };
    let service = Service::launch_with(&launch, directory.path(), &runtime)?;
    let worker = Worker { client: service.batched(&runtime)?, work, regions: load.regions };
    if work.reads() {
        fill_scattered(&worker, load, &runtime)?;
        written::wait_for_quiet(service.stores(), AFTER_FILL)?;
    }
    clients::run(&runtime, &[worker], service.processes(), load, options)
}

/// Writes the keys that reads go to. They come in a scattered order, because keys in their own order would be
/// neighbours in memory.
fn fill_scattered(worker: &Worker, load: Load, runtime: &Runtime) -> Result<(), String> {
    let mut values = Keys::new(load, 0);
    fill(load.regions, READ_KEYS, runtime, |region, numbers| {
        let keys = numbers.map(|number| key(region, number.wrapping_mul(SCATTER) % READ_KEYS));
        let pairs: Vec<_> = keys.map(|key| (key, values.next().value)).collect();
        async move {
            if worker.work.is_raw() {
                worker.client.raw_batch_put(&pairs).await
            } else {
                worker.client.put_in_two_phases(vec![pairs]).await.is_some()
            }
        }
    })
}
