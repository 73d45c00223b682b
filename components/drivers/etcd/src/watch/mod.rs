//! etcd's Watch service, on top of the change feeds (*watches*) of the crate `txn` (E6, E7, E18, E19).
//!
//! etcd has all events in one process. Here they lie in many regions, and each `txn` watch must poll the stores of its
//! range. One such watch for each client would overload the stores. With one watch of all keys, any transaction's lock
//! in the cluster would hold back the resolved ts, and stall all clients. So a gateway (a *front*) reads only a few key
//! ranges, called *spans*, and its clients share them.
//!
//! For example, 1,000 clients watch `/pods/`. The gateway runs one `txn` watch, the *reader*, for a span that encloses
//! this prefix. It keeps the recent events in a buffer, the span's *ring*. Each client's stream takes its events from
//! there. A client that resumes at a revision below the ring first gets the older events from the stores, and then
//! joins the others.
//!
//! The parts:
//! - `stream` serves one gRPC stream, and `watchers` holds the watches of that stream. `index` finds them by key.
//! - `hub` is the state that the streams share with the readers. It contains the `spans`, each with its `ring`.
//! - `keeper` has the task that chooses the spans, and the readers.
//! - `fetch` queues the watchers that are behind the ring, and `pages` reads and caches their older events.
//! - `check` finds out whether the start revision of a new watcher is compacted.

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
pub use self::stream::{WatchAuthorizer, WatchStream};
pub use self::watchers::Memory;
