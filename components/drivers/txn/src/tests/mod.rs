//! Tests of the rules that the simulator reaches poorly: exact orders of messages, numbers of requests, limits and error texts.

mod collection;
mod commits;
mod elections;
mod leases;
mod locks;
mod long_reads;
mod lost_locks;
mod moments;
mod polled;
mod reads;
mod timestamps;
mod watches;
mod world;
