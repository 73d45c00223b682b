//! Whole processes: a store that serves, and a coordinator that serves.
//!
//! A node owns its tokio runtime, so that ending it ends every connection and task at once: a killed node must
//! not answer. Starting and stopping block; call them on a thread of your own, not inside a runtime.
//!
//! Reading order: [`check`], `serving`, `store` with `early_port`, `transactions` and `repair`, `coordinator`, then
//! the helpers.

pub mod check;
mod coordinator;
mod early_port;
mod etcd_port;
mod listen;
pub mod memory;
mod observer;
mod repair;
mod runtime;
mod serving;
mod store;
mod ticker;
mod transactions;

pub use self::coordinator::{CoordinatorNode, CoordinatorRole};
pub use self::repair::{AfterFailure, OnDamage};
pub use self::serving::ServingNode;
pub use self::store::{StoreNode, StoreRole};
