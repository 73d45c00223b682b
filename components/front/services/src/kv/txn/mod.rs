//! Requests of transactions, on their way to the store's layer.
//!
//! TiKV's clients send them to `tikvpb.Tikv`; other stores and our tools send them to `raftyard.txn.Layers`. Both ways
//! have the same checks, in this order: the rights (J3), the header, the store's bounds, the cluster's kind (T21), the
//! timestamps (T11, T12). A request that passes at once goes to the layer on the caller's thread.
//!
//! Invariants:
//! - TiKV's clients never get an answer to a prewrite or a commit with an unknown outcome (T13).
//! - They never get `ServerIsBusy`, which ends a transaction of client-rust.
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
