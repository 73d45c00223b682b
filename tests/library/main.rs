//! The crate `raftyard`, as a program that embeds it sees it.

#![allow(missing_docs, clippy::unwrap_used)]

mod backups;
#[expect(dead_code, reason = "only the example's tests run here")]
#[path = "../../examples/bank.rs"]
mod bank;
#[expect(dead_code, reason = "only the example's tests run here")]
#[path = "../../examples/cache.rs"]
mod cache;
#[expect(dead_code, reason = "only the example's test runs here")]
#[path = "../../examples/counter.rs"]
mod counter;
mod expiry;
mod job_queue;
#[expect(dead_code, reason = "`job_queue` tests the example in the simulator")]
#[path = "../../examples/jobs.rs"]
mod jobs;
mod layers;
#[expect(dead_code, reason = "`leases` tests the example without its network")]
#[path = "../../examples/leader.rs"]
mod leader;
mod leases;
mod log_backups;
mod notices;
mod public_api;
#[path = "../../examples/queue.rs"]
mod queue;
mod raw;
mod recovery;
mod restored_leases;
mod services;
mod testing;
mod transactions;
mod watches;
