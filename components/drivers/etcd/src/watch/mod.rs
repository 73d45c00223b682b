//! etcd's watches (E6, E7).
//!
//! A front has one reader of all its keys, the `hub`. The hub keeps the recent events in a `ring`, and each `stream`
//! takes the events of its `watchers` from there. A watcher that is behind the ring gets the older events in `pages`,
//! by a `fetch`.

mod fetch;
mod hub;
mod index;
mod pages;
mod ring;
mod stream;
mod watchers;

pub use self::hub::Hub;
pub use self::stream::{WatchJudge, WatchStream};
pub use self::watchers::Memory;
