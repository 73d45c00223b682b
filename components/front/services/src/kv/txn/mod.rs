//! Takes transactional requests to the store's MVCC *layer*, the code that runs Percolator's commands at a region's
//! leader.
//!
//! The layer trusts its input, and knows no users. This module protects it. For example, a read with an invented
//! timestamp in the future would raise the region's `max_ts`, and push all later commits beyond it. So the read waits
//! here until the TSO has reached its timestamp, or is refused.
//!
//! TiKV's clients send their requests to `tikvpb.Tikv`. Other stores, our clients and our tools send them to
//! `raftyard.txn.Layers`. Both ways have the same checks, in this order: the caller's rights (J3), the request's
//! context, the store's limits, that the cluster is transactional (T21), and the timestamps (T11, T12). A request that
//! passes at once goes to the layer on the caller's thread.
//!
//! Invariants:
//! - TiKV's clients never get an answer to a prewrite or a commit with an unknown outcome. After any answer they might
//!   roll back a committed transaction (T13).
//! - TiKV's clients never get `ServerIsBusy`, which ends a transaction of client-rust.
//!
//! Reading order: `attachment`, `call`, `outcome` with `messages`, `layers`, `needs` with `users`, `destroy` with
//! `range_deletes`, `safe_ts`, `links`.

mod attachment;
mod call;
mod destroy;
mod layers;
mod leases;
mod links;
pub(super) mod messages;
mod needs;
mod outcome;
mod range_deletes;
mod safe_ts;
mod users;

pub use self::leases::ClientLeases;
pub use attachment::{Transactions, TxnDependencies};
pub(super) use destroy::destroy_range;
pub(super) use layers::LayersService;
pub use links::links_of_transactions;
pub(super) use safe_ts::safe_ts;
