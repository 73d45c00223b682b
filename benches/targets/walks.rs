//! WALKS: a resolve-locks pass over sleeping regions without locks, and the GC passes after it, must wake none of them
//! (T19, T20).
//!
//! A region that wakes sends raft messages, so the stores' count of messages misses no region. The gauge of awake
//! regions is only a sample.

use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::turns::directory;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::{clients, wait};
use crate::sides::service::Service;

/// The usual number of regions, and the most that a new cluster can have.
pub const REGIONS: (u64, u64) = (2000, 16_000);
/// The stores ask for the safe point eight times in a life time, and then run GC.
const LIFE_TIME: &str = "8s";
/// The time without a message after which all regions count as asleep, and the time that GC passes get after the
/// resolve-locks pass.
const QUIET: Duration = Duration::from_secs(5);
/// Only a region that never sleeps takes this long.
const SETTLE: Duration = Duration::from_secs(300);

/// Measures one resolve-locks pass.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let regions = options.size.unwrap_or(if options.large { REGIONS.1 } else { REGIONS.0 }).min(REGIONS.1);
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let settings = [("GC__LIFE_TIME", LIFE_TIME), ("GC__WALKS", "off")];
    let service = Service::transactional(directory.path(), regions as usize, &settings, &runtime)?;
    let client = service.transactions(&runtime)?;
    let messages = || service.metric("raftyard_raft_sent_message_total", &runtime);
    let awake = || service.metric("raftyard_awake_regions", &runtime);

    let before = await_sleep(&service, &runtime)?;
    let (safe_point, began) =
        (runtime.block_on(client.timestamp()).map_err(|error| error.to_string())?, Instant::now());
    let walk = runtime.spawn(async move { (client.collect(safe_point).await, began.elapsed()) });
    let (mut most_awake, mut busy_at) = (0.0_f64, began);
    while busy_at.elapsed() < QUIET {
        most_awake = most_awake.max(awake()?);
        if !walk.is_finished() {
            busy_at = Instant::now();
        }
        wait::pause(QUIET / 20);
    }
    let (reached, time) = runtime.block_on(walk).map_err(|error| error.to_string())?;
    if reached.map_err(|error| error.to_string())?.gc != safe_point {
        return Err("the resolve-locks pass has not advanced the GC safe point".to_owned());
    }
    let what = format!("most peers awake during a resolve-locks pass over {regions} regions");
    report.add("WALKS", what, Spread::of([most_awake]), Goal::AtMost(0.0));
    report.add("", "raft messages meanwhile", Spread::of([messages()? - before]), Goal::AtMost(0.0));
    report.add("", "seconds of the resolve-locks pass", Spread::of([time.as_secs_f64()]), Goal::None);
    Ok(())
}

/// Waits until all regions sleep. Gives the number of raft messages so far.
pub fn await_sleep(service: &Service, runtime: &Runtime) -> Result<f64, String> {
    let messages = || service.metric("raftyard_raft_sent_message_total", runtime);
    let mut before = messages()?;
    wait::until("all regions to sleep", SETTLE, || {
        wait::pause(QUIET);
        let is_quiet = messages().is_ok_and(|now| std::mem::replace(&mut before, now) == now);
        is_quiet && service.metric("raftyard_awake_regions", runtime) == Ok(0.0)
    })?;
    Ok(before)
}
