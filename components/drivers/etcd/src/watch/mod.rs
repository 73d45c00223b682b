//! etcd's watches (E6, E7, E18, E19).
//!
//! A front reads only the `spans` of keys that its clients watch. The `keeper` chooses the spans, and runs a reader for
//! each. A span has its recent events in a `ring`, and each `stream` takes the events of its `watchers` from there,
//! through the `hub`. A watcher that is behind the ring gets the older events in `pages`, by a `fetch`. A watcher with
//! a start gets nothing before its `check`.

mod check;
mod fetch;
mod hub;
mod index;
mod keeper;
mod pages;
mod ring;
mod spans;
mod stream;
mod watchers;

pub use self::hub::Hub;
pub use self::stream::{WatchJudge, WatchStream};
pub use self::watchers::Memory;
