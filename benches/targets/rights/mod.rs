//! RIGHTS: what a user with 1,000 grants pays, at one server with TLS.
//!
//! - `rights-instructions` counts the whole server under callgrind, because the judge stands at its ports. Rights are
//!   turned off and on in one process.
//! - `rights-storm` has a client alone, beside a busy thread, and beside wrong passwords (J17).

mod guarded;
mod guesses;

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
const MAX_ROUNDS: usize = 5;
/// A turn counts with the least of so many short samples. The server's periodic work falls into some of them, and its
/// TLS handshakes cost as much as a thousand gets.
const SAMPLES: usize = 4;
const VALUE: &[u8] = &[7; 200];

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
const TRANSACTIONAL: &[Part] = &[
    (Work::Get, "a transactional get", 128),
    (Work::Put, "a transactional put", 128),
    (Work::EtcdGet, "an etcd get", 64),
    (Work::EtcdGetByToken, "an etcd get with a token", 64),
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
    server.restart(&callgrind.wrapper())?;
    server.turn(false, runtime)?;
    let (_, process) = server.processes[0].for_what();
    callgrind.slow_down(process)?;
    let mut counts = vec![[Vec::<f64>::new(), Vec::new()]; parts.len()];
    let mut next = READ_KEYS;
    // In this order, a store that slows down with its data favours neither side.
    for is_on in [false, true, true, false].into_iter().cycle().take(2 * options.rounds.min(MAX_ROUNDS)) {
        server.turn(is_on, runtime)?;
        for (&(work, what, requests), counts) in parts.iter().zip(&mut counts) {
            let mut worker = Worker::connect(&server, work, runtime)?;
            if is_on && matches!(work, Work::EtcdGetByToken) {
                wait::until("the login", LIMIT, || runtime.block_on(worker.etcd.log_in(USER, PASSWORD)).is_ok())?;
            }
            let mut least = u64::MAX;
            for _ in 0..SAMPLES {
                wait::until(what, LIMIT, || worker.run(0, 2 * TOGETHER, runtime))?;
                callgrind.begin(process)?;
                if !worker.run(next, requests, runtime) {
                    return Err(format!("{what} has failed"));
                }
                callgrind.end(process)?;
                next += requests;
                let threads = callgrind.threads(process)?.into_iter().filter(|(name, _)| !name.starts_with("rocksdb"));
                least = least.min(threads.map(|(_, count)| count).sum::<u64>() / requests);
            }
            println!("  {what}, rights {}: {least}", if is_on { "on" } else { "off" });
            counts[usize::from(is_on)].push(least as f64);
        }
    }
    for ((_, what, _), [off, on]) in parts.iter().zip(counts) {
        let more = Spread::of(off.iter().zip(on).map(|(off, on)| (on / off - 1.0) * 100.0));
        report.add("RIGHTS", format!("{what}: % more instructions with rights"), more, Goal::AtMost(3.0));
        report.add("", "  instructions without", Spread::of(off), Goal::None);
    }
    Ok(())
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
