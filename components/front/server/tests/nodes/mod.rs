//! Whole nodes in one process, over real sockets and disks.

#[path = "../../../../io/net/tests/certificates.rs"]
mod certificates;
mod cluster;
mod forwarding;
mod moves;
mod read_only;
mod restarts;
mod routes;
mod transactions;
