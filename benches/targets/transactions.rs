//! TXN and SWEEPS: what transactions cost over gRPC, timestamps included.
//!
//! Each turn has a fresh cluster of processes, raw or transactional, and [one client](Batched) for both kinds.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::runtime::Runtime;
use types::Timestamp;

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::batched::Batched;
use crate::sides::etcd::{self, Etcd, EtcdTransactions};
use crate::sides::service::Service;
use crate::sides::{first_key, key};

const LOAD: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };
/// The keys of a transaction over several regions.
const KEYS: usize = 5;
/// Reads and updates go to the keys that differ in so many last hexadecimal digits: 256 keys in each region.
const EXISTING_DIGITS: usize = 2;
/// With a life time of one second, GC passes run at their full rate after this time.
const SWEEPS_BEGIN: Duration = Duration::from_secs(5);

/// What each request of a turn does.
#[derive(Clone, Copy, Debug)]
enum Work {
    RawPut,
    RawPuts,
    RawGet,
    Put,
    Puts,
    Update,
    GetNewest,
    GetFresh,
}

#[derive(Clone)]
struct Worker(Batched, Work);

impl Client for Worker {
    async fn request(&self, drawn: Bytes, value: Bytes) -> bool {
        let Self(client, work) = self;
        match work {
            Work::RawPut => client.raw_put(drawn, value).await,
            Work::RawPuts => {
                let puts: Vec<_> = spread(&drawn).into_iter().map(|key| client.raw_put(key, value.clone())).collect();
                !futures::future::join_all(puts).await.contains(&false)
            }
            Work::RawGet => client.raw_get(existing(&drawn)).await,
            Work::Put => client.put(drawn, value).await,
            Work::Puts => client.put_all(spread(&drawn), value).await,
            Work::Update => client.put(existing(&drawn), value).await,
            Work::GetNewest => client.get(existing(&drawn), Timestamp::MAX).await,
            Work::GetFresh => match client.timestamp().await {
                Some(now) => client.get(existing(&drawn), now).await,
                None => false,
            },
        }
    }
}

/// The existing key with the region and the last digits of a drawn key.
fn existing(drawn: &[u8]) -> Bytes {
    let mut key = drawn.to_vec();
    key[first_key(0).len()..drawn.len() - EXISTING_DIGITS].fill(b'0');
    key.into()
}

/// The drawn key's number in neighbouring regions. The sum of its bytes chooses the first of them.
fn spread(drawn: &[u8]) -> Vec<Bytes> {
    let (number, first) = (&drawn[first_key(0).len()..], drawn.iter().map(|byte| usize::from(*byte)).sum::<usize>());
    (first..first + KEYS).map(|region| [&first_key(region % LOAD.regions), number].concat().into()).collect()
}

/// Measures the parts `txn-put`, `txn-five` and `txn-get`.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let ours = |name: &str, work| Contender::new(name, move || turn(work, options));
    let rate = |over: &[Sample], under: &[Sample]| Spread::of_ratio(over, under, Sample::rate);
    let own_rate = |samples: &[Sample]| Spread::of(figures(samples, Sample::rate));
    if options.wants_part("TXN-put") {
        let mut contenders = vec![ours("one key, 1PC", Work::Put), ours("raw put", Work::RawPut)];
        contenders.extend(etcd::version().map(|version| Contender::new(version, || etcd_turn(options))));
        let samples = take_turns(options, &mut contenders)?;
        report.add("TXN", "one-key transactions ÷ raw puts", rate(&samples[0], &samples[1]), Goal::AtLeast(0.6));
        let latency = Spread::of_ratio(&samples[0], &samples[1], |sample| sample.latency_ms(50.0));
        report.add("", "their median latency ÷ raw", latency, Goal::AtMost(1.5));
        report.add("", "one-key transactions/s", own_rate(&samples[0]), Goal::None);
        let what = "one-key transactions ÷ etcd's";
        match samples.get(2) {
            Some(theirs) => report.add("", what, rate(&samples[0], theirs), Goal::None),
            None => report.skipped("", what, "etcd is not installed"),
        }
    }
    if options.wants_part("TXN-five") {
        let samples = take_turns(options, &mut [ours("five keys", Work::Puts), ours("five raw puts", Work::RawPuts)])?;
        let ratio = rate(&samples[0], &samples[1]);
        report.add("TXN", "five keys in five regions ÷ five raw puts", ratio, Goal::AtLeast(0.4));
        report.add("", "such transactions/s", own_rate(&samples[0]), Goal::None);
    }
    if options.wants_part("TXN-get") {
        let contenders = &mut [
            ours("get at MAX", Work::GetNewest),
            ours("fresh get", Work::GetFresh),
            ours("raw get", Work::RawGet),
        ];
        let samples = take_turns(options, contenders)?;
        report.add("TXN", "gets at MAX ÷ raw gets", rate(&samples[0], &samples[2]), Goal::AtLeast(0.7));
        report.add("TXN", "gets at a fresh timestamp ÷ raw gets", rate(&samples[1], &samples[2]), Goal::AtLeast(0.5));
        report.add("", "gets/s at a fresh timestamp", own_rate(&samples[1]), Goal::None);
    }
    Ok(())
}

/// Measures updates with the shortest life time of old versions, and with a life time beyond the turn.
pub fn sweeps(options: &Options, report: &mut Report) -> Result<(), String> {
    let mut warm = options.clone();
    warm.warm_up = options.warm_up.max(SWEEPS_BEGIN);
    let updates = |life_time: &str, must_sweep: bool| {
        let (directory, runtime) = (directory(options)?, clients::runtime()?);
        let service =
            Service::transactional(directory.path(), LOAD.regions, &[("GC__LIFE_TIME", life_time)], &runtime)?;
        let client = Worker(service.batched(&runtime)?, Work::Update);
        let sample = clients::run(&runtime, &[client], service.processes(), LOAD, &warm)?;
        let swept = service.metric("raftyard_txn_swept_keys_total", &runtime)?;
        if (swept > 0.0) != must_sweep {
            return Err(format!("with a life time of {life_time}, GC passes have deleted {swept} keys"));
        }
        println!("  {swept} old versions were collected");
        Ok(sample)
    };
    let contenders =
        &mut [Contender::new("with GC", || updates("1s", true)), Contender::new("without", || updates("10m", false))];
    let samples = take_turns(options, contenders)?;
    let ratio = Spread::of_ratio(&samples[0], &samples[1], Sample::rate);
    report.add("SWEEPS", "updates with GC ÷ without", ratio, Goal::AtLeast(0.85));
    Ok(())
}

fn turn(work: Work, options: &Options) -> Result<Sample, String> {
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let service = match work {
        Work::RawPut | Work::RawPuts | Work::RawGet => {
            Service::start(Path::new(env!("CARGO_BIN_EXE_raftyard")), directory.path(), LOAD.regions, &runtime)?
        }
        _ => Service::transactional(directory.path(), LOAD.regions, &[], &runtime)?,
    };
    let client = service.batched(&runtime)?;
    match work {
        Work::RawGet => fill(&Worker(client.clone(), Work::RawPut), &runtime)?,
        Work::GetNewest | Work::GetFresh => fill(&Worker(client.clone(), Work::Put), &runtime)?,
        _ => {}
    }
    clients::run(&runtime, &[Worker(client, work)], service.processes(), LOAD, options)
}

/// Writes the keys that reads go to.
fn fill(writer: &Worker, runtime: &Runtime) -> Result<(), String> {
    let value = Bytes::from(vec![b'v'; LOAD.value_bytes]);
    let keys =
        (0..1 << (4 * EXISTING_DIGITS)).flat_map(|number| (0..LOAD.regions).map(move |region| key(region, number)));
    let writes = stream::iter(keys).map(|key| writer.request(key, value.clone())).buffer_unordered(LOAD.writers);
    runtime.block_on(writes.all(std::future::ready)).then_some(()).ok_or_else(|| "a first write failed".to_owned())
}

fn etcd_turn(options: &Options) -> Result<Sample, String> {
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let etcd = Etcd::start(directory.path(), &runtime)?;
    let clients: Vec<_> = etcd.connect(1, &runtime)?.into_iter().map(EtcdTransactions).collect();
    clients::run(&runtime, &clients, etcd.processes(), LOAD, options)
}
