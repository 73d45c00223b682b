//! What is measured, id by id.

mod backups;
mod bytes_written;
mod cores;
mod database;
mod distance;
mod etcd;
mod expiry;
mod fill;
mod follower;
mod garbage;
mod hot_paths;
mod idle;
mod instructions;
mod latency;
mod leases;
mod links;
mod placement;
mod protocol;
mod reads;
mod regions;
mod requests;
mod restart;
mod rights;
mod scale_out;
mod snapshots;
mod standby;
mod storm;
mod sustained;
mod timestamps;
mod transactions;
mod turns;
mod unavailability;
mod walks;
mod watches;
mod writes;

use crate::harness::options::Options;
use crate::harness::report::Report;

/// A target, or several that the same turns answer.
pub struct Target {
    /// How it is chosen on the command line.
    pub id: &'static str,
    /// What it is.
    pub what: &'static str,
    /// Measures it.
    pub measure: fn(&Options, &mut Report) -> Result<(), String>,
}

/// All of them, in the order in which they run.
pub const ALL: &[Target] = &[
    Target {
        id: "R1",
        what: "replicated durable writes against raw, with R2 (CPU) beside it",
        measure: writes::measure,
    },
    Target {
        id: "BYTES",
        what: "bytes written for a user's byte, compactions included",
        measure: bytes_written::measure,
    },
    Target { id: "R4", what: "fsyncs for 1,000 writes; 1 to 1,000 active regions", measure: regions::fsyncs },
    Target { id: "R5", what: "tail latency at half of peak load", measure: latency::measure },
    Target { id: "R6", what: "throughput with more active regions", measure: regions::throughput },
    Target { id: "R7", what: "what idle regions cost", measure: idle::measure },
    Target { id: "R8", what: "writes over the network protocol against etcd", measure: protocol::measure },
    Target { id: "NET", what: "messages between stores, near and far", measure: links::measure },
    Target { id: "R10", what: "linearizable reads against raw", measure: reads::measure },
    Target { id: "R11", what: "how long a region's writes go unanswered", measure: unavailability::measure },
    Target { id: "R12", what: "restart to serving", measure: restart::measure },
    Target { id: "SUSTAINED", what: "writes to stores with gigabytes", measure: sustained::measure },
    Target { id: "HOT", what: "CPU of requests beside the last release", measure: hot_paths::measure },
    Target { id: "INSTRUCTIONS", what: "instructions of a request, by callgrind", measure: instructions::measure },
    Target { id: "CORES", what: "how many cores a store can use for writes", measure: cores::measure },
    Target { id: "RIGHTS", what: "what grants and wrong passwords cost", measure: rights::measure },
    Target { id: "STORM", what: "a store dies with thousands of sleeping leaders", measure: storm::measure },
    Target { id: "SNAP", what: "snapshots against a plain copy of their files", measure: snapshots::measure },
    Target { id: "BACKUP", what: "backup and restore against a plain copy and batch puts", measure: backups::measure },
    Target { id: "FOLLOW", what: "the age of a log backup, and commits beside it", measure: follower::measure },
    Target {
        id: "TXN",
        what: "transactions against etcd, and their gets against raw gets",
        measure: transactions::measure,
    },
    Target { id: "DATABASE", what: "a connected Database against client-go", measure: database::measure },
    Target {
        id: "TSO",
        what: "timestamps of a hosted coordinator against the single one",
        measure: timestamps::measure,
    },
    Target { id: "LEASES", what: "how late a key lease ends", measure: leases::measure },
    Target { id: "SWEEPS", what: "updates with GC against updates without", measure: transactions::sweeps },
    Target { id: "WALKS", what: "regions that a resolve-locks pass wakes", measure: walks::measure },
    Target { id: "WATCH", what: "from a commit to its event, and what watches cost", measure: watches::measure },
    Target { id: "ETCD", what: "etcd's protocol at our servers against etcd", measure: etcd::measure },
    Target { id: "SCALE-OUT", what: "the capacity of twelve servers against three", measure: scale_out::measure },
    Target { id: "DISTANCE", what: "round trips of operations between far servers", measure: distance::measure },
    Target { id: "STANDBY", what: "a far standby: its lag, a switchover, and memory", measure: standby::measure },
    Target { id: "GARBAGE", what: "reads and disk space after many rewrites and deletes", measure: garbage::measure },
    Target { id: "TTL", what: "raw keys that expire: requests, and disk space afterwards", measure: expiry::measure },
    Target { id: "PLACEMENT", what: "placement against a model of a large cluster", measure: placement::measure },
];
