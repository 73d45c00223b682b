//! The tests with real processes, as one program. Start with [`support`].

#![allow(missing_docs, clippy::unwrap_used)]

mod backups;
mod balance;
mod bank;
mod chaos;
mod client_go;
mod client_java;
mod clients_page;
mod command_line;
mod ctl;
mod dashboards;
mod database;
mod embedding;
mod etcd;
mod expiry;
mod failpoints;
mod faults;
mod full_disk;
mod hosted;
mod hostile;
mod jobs;
mod kv;
mod lost_coordinator;
mod moves;
mod overload;
mod overview;
mod playground;
mod power_cuts;
mod recovery;
mod released;
mod restarts;
mod stateful_set;
mod support;
mod tikv_client;
mod watches;
