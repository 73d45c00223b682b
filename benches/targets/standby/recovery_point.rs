//! The recovery point under a steady load: the age of the newest write that the standby has.
//!
//! One writer puts its clock's time into a key at the primary. A reader at the standby compares that value with the
//! same clock. So the age includes the write's commit, the pause until the next write, and the read.

use std::convert::Infallible;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::pair::Pair;
use super::words;
use crate::harness::options::Options;
use crate::harness::report::Figure;
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::sides::etcd_client::EtcdClient;
use crate::sides::key;

const WRITERS: u32 = 30;
const PUTS_PER_SECOND: u32 = 300;
const VALUE: Bytes = Bytes::from_static(&[7; 256]);
const CLOCK_KEY: &str = "clock";
const CLOCK_PERIOD: Duration = Duration::from_millis(10);
/// This pause fits no period of the replicator.
const READ_PAUSE: Duration = Duration::from_millis(17);
/// Long enough for several copies of the policy, which is the replicator's rarest work.
const LEAST_TIME: Duration = Duration::from_secs(30);

pub fn measure(program: &Path, options: &Options) -> Result<Vec<Figure>, String> {
    let mut pair = Pair::start(program, REPLICAS, options)?;
    let ports = pair.primary.site.etcd_ports(&pair.runtime)?;
    let primary = pair.primary.site.transactions(&pair.runtime)?;
    let standby = pair.standby.site.transactions(&pair.runtime)?;
    let length = options.measured.max(LEAST_TIME);
    let puts = AtomicU64::new(0);
    let origin = Instant::now();
    let load = try_join_all((0..WRITERS).map(|writer| put_steadily(&ports, writer, &puts)));
    let watch = async {
        while age(&standby, origin).await?.is_none() {
            sleep(READ_PAUSE).await;
        }
        sleep(options.warm_up).await;
        puts.store(0, Ordering::Relaxed);
        ages_ms(&standby, origin, length).await
    };
    let ages = pair.runtime.block_on(async {
        tokio::select! {
            ages = watch => ages,
            Err(error) = load => Err(error),
            Err(error) = write_clock(&primary, origin) => Err(error),
            () = sleep(4 * length + options.warm_up) => Err("the standby does not show the writes".to_owned()),
        }
    })?;
    pair.standby.replicator.check()?;
    println!("    {} reads at the standby", ages.len());
    let ages = Spread::of(ages);
    Ok(vec![
        Figure::plain("age of the standby's newest write, median, ms", ages.median),
        Figure::plain("age of the standby's newest write, worst, ms", ages.most),
        Figure::plain("puts a second meanwhile", puts.into_inner() as f64 / length.as_secs_f64()),
    ])
}

/// Puts new keys at the writer's share of the rate. The writers' turns are spread evenly over time.
async fn put_steadily(ports: &[EtcdClient], writer: u32, puts: &AtomicU64) -> Result<Infallible, String> {
    let gap = Duration::from_secs(1) / PUTS_PER_SECOND;
    sleep(gap * writer).await;
    let mut turns = interval(gap * WRITERS);
    let port = &ports[writer as usize % ports.len()];
    let mut number = 0;
    loop {
        turns.tick().await;
        port.put(key(writer as usize, number), VALUE).await.map_err(words)?;
        puts.fetch_add(1, Ordering::Relaxed);
        number += 1;
    }
}

async fn write_clock(primary: &txn::Client, origin: Instant) -> Result<Infallible, String> {
    let mut turns = interval(CLOCK_PERIOD);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turns.tick().await;
        let put = |txn: txn::Transaction| async move {
            txn.put(CLOCK_KEY, origin.elapsed().as_micros().to_string());
            Ok::<_, txn::Error>(())
        };
        primary.transact(put).await.map_err(words)?;
    }
}

/// The ages of all reads within a length of time.
async fn ages_ms(standby: &txn::Client, origin: Instant, length: Duration) -> Result<Vec<f64>, String> {
    let end = Instant::now() + length;
    let mut ages = Vec::new();
    while Instant::now() < end {
        ages.push(age(standby, origin).await?.ok_or("the standby has lost the clock's key")?.as_secs_f64() * 1e3);
        sleep(READ_PAUSE).await;
    }
    Ok(ages)
}

/// `None` until the clock's first write has arrived.
async fn age(standby: &txn::Client, origin: Instant) -> Result<Option<Duration>, String> {
    let now = standby.timestamp().await.map_err(words)?;
    let Some(value) = standby.snapshot(now).get(CLOCK_KEY).await.map_err(words)? else { return Ok(None) };
    let written = Duration::from_micros(String::from_utf8_lossy(&value).parse().map_err(words)?);
    Ok(Some(origin.elapsed() - written))
}
