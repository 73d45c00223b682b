//! Tests of the rules that the simulator reaches poorly: exact orders of messages, numbers of requests, limits and
//! error texts.

mod adds;
mod attachments;
mod closed;
mod collection;
mod commands;
mod commits;
mod consumers;
mod denials;
mod elections;
mod full_disks;
mod history;
mod key_queues;
mod leases;
mod locks;
mod long_reads;
mod lost_locks;
mod moments;
mod parked;
mod polled;
mod range_locks;
mod reads;
mod reapers;
mod scans;
mod skip_locked;
mod tables;
mod tickets;
mod timestamps;
mod trips;
mod watches;
mod world;
