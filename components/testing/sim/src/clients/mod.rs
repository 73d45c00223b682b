//! The clients of a cluster: raw ones in [`workload`], and transactional ones in `txn`.

pub(crate) mod txn;
pub mod workload;
