//! Whole nodes in one process, over real sockets and disks.

mod cluster;
mod forwarding;
mod health;
mod missing_folders;
mod moves;
mod read_only;
mod restarts;
mod routes;
mod transactions;
mod watches;
