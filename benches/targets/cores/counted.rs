//! Three servers under a load of puts, of which the first runs under callgrind.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::admin::AdminClient;
use client::{ClientConfig, PdClient, RawClient, RegionRoute};
use futures::{StreamExt, stream};
use tokio::runtime::Runtime;
use types::{KeyRange, RegionId, StoreId};

use super::callgrind::Callgrind;
use super::{CORES, LOAD, Work};
use crate::harness::load::Keys;
use crate::harness::options::Options;
use crate::harness::{clients, wait};
use crate::sides::Write;
use crate::sides::service::{Launch, Service, this_build};
use crate::targets::turns::directory;

/// Callgrind makes a store tens of times slower. With ticks as much longer, the store stays a leader, and ticks have
/// about their usual share of its work.
const TICK_MS: &str = "1000";

/// The connections to each store, as of two programs with TiKV's client for Go.
const CONNECTIONS: usize = 8;

/// The writes before callgrind slows the store down, those until all code is translated, and those that count.
const FILLING_WRITES: u64 = 16_384;
const WARMING_WRITES: u64 = 2048;
const COUNTED_WRITES: u64 = 8192;

/// Transfers of leaders that are on their way at a time.
const TRANSFERS: usize = 16;

/// Longest that a request or a phase may take; only a hang meets it.
const LIMIT: Duration = Duration::from_secs(90);

/// The instructions of each thread of the first store, and the writes that the cluster has acknowledged meanwhile.
pub(super) fn count(options: &Options) -> Result<(Vec<Work>, u64), String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let callgrind = Callgrind::new(&options.directory.join("cores.callgrind"))?;
    let cores = CORES.to_string();
    let settings = &[("SERVER__CORES", cores.as_str()), ("RAFTSTORE__TICK_MS", TICK_MS)];
    let wrapper = &callgrind.wrapper();
    let launch = Launch { settings, wrapper, ..Launch::raw(this_build(), LOAD.regions) };
    let service = Service::launch_with(&launch, directory.path(), &runtime)?;
    let (_, process) = service.stores()[0].for_what();
    let pd = service.pd(&runtime)?;
    println!("  every region serves");
    spread_leaders(&service, &pd, &runtime)?;
    println!("  each store leads a third of the regions");

    let acknowledged = start_clients(pd.clone(), &runtime);
    let writes = || acknowledged.load(Ordering::Relaxed);
    let await_writes = |count: u64| {
        let end = writes() + count;
        wait::until(&format!("{count} writes"), LIMIT, || writes() >= end)
    };
    await_writes(FILLING_WRITES)?;
    callgrind.slow_down(process)?;
    await_writes(WARMING_WRITES)?;
    callgrind.begin(process)?;
    let before = writes();
    await_writes(COUNTED_WRITES)?;
    // Before the profiles are written: the two other stores go on meanwhile.
    let counted = writes() - before;
    callgrind.end(process)?;
    let threads = callgrind.threads(process)?;
    let moved = misplaced(&pd, &runtime)?.len();
    if moved > LOAD.regions / 20 {
        return Err(format!("{moved} leaders have moved during the count: run this on a quieter machine"));
    }
    Ok((threads, counted))
}

/// The slow store wins few elections, and the coordinator would take its leaders away.
fn spread_leaders(service: &Service, pd: &PdClient, runtime: &Runtime) -> Result<(), String> {
    let admin = &AdminClient::new(service.endpoints().to_vec(), LIMIT);
    runtime.block_on(admin.pause("all", None)).map_err(|error| format!("a pause of the schedulers: {error}"))?;
    let transfer = |(region, store): (RegionId, StoreId)| async move {
        // The next pass repeats a transfer that has failed.
        let _ = admin.command(region, &format!("transfer?to_store={store}"), None).await;
    };
    wait::until("a third of the leaders on each store", LIMIT, || {
        let Ok(moves) = misplaced(pd, runtime) else { return false };
        runtime.block_on(stream::iter(moves.iter().copied()).for_each_concurrent(TRANSFERS, transfer));
        moves.is_empty()
    })
}

/// The regions whose leader is not on the store whose turn it is, each with that store.
fn misplaced(pd: &PdClient, runtime: &Runtime) -> Result<Vec<(RegionId, StoreId)>, String> {
    let routes = runtime.block_on(pd.scan_regions(&KeyRange::all(), LOAD.regions as u32));
    let wrong = |(at, RegionRoute { descriptor, leader }): (usize, RegionRoute)| {
        let mut stores: Vec<StoreId> = descriptor.peers.iter().map(|peer| peer.store_id).collect();
        stores.sort_unstable();
        let wanted = stores[at % stores.len()];
        leader.is_none_or(|leader| leader.store_id != wanted).then_some((descriptor.id, wanted))
    };
    Ok(routes.map_err(|error| error.to_string())?.into_iter().enumerate().filter_map(wrong).collect())
}

/// Starts clients that put until the runtime ends. Returns the count of their acknowledged writes.
fn start_clients(pd: PdClient, runtime: &Runtime) -> Arc<AtomicU64> {
    let config = ClientConfig {
        connections_per_store: CONNECTIONS,
        batch_commands: true,
        request_timeout: LIMIT,
        attempt_timeout: LIMIT / 3,
        ..ClientConfig::default()
    };
    let _in_runtime = runtime.enter();
    let client = RawClient::new(pd, config);
    let acknowledged = Arc::new(AtomicU64::new(0));
    for number in 0..LOAD.writers {
        let client = client.clone();
        let acknowledged = Arc::clone(&acknowledged);
        let mut keys = Keys::new(LOAD, number);
        runtime.spawn(async move {
            loop {
                let Write { key, value, .. } = keys.next();
                let result = client.put(key, value).await;
                acknowledged.fetch_add(result.is_ok().into(), Ordering::Relaxed);
                // A put that fails at once must not keep the runtime from ending.
                tokio::task::yield_now().await;
            }
        });
    }
    acknowledged
}
