//! RIGHTS: what a user with 1,000 grants pays, at one server with TLS.
//!
//! - `rights-instructions` counts the whole server under callgrind, because the authorizer stands at its ports. Rights
//!   are turned off and on in one process.
//! - `rights-storm` has a client alone, beside a busy thread, and beside wrong passwords (J17).

mod guarded;
mod guesses;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use proto::etcdserverpb::RangeRequest;
use tokio::runtime::{Builder, Runtime};

use self::guarded::{Guarded, LIMIT, PASSWORD, USER, granted_key};
use super::cores::callgrind::{self, Callgrind};
use crate::harness::clients::Client;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::wait;
use crate::sides::batched::Batched;
use crate::sides::etcd_client::EtcdClient;

/// So many requests begin together.
const TOGETHER: u64 = 16;
/// Gets go to so many keys.
const READ_KEYS: u64 = 64;
const VALUE: &[u8] = &[7; 200];
/// Parts of the names of the functions that check a request by shares and quotas (J19 to J21), and read their clock.
const SHARING: &[&str] = &[
    "limits::fairness",
    "quotas::refusal",
    "rights::quota::FullPrefixes",
    "rights::shares",
    "::over_quota",
    "Check::room",
    "::rules_with_full_prefix",
    "::claim_connection",
    "rustix::backend::vdso_wrappers",
];

#[derive(Clone, Copy)]
enum Work {
    RawGet,
    RawPut,
    Get,
    Put,
    EtcdGet,
    /// Without rights there is no token, so its header counts as their cost.
    EtcdGetByToken,
    EtcdPut,
}

/// A work, its name, and the requests of a sample.
type Part = (Work, &'static str, u64);

const RAW: &[Part] = &[(Work::RawGet, "a raw get", 256)];
/// The gets come first, so that all of them find the same data.
const TRANSACTIONAL: &[Part] = &[
    (Work::Get, "a transactional get", 128),
    (Work::EtcdGet, "an etcd get", 64),
    (Work::EtcdGetByToken, "an etcd get with a token", 64),
    (Work::Put, "a transactional put", 128),
    (Work::EtcdPut, "an etcd put", 64),
];

/// Measures both parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    // With one thread, the requests that begin together always share a frame.
    let runtime = Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let server = Guarded::start("txn", options, &runtime)?;
    Worker::connect(&server, Work::Put, &runtime)?.fill(&runtime)?;
    Worker::connect(&server, Work::EtcdPut, &runtime)?.fill(&runtime)?;
    if options.wants_part("rights-storm") {
        guesses::measure(&server, options, report)?;
    }
    if !options.wants_part("rights-instructions") {
        return Ok(());
    }
    if !callgrind::is_installed() {
        report.skipped("RIGHTS", "instructions of a request", "valgrind is not installed");
        return Ok(());
    }
    compare(server, TRANSACTIONAL, &runtime, options, report)?;
    let server = Guarded::start("raw", options, &runtime)?;
    Worker::connect(&server, Work::RawPut, &runtime)?.fill(&runtime)?;
    compare(server, RAW, &runtime, options, report)
}

fn compare(
    mut server: Guarded,
    parts: &[Part],
    runtime: &Runtime,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    let callgrind = Callgrind::new(&options.directory.join(format!("rights-{}.callgrind", server.api)))?;
    server.turn(false, runtime)?;
    server.fill_a_quota(runtime)?;
    server.restart(&callgrind.wrapper())?;
    server.turn(false, runtime)?;
    let (_, process) = server.processes[0].for_what();
    callgrind.slow_down(process)?;
    let mut next = READ_KEYS;
    for &(work, what, requests) in parts {
        let mut samples = [Vec::new(), Vec::new()];
        let mut sharing = u64::MAX;
        // The first turn is not counted: it fills the caches, and a put into an empty memtable is cheaper.
        for (turn, is_on) in [true, false, true, true, false].into_iter().enumerate() {
            server.turn(is_on, runtime)?;
            let mut worker = Worker::connect(&server, work, runtime)?;
            if is_on && matches!(work, Work::EtcdGetByToken) {
                wait::until("the login", LIMIT, || runtime.block_on(worker.etcd.log_in(USER, PASSWORD)).is_ok())?;
            }
            let warming = if turn == 0 { 8 * requests } else { 2 * TOGETHER };
            wait::until(what, LIMIT, || worker.run(next, warming, runtime))?;
            next += warming;
            for _ in 0..if turn == 0 { 0 } else { options.rounds } {
                callgrind.begin(process)?;
                if !worker.run(next, requests, runtime) {
                    return Err(format!("{what} has failed"));
                }
                callgrind.end(process)?;
                next += requests;
                samples[usize::from(is_on)].push(callgrind.functions());
                if is_on {
                    sharing = sharing.min(callgrind.below(SHARING));
                }
            }
        }
        let [off, on] = samples.map(|samples| least(&samples) as f64 / requests as f64);
        println!("  {what}: {off:.0} instructions without rights, and {on:.0} with them");
        let more = Spread::of([(on / off - 1.0) * 100.0]);
        report.add("RIGHTS", format!("{what}: % more instructions with rights"), more, Goal::AtMost(3.0));
        report.add("", "  instructions without", Spread::of([off]), Goal::None);
        if sharing == 0 {
            return Err(format!("{what} has called none of {SHARING:?}: correct these names"));
        }
        let part = Spread::of([sharing as f64 / requests as f64 / on * 100.0]);
        report.add("RIGHTS", format!("{what}: % of its instructions in shares and quotas"), part, Goal::AtMost(2.0));
    }
    Ok(())
}

/// The sum of each function's lowest count. Most samples have some of the server's periodic work, which costs as much
/// as ten to a thousand gets. But no periodic work is in all of them.
fn least(samples: &[BTreeMap<String, u64>]) -> u64 {
    let lowest = |name| samples.iter().map(|sample| sample.get(name).copied().unwrap_or(0)).min();
    samples.iter().take(1).flat_map(BTreeMap::keys).filter_map(lowest).sum()
}

/// The user's client for one kind of work.
#[derive(Clone)]
struct Worker {
    work: Work,
    main: Batched,
    etcd: EtcdClient,
}

impl Worker {
    fn connect(server: &Guarded, work: Work, runtime: &Runtime) -> Result<Self, String> {
        Ok(Self { work, main: runtime.block_on(server.batched())?, etcd: server.etcd(runtime)? })
    }

    /// Puts the keys that gets go to.
    fn fill(&self, runtime: &Runtime) -> Result<(), String> {
        wait::until("the first puts", LIMIT, || self.run(0, READ_KEYS, runtime))
    }

    /// Whether all requests succeed.
    fn run(&self, first: u64, requests: u64, runtime: &Runtime) -> bool {
        (first..first + requests).step_by(TOGETHER as usize).all(|from| {
            !runtime.block_on(join_all((from..from + TOGETHER).map(|number| self.make(number)))).contains(&false)
        })
    }

    async fn make(&self, number: u64) -> bool {
        let existing = granted_key(number % READ_KEYS);
        let value = Bytes::from_static(VALUE);
        match self.work {
            Work::RawGet => self.main.raw_get(existing).await,
            Work::RawPut => self.main.raw_put(granted_key(number), value).await,
            Work::Get => match self.main.timestamp().await {
                Some(now) => self.main.get(existing, now).await,
                None => false,
            },
            Work::Put => self.main.put(granted_key(number), value).await,
            Work::EtcdGet | Work::EtcdGetByToken => {
                let range = RangeRequest { key: existing, ..RangeRequest::default() };
                self.etcd.range(range).await.is_ok_and(|answer| answer.count == 1)
            }
            Work::EtcdPut => self.etcd.request(granted_key(number), value).await,
        }
    }
}

impl Client for Worker {
    async fn request(&self, drawn: Bytes, _: Bytes) -> bool {
        self.make(crate::sides::region_and_number(&drawn).1).await
    }
}
