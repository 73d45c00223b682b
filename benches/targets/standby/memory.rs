//! The replicator's peak memory while it catches up with a backlog. Each site has one server.
//!
//! The replicator follows an empty primary, and is then stopped by a signal while the backlog is written.

use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use types::seed::Rng;

use super::pair::Pair;
use crate::harness::fill::fill;
use crate::harness::options::Options;
use crate::harness::report::{Figure, Goal};
use crate::sides::key;
use crate::sides::written::most_memory_kib;

const GOAL: Goal = Goal::AtMost(256.0);
/// With [`LARGE_VALUE_BYTES`], the values have 1 GB.
const KEYS: u64 = 1_000_000;
const LARGE_VALUE_BYTES: usize = 1000;
const TINY_VALUE_BYTES: usize = 8;
/// The backlog of tiny values has so many times the keys.
const TINY_FACTOR: u64 = 3;
/// The writes go to so many prefixes in turn, so the order of the commits is not that of the keys.
const PREFIXES: usize = 16;

struct Backlog {
    keys: u64,
    value_bytes: usize,
    /// Whether the primary restarts after the writes, and so has none of them in memory.
    has_restart: bool,
}

impl Backlog {
    fn large(options: &Options) -> Self {
        Self { keys: options.size.unwrap_or(KEYS), value_bytes: LARGE_VALUE_BYTES, has_restart: false }
    }
}

pub fn after_a_pause(program: &Path, options: &Options) -> Result<Vec<Figure>, String> {
    let value = peak_mib(program, &Backlog::large(options), options)?;
    Ok(vec![Figure { what: "the replicator's peak memory in a backlog, MiB", value, goal: GOAL }])
}

pub fn after_a_restart(program: &Path, options: &Options) -> Result<Vec<Figure>, String> {
    let value = peak_mib(program, &Backlog { has_restart: true, ..Backlog::large(options) }, options)?;
    Ok(vec![Figure { what: "the replicator's peak memory after the primary's restart, MiB", value, goal: GOAL }])
}

pub fn with_tiny_values(program: &Path, options: &Options) -> Result<Vec<Figure>, String> {
    let keys = TINY_FACTOR * Backlog::large(options).keys;
    let value = peak_mib(program, &Backlog { keys, value_bytes: TINY_VALUE_BYTES, has_restart: false }, options)?;
    Ok(vec![Figure { what: "the replicator's peak memory with tiny values, MiB", value, goal: GOAL }])
}

fn peak_mib(program: &Path, backlog: &Backlog, options: &Options) -> Result<f64, String> {
    let mut pair = Pair::start(program, 1, options)?;
    pair.standby.replicator.signal(libc::SIGSTOP)?;
    let began = Instant::now();
    write(&pair, backlog)?;
    println!("    {} values of {} B are written in {:.0?}", backlog.keys, backlog.value_bytes, began.elapsed());
    if backlog.has_restart {
        pair.primary.site.restart(&pair.runtime)?;
    }
    pair.standby.replicator.signal(libc::SIGCONT)?;
    let began = Instant::now();
    pair.catch_up()?;
    let peak_mib = most_memory_kib(&pair.standby.replicator).ok_or("the replicator has no VmHWM")? / 1024.0;
    println!("    the standby has them after {:.0?}, with a peak of {peak_mib:.0} MiB", began.elapsed());
    pair.verify()?;
    Ok(peak_mib)
}

/// The values do not compress.
fn write(pair: &Pair, backlog: &Backlog) -> Result<(), String> {
    let client = &pair.primary.site.transactions(&pair.runtime)?;
    let write_batch = |prefix: usize, numbers: Range<u64>| async move {
        let put = |txn: txn::Transaction| {
            for number in numbers.clone() {
                let mut rng = Rng::new(number * PREFIXES as u64 + prefix as u64);
                let words = std::iter::repeat_with(|| rng.next_u64().to_le_bytes());
                txn.put(key(prefix, number), Vec::from_iter(words.take(backlog.value_bytes / 8)).as_flattened());
            }
            std::future::ready(Ok::<_, txn::Error>(()))
        };
        client.transact(put).await.inspect_err(|error| println!("    {error}")).is_ok()
    };
    fill(PREFIXES, backlog.keys.div_ceil(PREFIXES as u64), &pair.runtime, write_batch)
}
